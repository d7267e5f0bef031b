records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 0'
- orders-0 joined incarnation inc-0 engineId e-0
- orders-1 joined incarnation inc-1 engineId e-1
- orders-2 leaving incarnation inc-2 engineId e-2
activities:
- 'Stuck ScaleDownBlocked: cannot remove orders-2: only 1 of the 2 remaining voters are up, but a quorum requires 2. Recover the other members first'
writes:
- apply Budget orders
- 'patch Secret orders-cluster (uid uid-orders-cluster): {"metadata":{"annotations":{"backlot.dev/bootstrapped":"{\"groups\":[{\"component\":\"data\",\"shard\":0,\"bootstrapMember\":{\"member\":\"orders-0\",\"incarnation\":\"inc-0\"},\"bootstrapped\":true,\"epoch\":0,\"members\":[{\"name\":\"orders-0\",\"ordinal\":0,\"state\":\"Joined\",\"revision\":1,\"incarnation\":\"inc-0\",\"engineId\":\"e-0\"},{\"name\":\"orders-1\",\"ordinal\":1,\"state\":\"Joined\",\"revision\":1,\"incarnation\":\"inc-1\",\"engineId\":\"e-1\"},{\"name\":\"orders-2\",\"ordinal\":2,\"state\":\"Leaving\",\"revision\":1,\"incarnation\":\"inc-2\",\"engineId\":\"e-2\"}]}],\"immutable\":{\"data\":{}},\"classVersion\":\"1\"}"}}}'
view:
- 'data-0: bootstrapped true, bootstrap member orders-0, leader none, 2 of 1, joining [], leaving ["orders-2"]'
- orders-0 joined at `10.0.0.0` incarnation `inc-0`
- orders-1 joined at `10.0.0.1` incarnation `inc-1`
- orders-2 leaving at `10.0.0.2` incarnation `inc-2`

records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader orders-0 in epoch 1'
- orders-0 joined incarnation inc-0 engineId e-0
- orders-1 joined incarnation inc-1 engineId e-1
- orders-2 leaving incarnation inc-2 engineId e-2
- 'Leave orders-2: executor orders-0, operation leave/orders-2/inc-2'
activities:
- 'Working Leaving: orders-2 is leaving the database cluster'
writes:
- apply Budget orders
- 'patch Secret orders-cluster (uid uid-orders-cluster): {"metadata":{"annotations":{"backlot.dev/bootstrapped":"{\"groups\":[{\"component\":\"data\",\"shard\":0,\"bootstrapMember\":{\"member\":\"orders-0\",\"incarnation\":\"inc-0\"},\"bootstrapped\":true,\"leader\":\"orders-0\",\"epoch\":1,\"members\":[{\"name\":\"orders-0\",\"ordinal\":0,\"state\":\"Joined\",\"revision\":1,\"incarnation\":\"inc-0\",\"engineId\":\"e-0\"},{\"name\":\"orders-1\",\"ordinal\":1,\"state\":\"Joined\",\"revision\":1,\"incarnation\":\"inc-1\",\"engineId\":\"e-1\"},{\"name\":\"orders-2\",\"ordinal\":2,\"state\":\"Leaving\",\"revision\":1,\"incarnation\":\"inc-2\",\"engineId\":\"e-2\"}]}],\"immutable\":{\"data\":{}},\"classVersion\":\"1\"}"}}}'
view:
- 'data-0: bootstrapped true, bootstrap member orders-0, leader orders-0, 2 of 2, joining [], leaving ["orders-2"]'
- orders-0 joined at `10.0.0.0` incarnation `inc-0`
- orders-1 joined at `10.0.0.1` incarnation `inc-1`
- orders-2 leaving at `10.0.0.2` incarnation `inc-2`

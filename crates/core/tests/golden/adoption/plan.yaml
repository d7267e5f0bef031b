records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 1'
- orders-0 joined incarnation inc-0 engineId e-0
- orders-2 joined incarnation inc-2 engineId e-2
- orders-3 new incarnation - engineId -
- 'Join orders-0: executor none, operation -'
- 'Join orders-2: executor none, operation -'
activities:
- 'Working WaitingForMembers: waiting for orders-0 to respond before choosing a leader: it may have the newest data'
writes:
- apply Secret orders-binding
- create Pod orders-0
- create Pod orders-2
- create Claim orders-3
- 'patch Secret orders-cluster (uid uid-orders-cluster): {"metadata":{"annotations":{"backlot.dev/bootstrapped":"{\"groups\":[{\"component\":\"data\",\"shard\":0,\"bootstrapMember\":{\"member\":\"orders-0\",\"incarnation\":\"inc-0\"},\"bootstrapped\":true,\"leader\":\"orders-0\",\"epoch\":1,\"members\":[{\"name\":\"orders-0\",\"ordinal\":0,\"state\":\"Joined\",\"revision\":1,\"incarnation\":\"inc-0\",\"engineId\":\"e-0\"},{\"name\":\"orders-2\",\"ordinal\":2,\"state\":\"Joined\",\"revision\":1,\"incarnation\":\"inc-2\",\"engineId\":\"e-2\"}],\"revisions\":[{\"number\":1,\"image\":\"registry.example/acme@sha256:00\",\"version\":\"1.2.3\",\"memoryBytes\":67108864,\"cpuMillis\":0,\"placement\":{}}]}],\"immutable\":{\"data\":{}},\"image\":\"registry.example/acme@sha256:00\",\"classVersion\":\"1\"}"}}}'
view:
- 'data-0: bootstrapped true, bootstrap member orders-0, leader none, 2 of 3, joining ["orders-3"], leaving []'
- orders-0 joined at `` incarnation `inc-0`
- orders-2 joined at `` incarnation `inc-2`
- orders-3 new at `` incarnation ``

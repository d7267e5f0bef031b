records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 1'
- orders-0 new incarnation - engineId -
- orders-1 new incarnation - engineId -
- orders-2 new incarnation - engineId -
activities:
- 'Working WaitingForMembers: waiting for a member to respond before choosing a leader: it may have the newest data'
writes:
- apply Secret orders-binding
- create Claim orders-0
- create Pod orders-1
- create Pod orders-2
- 'patch Secret orders-cluster (uid uid-orders-cluster): {"metadata":{"annotations":{"backlot.dev/bootstrapped":"{\"groups\":[{\"component\":\"data\",\"shard\":0,\"bootstrapMember\":{\"member\":\"orders-0\",\"incarnation\":\"inc-0\"},\"bootstrapped\":true,\"leader\":\"orders-0\",\"epoch\":1,\"members\":[]}],\"immutable\":{\"data\":{}},\"image\":\"registry.example/acme@sha256:00\",\"classVersion\":\"1\"}"}}}'
view:
- 'data-0: bootstrapped true, bootstrap member orders-0, leader none, 0 of 3, joining ["orders-0", "orders-1", "orders-2"], leaving []'
- orders-0 new at `` incarnation ``
- orders-1 new at `` incarnation ``
- orders-2 new at `` incarnation ``

records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 0'
- orders-0 joined incarnation inc-0 engineId e-0
- orders-1 joined incarnation inc-1 engineId e-1
- orders-2 joined incarnation inc-2 engineId e-2
- orders-4 joining incarnation - engineId -
- orders-5 new incarnation - engineId -
activities:
- 'Working WaitingForMembers: waiting for orders-4, orders-5 to join the database cluster'
writes:
- apply Secret orders-binding
- create Claim orders-4
- create Claim orders-5
view:
- 'data-0: bootstrapped true, bootstrap member orders-0, leader none, 3 of 5, joining ["orders-4", "orders-5"], leaving []'
- orders-0 joined at `10.0.0.0` incarnation `inc-0`
- orders-1 joined at `10.0.0.1` incarnation `inc-1`
- orders-2 joined at `10.0.0.2` incarnation `inc-2`
- orders-4 joining at `` incarnation ``
- orders-5 new at `` incarnation ``

records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 0'
- orders-0 joined incarnation inc-0 engineId e-0
- orders-1 joining incarnation inc-1 engineId -
- orders-2 joining incarnation inc-2 engineId -
- 'Join orders-1: executor orders-1, operation join/orders-1/inc-1'
- 'Join orders-2: executor orders-2, operation join/orders-2/inc-2'
activities:
- 'Working Joining: orders-1 is joining the database cluster'
- 'Working Joining: orders-2 is joining the database cluster'
view:
- 'data-0: bootstrapped true, bootstrap member orders-0, leader none, 1 of 3, joining ["orders-1", "orders-2"], leaving []'
- orders-0 joined at `10.0.0.0` incarnation `inc-0`
- orders-1 joining at `10.0.0.1` incarnation `inc-1`
- orders-2 joining at `10.0.0.2` incarnation `inc-2`

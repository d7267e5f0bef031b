records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader orders-0 in epoch 1'
- orders-0 joined incarnation inc-0 engineId e-0
- orders-1 joining incarnation - engineId -
- orders-2 joining incarnation - engineId -
activities:
- 'Working Bootstrapped: orders-0 bootstrapped the cluster'
events:
- 'Bootstrapped: orders-0 bootstrapped the cluster'
view:
- 'data-0: bootstrapped false, bootstrap member orders-0, leader orders-0, 0 of 3, joining ["orders-0", "orders-1", "orders-2"], leaving []'
- orders-0 new at `10.0.0.0` incarnation ``
- orders-1 new at `10.0.0.1` incarnation ``
- orders-2 new at `10.0.0.2` incarnation ``

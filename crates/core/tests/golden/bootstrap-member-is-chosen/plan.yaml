records:
- 'data-0: bootstrapped false, bootstrap member {"member":"orders-1","incarnation":"inc-1"}, leader orders-1 in epoch 1'
- orders-0 new incarnation - engineId -
- orders-1 new incarnation - engineId -
- orders-2 new incarnation - engineId -
activities:
- 'Working Bootstrapping: orders-1 was selected to bootstrap the cluster'
view:
- 'data-0: bootstrapped false, bootstrap member none, leader none, 0 of 3, joining ["orders-0", "orders-1", "orders-2"], leaving []'
- orders-0 new at `10.0.0.0` incarnation ``
- orders-1 new at `10.0.0.1` incarnation ``
- orders-2 new at `10.0.0.2` incarnation ``

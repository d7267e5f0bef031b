records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 0'
- orders-0 joined incarnation inc-0 engineId e-0
- orders-1 leaving incarnation inc-1 engineId e-1
- orders-2 joined incarnation inc-2 engineId e-2
- 'Leave orders-1: executor none, operation -'
activities:
- 'Working ScalingDown: preparing to remove orders-1'
writes:
- apply Budget orders
view:
- 'data-0: bootstrapped true, bootstrap member orders-0, leader none, 3 of 1, joining [], leaving []'
- orders-0 joined at `10.0.0.0` incarnation `inc-0`
- orders-1 joined at `10.0.0.1` incarnation `inc-1`
- orders-2 joined at `10.0.0.2` incarnation `inc-2`

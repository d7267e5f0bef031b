records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 0'
- orders-0 joined incarnation inc-0 engineId e-0
- orders-1 joined incarnation inc-1 engineId e-1
- orders-2 leaving incarnation inc-2 engineId e-2
- 'Leave orders-2: executor none, operation -'
activities:
- 'Working Replacing: orders-2 lost its volume and is being replaced'
- 'Working ScalingDown: preparing to remove orders-2'
events:
- 'Replacing: orders-2 lost its volume and is being replaced'
view:
- 'data-0: bootstrapped true, bootstrap member orders-0, leader none, 3 of 3, joining [], leaving []'
- orders-0 joined at `10.0.0.0` incarnation `inc-0`
- orders-1 joined at `10.0.0.1` incarnation `inc-1`
- orders-2 joined at `` incarnation `inc-2`

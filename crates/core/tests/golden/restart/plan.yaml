records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 0'
- orders-0 joined incarnation inc-0 engineId e-0
- orders-1 joined incarnation inc-1 engineId e-1
- orders-2 joined incarnation inc-2 engineId e-2
- 'Restart orders-1: executor orders-1, operation restart/orders-1/boot-1/1'
activities:
- 'Working Restarting: restarting orders-1 to apply max-connections; 3 of 3 members still need a restart'
view:
- 'data-0: bootstrapped true, bootstrap member orders-0, leader none, 3 of 3, joining [], leaving []'
- orders-0 joined at `10.0.0.0` incarnation `inc-0`
- orders-1 joined at `10.0.0.1` incarnation `inc-1`
- orders-2 joined at `10.0.0.2` incarnation `inc-2`

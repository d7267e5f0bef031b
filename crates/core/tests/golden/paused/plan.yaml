records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 0'
- orders-0 joined incarnation inc-0 engineId e-0
- orders-1 joined incarnation inc-1 engineId e-1
- orders-2 joined incarnation inc-2 engineId e-2
activities:
- 'Paused Paused: spec.paused is set: the operator only updates status and client routing'

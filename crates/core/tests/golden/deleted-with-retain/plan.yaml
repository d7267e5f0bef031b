records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 0'
- orders-0 joined incarnation inc-0 engineId e-0
writes:
- 'patch Database orders (uid uid-database): {"metadata":{"finalizers":[]}}'

records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 0'
- orders-0 joined incarnation inc-0 engineId e-0
activities:
- 'Working Deleting: waiting for 1 pod to stop'
writes:
- 'delete Pod orders-0 (uid uid-orders-0): the Database is being deleted'

records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader none in epoch 0'
- orders-0 joined incarnation inc-0 engineId e-0
activities:
- 'Working Deleting: waiting for 2 volumes to be released and deleted'
writes:
- 'delete Claim orders-0 (uid uid-orders-0): the Database is being deleted and its deletionPolicy is Delete'
- 'delete Claim orders-2 (uid uid-orders-2): the Database is being deleted and its deletionPolicy is Delete'

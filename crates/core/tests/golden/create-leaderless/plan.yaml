records:
- 'data-0: bootstrapped false, bootstrap member none, leader none in epoch 0'
- orders-0 new incarnation - engineId -
- orders-1 new incarnation - engineId -
writes:
- 'patch Database orders (uid uid-database): {"metadata":{"finalizers":["backlot.dev/cleanup"]}}'
view:
- 'data-0: bootstrapped false, bootstrap member none, leader none, 0 of 2, joining ["orders-0", "orders-1"], leaving []'
- orders-0 new at `` incarnation ``
- orders-1 new at `` incarnation ``

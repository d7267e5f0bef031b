records:
- 'data-0: bootstrapped true, bootstrap member {"member":"orders-0","incarnation":"inc-0"}, leader orders-0 in epoch 1'
- orders-0 joined incarnation inc-0 engineId e-0
- orders-1 joined incarnation inc-1 engineId e-1
- orders-2 left incarnation inc-2 engineId e-2
activities:
- 'Working Leaving: orders-2 left the cluster and is being cleaned up'
writes:
- apply Secret orders-binding
- 'patch Claim orders-2 (uid uid-orders-2): {"metadata":{"annotations":{"backlot.dev/left":"true"}}}'
- 'delete Pod orders-2 (uid uid-orders-2): the member left the database cluster'
view:
- 'data-0: bootstrapped true, bootstrap member orders-0, leader orders-0, 2 of 2, joining [], leaving []'
- orders-0 joined at `10.0.0.0` incarnation `inc-0`
- orders-1 joined at `10.0.0.1` incarnation `inc-1`
- orders-2 left at `10.0.0.2` incarnation `inc-2`

records:
- 'data-0: bootstrapped false, bootstrap member none, leader none in epoch 0'
- orders-0 new incarnation - engineId -
- orders-1 new incarnation - engineId -
- orders-2 new incarnation - engineId -
activities:
- 'Stuck UnexpectedData: cannot bootstrap the cluster: the volume of orders-1 already holds data, but the operator has no record of initializing this database. The data is unchanged; restore the original Secret orders-cluster, or move the data off the volume'
writes:
- apply Secret orders-binding
- create Claim orders-2
view:
- 'data-0: bootstrapped false, bootstrap member none, leader none, 0 of 3, joining ["orders-0", "orders-1", "orders-2"], leaving []'
- orders-0 new at `10.0.0.0` incarnation ``
- orders-1 new at `10.0.0.1` incarnation ``
- orders-2 new at `` incarnation ``

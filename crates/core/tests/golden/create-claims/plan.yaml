records:
- 'data-0: bootstrapped false, bootstrap member none, leader none in epoch 0'
- orders-0 new incarnation - engineId -
- orders-1 new incarnation - engineId -
- orders-2 new incarnation - engineId -
activities:
- 'Working Creating: creating keys, volumes and members'
writes:
- apply Secret orders-binding
- create Claim orders-0
- create Claim orders-1
- create Claim orders-2
view:
- 'data-0: bootstrapped false, bootstrap member none, leader none, 0 of 3, joining ["orders-0", "orders-1", "orders-2"], leaving []'
- orders-0 new at `` incarnation ``
- orders-1 new at `` incarnation ``
- orders-2 new at `` incarnation ``
objects:
  Claim orders-0:
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      annotations:
        argocd.argoproj.io/sync-options: Prune=false,Delete=false
        backlot.dev/claim-request: uid-database/1073741824/-
      labels:
        app.kubernetes.io/component: data
        app.kubernetes.io/managed-by: backlot
        app.kubernetes.io/name: acme-quorum
        backlot.dev/class: acme
        backlot.dev/cluster-uid: uid-database
        backlot.dev/database: orders
        backlot.dev/ordinal: '0'
        backlot.dev/shard: '0'
        backlot.dev/volume: data
      name: orders-0
      namespace: default
    spec:
      accessModes:
      - ReadWriteOncePod
      resources:
        requests:
          storage: '1073741824'
  Claim orders-1:
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      annotations:
        argocd.argoproj.io/sync-options: Prune=false,Delete=false
        backlot.dev/claim-request: uid-database/1073741824/-
      labels:
        app.kubernetes.io/component: data
        app.kubernetes.io/managed-by: backlot
        app.kubernetes.io/name: acme-quorum
        backlot.dev/class: acme
        backlot.dev/cluster-uid: uid-database
        backlot.dev/database: orders
        backlot.dev/ordinal: '1'
        backlot.dev/shard: '0'
        backlot.dev/volume: data
      name: orders-1
      namespace: default
    spec:
      accessModes:
      - ReadWriteOncePod
      resources:
        requests:
          storage: '1073741824'
  Claim orders-2:
    apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      annotations:
        argocd.argoproj.io/sync-options: Prune=false,Delete=false
        backlot.dev/claim-request: uid-database/1073741824/-
      labels:
        app.kubernetes.io/component: data
        app.kubernetes.io/managed-by: backlot
        app.kubernetes.io/name: acme-quorum
        backlot.dev/class: acme
        backlot.dev/cluster-uid: uid-database
        backlot.dev/database: orders
        backlot.dev/ordinal: '2'
        backlot.dev/shard: '0'
        backlot.dev/volume: data
      name: orders-2
      namespace: default
    spec:
      accessModes:
      - ReadWriteOncePod
      resources:
        requests:
          storage: '1073741824'

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databases.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: Database
    plural: databases
    shortNames:
    - db
    singular: database
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.className
      name: Class
      type: string
    - jsonPath: .status.version
      name: Version
      type: string
    - jsonPath: .status.desiredMembers
      name: Members
      type: integer
    - jsonPath: .status.readyMembers
      name: Ready-Members
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.leader
      name: Leader
      type: string
    - jsonPath: .status.summary
      name: Status
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: A database cluster. Edit the spec to scale, configure, upgrade or stop it.
        properties:
          spec:
            description: Desired state of a database cluster.
            properties:
              backup:
                description: Backup store, schedule and retention. If unset, the `defaultPolicy` of a BackupStore available to the namespace applies. Without either, no backups are scheduled.
                nullable: true
                properties:
                  logArchive:
                    default: false
                    description: Archives the engine's log every minute for point-in-time recovery. Enabling it causes a rolling restart. Defaults to false.
                    type: boolean
                  retention:
                    description: 'Retention policy. Backups that it no longer covers are permanently deleted after each new backup. If `retention` is omitted, 7 daily and 5 weekly backups are kept. If it is set, even to `{}`, its omitted fields are 0: setting only `monthly` keeps no daily or weekly backups.'
                    nullable: true
                    properties:
                      daily:
                        default: 0
                        description: Number of daily backups to retain. The latest backup of each UTC day is kept. Defaults to 0 if `retention` is set, and to 7 if `retention` is omitted.
                        format: int32
                        maximum: 62.0
                        minimum: 0.0
                        type: integer
                      last:
                        default: 0
                        description: Number of most recent scheduled backups to retain. Up to the same number of extra backups, which Backlot takes ahead of the schedule, are retained as well. Defaults to 0.
                        format: int32
                        maximum: 72.0
                        minimum: 0.0
                        type: integer
                      monthly:
                        default: 0
                        description: Number of monthly backups to retain. The latest backup of each month is kept. Defaults to 0.
                        format: int32
                        maximum: 36.0
                        minimum: 0.0
                        type: integer
                      weekly:
                        default: 0
                        description: Number of weekly backups to retain. The latest backup of each week is kept. Defaults to 0 if `retention` is set, and to 5 if `retention` is omitted.
                        format: int32
                        maximum: 53.0
                        minimum: 0.0
                        type: integer
                    type: object
                  schedule:
                    default: 0 2 * * *
                    description: Backup schedule in five-field cron format, evaluated in `timeZone`. The first backup starts immediately. Defaults to "0 2 * * *".
                    maxLength: 128
                    pattern: ^(@(yearly|annually|monthly|weekly|daily|midnight|hourly)|[0-9*,/-]+ +[0-9*,/-]+( +[0-9A-Za-z*?,/#+-]+){3})$
                    type: string
                  storeName:
                    description: Name of the BackupStore. List the stores with `kubectl get backupstores`.
                    maxLength: 63
                    minLength: 1
                    type: string
                  timeZone:
                    description: IANA time zone of `schedule` and `volumeSnapshots.schedule`, such as `Europe/Berlin`. Defaults to UTC.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                  verify:
                    description: 'Interval of restore verification: Daily or Weekly. The latest backup is restored into a temporary Database, which is checked and then deleted. Disabled by default.'
                    enum:
                    - Daily
                    - Weekly
                    type: string
                  volumeSnapshots:
                    description: Schedules snapshots of the leader's volume in addition to the backups in the store. Disabled by default.
                    nullable: true
                    properties:
                      retentionCount:
                        default: 3
                        description: Number of scheduled snapshots to retain. Older ones are deleted. Defaults to 3.
                        format: int32
                        maximum: 72.0
                        minimum: 1.0
                        type: integer
                      schedule:
                        default: 0 2 * * *
                        description: Snapshot schedule in five-field cron format, evaluated in the backup policy's `timeZone`. The first snapshot starts immediately. Defaults to "0 2 * * *".
                        maxLength: 128
                        pattern: ^(@(yearly|annually|monthly|weekly|daily|midnight|hourly)|[0-9*,/-]+ +[0-9*,/-]+( +[0-9A-Za-z*?,/#+-]+){3})$
                        type: string
                      volumeSnapshotClassName:
                        description: Name of a VolumeSnapshotClass that a BackupStore allows for this namespace.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - volumeSnapshotClassName
                    type: object
                required:
                - storeName
                type: object
              changes:
                description: Approval policy and maintenance window for changes to the spec.
                nullable: true
                properties:
                  approval:
                    description: Which planned changes require approval. With Automatic, the default, only plans that are irreversible or shrink volumes do. With Manual, every plan does. To approve a plan, set the annotation `backlot.dev/approved` to `status.pendingPlan.hash`.
                    enum:
                    - Automatic
                    - Manual
                    type: string
                  backupMaxAge:
                    description: Blocks an irreversible change until there is a backup no older than this duration, for example "1h". By default, only an offline upgrade requires a backup, from the last 24 hours. For an offline upgrade, the backup must also have passed a restore verification.
                    maxLength: 32
                    minLength: 2
                    pattern: ^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$
                    type: string
                  maintenanceWindow:
                    description: Period in which a change may restart or move members. By default there is no restriction. Recovery from failures does not wait for the window.
                    nullable: true
                    properties:
                      duration:
                        description: Length of the window, for example "4h". From 1m to 366d.
                        maxLength: 32
                        minLength: 2
                        pattern: ^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$
                        type: string
                      schedule:
                        description: Start of the window as a cron expression, for example "0 2 * * SUN". It is evaluated in `timeZone`.
                        maxLength: 128
                        pattern: ^(@(yearly|annually|monthly|weekly|daily|midnight|hourly)|[0-9*,/-]+ +[0-9*,/-]+( +[0-9A-Za-z*?,/#+-]+){3})$
                        type: string
                      timeZone:
                        description: IANA time zone of `schedule`, such as `Europe/Berlin`. Defaults to UTC.
                        maxLength: 64
                        minLength: 1
                        nullable: true
                        type: string
                    required:
                    - duration
                    - schedule
                    type: object
                  upgradeStrategy:
                    description: How a change of `spec.version` to another major version is applied. `InPlace`, the default, keeps the volumes. `BlueGreen` imports the data into new members first. It needs twice the resources. Its downtime grows only with the data that the engine cannot replicate.
                    enum:
                    - InPlace
                    - BlueGreen
                    type: string
                  upgradeWithoutBackup:
                    description: Lets an offline upgrade convert the data without a verified backup. There is then no way back to the old version. Defaults to false.
                    type: boolean
                type: object
              className:
                description: Name of the DatabaseClass, which selects the engine. Immutable. List the classes with `kubectl get databaseclasses`.
                maxLength: 63
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: spec.className is immutable; create another Database and move the data
                  rule: self == oldSelf
              components:
                description: Overrides for individual components of the engine, keyed by name. A JSON merge patch replaces the whole list, and omitted components lose their overrides.
                items:
                  description: Overrides of the top-level spec fields for one component.
                  properties:
                    config:
                      additionalProperties:
                        maxLength: 1024
                        x-kubernetes-int-or-string: true
                      description: Engine settings, merged over `spec.config`.
                      maxProperties: 128
                      nullable: true
                      type: object
                      x-kubernetes-validations:
                      - message: setting names must have at most 200 characters
                        rule: self.all(key, key.size() <= 200)
                    members:
                      description: Number of members (replicas) of the component. Only optional components accept 0.
                      format: int32
                      maximum: 999.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    name:
                      description: Name of a component that the database image defines.
                      maxLength: 63
                      minLength: 1
                      type: string
                    placement:
                      description: Scheduling constraints of the component, for example to run it on its own node pool. Each field that is set replaces the same field of `spec.placement`.
                      nullable: true
                      properties:
                        nodeSelector:
                          additionalProperties:
                            maxLength: 63
                            type: string
                          description: Labels that a node must have to run a member. An empty map removes the selector of `spec.placement`. A member is moved to a new volume if no matching node can access its current one.
                          maxProperties: 32
                          nullable: true
                          type: object
                        priorityClassName:
                          description: Name of the PriorityClass of the member pods.
                          maxLength: 253
                          minLength: 1
                          nullable: true
                          type: string
                        schedulerName:
                          description: Name of a custom scheduler for the member pods.
                          maxLength: 253
                          minLength: 1
                          nullable: true
                          type: string
                        spread:
                          description: Makes anti-affinity mandatory, across Nodes or Zones.
                          enum:
                          - Nodes
                          - Zones
                          type: string
                        tolerations:
                          description: Tolerations of the member pods. An empty list removes those of `spec.placement`.
                          items:
                            description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                            properties:
                              effect:
                                description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                                maxLength: 16
                                type: string
                              key:
                                description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                                maxLength: 317
                                type: string
                              operator:
                                description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                                maxLength: 6
                                type: string
                              tolerationSeconds:
                                description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                                format: int64
                                type: integer
                              value:
                                description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                                maxLength: 63
                                type: string
                            type: object
                          maxItems: 32
                          type: array
                      type: object
                    resources:
                      description: CPU and memory of each member. Replaces `spec.resources` entirely for this component.
                      nullable: true
                      properties:
                        limits:
                          description: Maximum resources of each member. CPU is unlimited by default. Memory defaults to `requests.memory`, or else to the minimum that the image requires.
                          nullable: true
                          properties:
                            cpu:
                              anyOf:
                              - {}
                              - {}
                              description: CPU in cores, for example "500m" or "2".
                              maxLength: 64
                              nullable: true
                              pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                              x-kubernetes-int-or-string: true
                            memory:
                              anyOf:
                              - {}
                              - {}
                              description: Memory in bytes, for example "2Gi".
                              maxLength: 64
                              nullable: true
                              pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                              x-kubernetes-int-or-string: true
                          type: object
                        requests:
                          description: Resources reserved for each member. Each request defaults to its limit. If neither CPU value is set, the installation's default CPU request applies. If both memory values are set, they must be equal.
                          nullable: true
                          properties:
                            cpu:
                              anyOf:
                              - {}
                              - {}
                              description: CPU in cores, for example "500m" or "2".
                              maxLength: 64
                              nullable: true
                              pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                              x-kubernetes-int-or-string: true
                            memory:
                              anyOf:
                              - {}
                              - {}
                              description: Memory in bytes, for example "2Gi".
                              maxLength: 64
                              nullable: true
                              pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                              x-kubernetes-int-or-string: true
                          type: object
                      type: object
                    storage:
                      description: Persistent storage of each member of the component.
                      nullable: true
                      properties:
                        size:
                          anyOf:
                          - {}
                          - {}
                          description: Size of each volume, for example "20Gi". Defaults to `spec.storage.size`.
                          maxLength: 64
                          nullable: true
                          pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                        storageClassName:
                          description: Name of the StorageClass. Defaults to `spec.storage.storageClassName`. Changing it moves the component's members to new volumes.
                          maxLength: 253
                          nullable: true
                          type: string
                      type: object
                  required:
                  - name
                  type: object
                maxItems: 8
                nullable: true
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              config:
                additionalProperties:
                  maxLength: 1024
                  x-kubernetes-int-or-string: true
                description: Engine settings by name. Some changes cause a rolling restart. List the settings with `kubectl backlot explain CLASS`.
                maxProperties: 128
                nullable: true
                type: object
                x-kubernetes-validations:
                - message: setting names must have at most 200 characters
                  rule: self.all(key, key.size() <= 200)
              deletionPolicy:
                default: Retain
                description: With Delete, deleting the Database also deletes its data volumes and credentials. With Retain, the default, they are kept. A change takes effect once the operator has observed it.
                enum:
                - Retain
                - Delete
                type: string
              durability:
                description: Durability of acknowledged writes. With Async, a failover can lose them. With Quorum, they are replicated before they are acknowledged. Defaults to the first level that the image lists. With two members it defaults to Async, if supported, so that losing one member does not block writes.
                enum:
                - Quorum
                - Async
                type: string
              exposure:
                description: Access for clients outside the Kubernetes cluster. Disabled by default.
                nullable: true
                properties:
                  perMember:
                    description: Gives each member its own external DNS name. Defaults to false, but always applies to engines whose clients connect to individual members.
                    type: boolean
                  sourceRanges:
                    description: Client CIDR ranges that the load balancer admits, for example 10.0.0.0/8. The range 0.0.0.0/0 admits every IPv4 address. Required for type LoadBalancer, and not allowed for other types.
                    items:
                      maxLength: 43
                      type: string
                    maxItems: 64
                    type: array
                  type:
                    description: 'How the database is exposed: LoadBalancer, NodePort, PodAddress (requires routable pod IP addresses) or TLSRoute (through the installation''s Gateway).'
                    enum:
                    - LoadBalancer
                    - NodePort
                    - PodAddress
                    - TLSRoute
                    type: string
                required:
                - type
                type: object
              failover:
                description: Failure detection timeouts. Changes apply without a restart.
                nullable: true
                properties:
                  hangTimeoutSeconds:
                    description: Seconds for which a volume may hang, or an engine may report that it cannot serve, before other members take over. Defaults to 30.
                    format: int32
                    maximum: 86400.0
                    minimum: 10.0
                    nullable: true
                    type: integer
                  leaseSeconds:
                    description: Seconds for which a leader accepts writes without reaching a majority. Defaults to 2. A longer lease tolerates longer network and node pauses, but delays failover after a node loss. Only valid for engines whose leader Backlot elects.
                    format: int32
                    maximum: 60.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
              files:
                description: Files from ConfigMaps and Secrets that engine settings can refer to, at most 1 MB in total. A change of this list or of a file's content causes a rolling restart.
                items:
                  description: 'A file in `/run/db/files` of every member. The ConfigMap or Secret must be in the Database''s namespace and have the label `backlot.dev/readable: "true"`.'
                  properties:
                    configMapKeyRef:
                      description: The ConfigMap key that holds the file's content.
                      nullable: true
                      properties:
                        key:
                          description: The key to select.
                          maxLength: 253
                          minLength: 1
                          type: string
                        name:
                          description: Name of the ConfigMap or Secret.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - key
                      - name
                      type: object
                    name:
                      description: 'File name: letters, digits, `.`, `_` and `-`, starting with a letter or digit.'
                      maxLength: 128
                      minLength: 1
                      pattern: ^[A-Za-z0-9][-._A-Za-z0-9]*$
                      type: string
                    secretKeyRef:
                      description: The Secret key that holds the file's content.
                      nullable: true
                      properties:
                        key:
                          description: The key to select.
                          maxLength: 253
                          minLength: 1
                          type: string
                        name:
                          description: Name of the ConfigMap or Secret.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - key
                      - name
                      type: object
                  required:
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: 'spec.files: set exactly one of configMapKeyRef and secretKeyRef'
                    rule: has(self.configMapKeyRef) != has(self.secretKeyRef)
                maxItems: 32
                nullable: true
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              importFrom:
                description: An existing server to import the data from. It can only be added at creation. Clients get access after a cutover, which is a DatabaseOperation. Removing this field earlier cancels the import permanently.
                nullable: true
                properties:
                  attempt:
                    default: 0
                    description: Before the cutover, a value above `status.import.attempt` discards the copy and starts again with the preflight check. Defaults to 0.
                    format: int32
                    maximum: 2147483647.0
                    minimum: 0.0
                    type: integer
                  databaseName:
                    description: Name of a Database of the same engine in this namespace, instead of `secretName`. The import connects with that Database's binding, and needs no entry in `allow.importSources`.
                    maxLength: 32
                    minLength: 1
                    nullable: true
                    type: string
                  mode:
                    description: Live copies the data while the source accepts writes. Offline copies it during the cutover. Defaults to Live if the image supports it. A change before the cutover discards the copy.
                    enum:
                    - Live
                    - Offline
                    type: string
                  preflightOnly:
                    description: Keeps the import from starting after the preflight check, which only reads from the source. It does not stop an import that has started. Defaults to false.
                    type: boolean
                  secretName:
                    description: Name of a Secret with the label `backlot.dev/readable=true` and the source's `host`, `port`, `username`, `password` and `database`. The key `sslmode` is `verify-full` (the default), `verify-ca`, `require` or `disable`, and `ca.crt` replaces the public CAs. The host must be listed in the chart value `allow.importSources`.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'spec.importFrom: set either secretName or databaseName'
                  rule: has(self.secretName) != has(self.databaseName)
              inheritedMetadata:
                description: Labels and annotations for the pods, volume claims, Services and other objects of this Database. Existing objects are updated without a restart. Annotation keys must be listed in the chart value `allow.metadataKeys`.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: Annotations to add. Keys must be listed in the chart value `allow.metadataKeys`. In `podMetadata`, this applies only to reserved keys, such as those of network plugins.
                    maxProperties: 16
                    nullable: true
                    type: object
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels to add.
                    maxProperties: 32
                    nullable: true
                    type: object
                  serviceAnnotations:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: Annotations for Services only. Keys must be listed in allow.metadataKeys.
                    maxProperties: 16
                    nullable: true
                    type: object
                  volumeClaimAnnotations:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: Annotations for persistent volume claims only. Keys must be listed in allow.metadataKeys.
                    maxProperties: 16
                    nullable: true
                    type: object
                type: object
              members:
                description: Number of members (replicas) of every component that the engine requires. The database image defines the default and the allowed values.
                format: int32
                maximum: 999.0
                minimum: 1.0
                nullable: true
                type: integer
              paused:
                default: false
                description: Suspends reconciliation. Members keep running, and the operator only updates the status and Service endpoints. Pods that are evicted or deleted are not recreated. Defaults to false.
                type: boolean
              placement:
                default: {}
                description: Scheduling constraints for member pods.
                properties:
                  nodeSelector:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels that a node must have to run a member. A member is moved to a new volume if no matching node can access its current one.
                    maxProperties: 32
                    nullable: true
                    type: object
                  priorityClassName:
                    description: Name of the PriorityClass of the member pods. Defaults to the installation's setting.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  schedulerName:
                    description: Name of a custom scheduler for the member pods, such as a storage-aware scheduler.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  spread:
                    description: Makes anti-affinity within a component mandatory. Nodes allows one member per node. Zones also limits the skew between zones to 1. Pods that cannot comply stay Pending. By default spreading is only preferred.
                    enum:
                    - Nodes
                    - Zones
                    type: string
                  tolerations:
                    description: Tolerations of the member pods.
                    items:
                      description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          maxLength: 16
                          type: string
                        key:
                          description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                          maxLength: 317
                          type: string
                        operator:
                          description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                          maxLength: 6
                          type: string
                        tolerationSeconds:
                          description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                          maxLength: 63
                          type: string
                      type: object
                    maxItems: 32
                    type: array
                  zoneLabel:
                    description: Node label that identifies the zone or rack. It is used for spreading, and its value is passed to the engine. Defaults to `topology.kubernetes.io/zone`. Immutable.
                    maxLength: 317
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: spec.placement.zoneLabel is immutable, because engines persist the zone of each member
                  rule: has(self.zoneLabel) == has(oldSelf.zoneLabel) && (!has(self.zoneLabel) || self.zoneLabel == oldSelf.zoneLabel)
              podMetadata:
                description: Labels and annotations for member pods. They override `inheritedMetadata`. A change causes a rolling restart.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: Annotations to add. Keys must be listed in the chart value `allow.metadataKeys`. In `podMetadata`, this applies only to reserved keys, such as those of network plugins.
                    maxProperties: 16
                    nullable: true
                    type: object
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels to add.
                    maxProperties: 32
                    nullable: true
                    type: object
                type: object
              resources:
                default: {}
                description: CPU and memory of each member. A change causes a rolling restart, unless it is an increase that the engine can apply in place.
                properties:
                  limits:
                    description: Maximum resources of each member. CPU is unlimited by default. Memory defaults to `requests.memory`, or else to the minimum that the image requires.
                    nullable: true
                    properties:
                      cpu:
                        anyOf:
                        - {}
                        - {}
                        description: CPU in cores, for example "500m" or "2".
                        maxLength: 64
                        nullable: true
                        pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                        x-kubernetes-int-or-string: true
                      memory:
                        anyOf:
                        - {}
                        - {}
                        description: Memory in bytes, for example "2Gi".
                        maxLength: 64
                        nullable: true
                        pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                        x-kubernetes-int-or-string: true
                    type: object
                  requests:
                    description: Resources reserved for each member. Each request defaults to its limit. If neither CPU value is set, the installation's default CPU request applies. If both memory values are set, they must be equal.
                    nullable: true
                    properties:
                      cpu:
                        anyOf:
                        - {}
                        - {}
                        description: CPU in cores, for example "500m" or "2".
                        maxLength: 64
                        nullable: true
                        pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                        x-kubernetes-int-or-string: true
                      memory:
                        anyOf:
                        - {}
                        - {}
                        description: Memory in bytes, for example "2Gi".
                        maxLength: 64
                        nullable: true
                        pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                        x-kubernetes-int-or-string: true
                    type: object
                type: object
              restoreFrom:
                description: Backup or volume snapshot to bootstrap the database from. It can only be set at creation. By default the database starts empty. Removing this field does not cancel a restore that has started. It cannot be removed if `maskName` is set.
                nullable: true
                properties:
                  backupName:
                    description: Name or snapshot ID of the backup to restore. The log is replayed only if `targetTime` or `targetPosition` is set. Mutually exclusive with `volumeSnapshotName`.
                    maxLength: 253
                    minLength: 1
                    type: string
                  databaseName:
                    description: Source Database, as `name` in this namespace or as `namespace/name`. It does not need to exist. Another namespace requires an entry in the store's `spec.restoreGrants`.
                    maxLength: 96
                    minLength: 1
                    pattern: ^([a-z0-9][-a-z0-9]*/)?[a-z][-a-z0-9]*$
                    type: string
                  maskName:
                    description: Name of a masking image in the store's `spec.masks`. Clients receive no endpoints or credentials until it has completed. Not allowed for in-place restores.
                    maxLength: 63
                    minLength: 1
                    type: string
                  maskStatements:
                    description: Statements that mask personal data, for example in SQL. They run on the restored data before clients can connect. Requires support by the database image. Not allowed for in-place restores.
                    maxLength: 16384
                    minLength: 1
                    type: string
                  storeName:
                    description: Name of the BackupStore that contains the backup.
                    maxLength: 63
                    minLength: 1
                    type: string
                  targetPosition:
                    description: Position in the engine's log, such as an LSN. The log is replayed up to, but excluding, this position. Requires `backupName`. `targetTime` then only limits how much of the log is downloaded, and must be later than the position.
                    maxLength: 64
                    minLength: 1
                    pattern: ^[-0-9A-Za-z./:_]+$
                    type: string
                  targetTime:
                    description: Target of point-in-time recovery in RFC 3339 format, for example "2026-12-17T03:10:00Z". Without an archived log, the latest backup before this time is restored.
                    format: date-time
                    maxLength: 40
                    type: string
                  volumeSnapshotName:
                    description: Name of a VolumeSnapshot in this namespace that a DatabaseBackup created. The archived log is replayed only if `targetTime` is set. Mutually exclusive with `backupName`.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - databaseName
                - storeName
                type: object
                x-kubernetes-validations:
                - message: 'spec.restoreFrom: set backupName or volumeSnapshotName, not both'
                  rule: '!has(self.backupName) || !has(self.volumeSnapshotName)'
              rotation:
                description: Rotation of Backlot's internal keys and of the passwords of built-in users. By default they are not rotated.
                nullable: true
                properties:
                  interval:
                    description: Time between automatic rotations, for example "30d". Must be longer than `overlap`.
                    maxLength: 32
                    minLength: 2
                    pattern: ^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$
                    type: string
                  overlap:
                    description: Period in which the previous credential remains valid. Clients must reload the binding Secret within it. Defaults to 24h.
                    maxLength: 32
                    minLength: 2
                    pattern: ^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$
                    type: string
                  requestId:
                    description: Set this to a new value to request an immediate rotation.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              stopped:
                description: Stops all members, which makes the database unavailable. Volumes and credentials are kept for the next start. Defaults to false.
                type: boolean
              storage:
                default:
                  accessMode: ReadWriteOnce
                description: Persistent storage of each member.
                properties:
                  accessMode:
                    default: ReadWriteOnce
                    description: 'Access mode of the volumes: ReadWriteOnce (the default) or ReadWriteOncePod, which requires support from the storage driver. Immutable.'
                    enum:
                    - ReadWriteOnce
                    - ReadWriteOncePod
                    type: string
                  autoGrow:
                    description: Expands volumes automatically as they fill up; `size` is then the minimum. Disabled by default.
                    nullable: true
                    properties:
                      increment:
                        anyOf:
                        - {}
                        - {}
                        description: Capacity added by each expansion, for example "10Gi". At least 1Mi.
                        maxLength: 64
                        pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                        x-kubernetes-int-or-string: true
                      maxSize:
                        anyOf:
                        - {}
                        - {}
                        description: Size at which automatic expansion stops. Must not be less than the configured volume size.
                        maxLength: 64
                        pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                        x-kubernetes-int-or-string: true
                      thresholdPercent:
                        description: Volume usage that triggers an expansion, in percent, from 50 to 95. Defaults to 80.
                        format: int32
                        maximum: 95.0
                        minimum: 50.0
                        nullable: true
                        type: integer
                    required:
                    - increment
                    - maxSize
                    type: object
                  size:
                    anyOf:
                    - {}
                    - {}
                    description: Size of each volume, for example "20Gi". Defaults to 1Gi. An increase expands existing volumes. A decrease requires approval and moves members to new volumes.
                    maxLength: 64
                    nullable: true
                    pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                    x-kubernetes-int-or-string: true
                  storageClassName:
                    description: Name of the StorageClass. Defaults to the Kubernetes cluster's default class. Changing it moves members to new volumes. As in a PersistentVolumeClaim, an empty string selects PersistentVolumes without a class, not the default class.
                    maxLength: 253
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: spec.storage.accessMode is immutable
                  rule: self.accessMode == oldSelf.accessMode
              tls:
                description: TLS for client connections and for traffic between members.
                nullable: true
                properties:
                  duration:
                    description: Validity period of certificates. Defaults to 90d. Certificates are renewed after two thirds of this period.
                    maxLength: 32
                    minLength: 2
                    pattern: ^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$
                    type: string
                  issuerRef:
                    description: The cert-manager issuer that signs the certificates. By default the Database has its own CA.
                    nullable: true
                    properties:
                      group:
                        default: cert-manager.io
                        description: API group of the issuer. Defaults to `cert-manager.io`.
                        maxLength: 253
                        minLength: 1
                        type: string
                      kind:
                        default: Issuer
                        description: 'Kind of the issuer: `Issuer` (the default), `ClusterIssuer` or an external issuer kind.'
                        maxLength: 63
                        minLength: 1
                        type: string
                      name:
                        description: Name of the issuer.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  mode:
                    description: Required rejects plaintext clients. Optional accepts both TLS and plaintext clients. Disabled turns TLS off. If not set, an existing Database keeps its mode, and a new one uses Required if the image supports TLS.
                    enum:
                    - Required
                    - Optional
                    - Disabled
                    type: string
                  rotation:
                    description: Rotation of the CA and all private keys. The interval defaults to 5 years.
                    nullable: true
                    properties:
                      interval:
                        description: Time between automatic rotations, for example "30d". Must be longer than `overlap`.
                        maxLength: 32
                        minLength: 2
                        pattern: ^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$
                        type: string
                      overlap:
                        description: Period in which the previous credential remains valid. Clients must reload the binding Secret within it. Defaults to 24h.
                        maxLength: 32
                        minLength: 2
                        pattern: ^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$
                        type: string
                      requestId:
                        description: Set this to a new value to request an immediate rotation.
                        maxLength: 63
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                  secretRef:
                    description: The Secret with a certificate that you issue and renew yourself. Cannot be combined with `issuerRef`.
                    nullable: true
                    properties:
                      dedicatedCA:
                        description: Confirms that the CA issues certificates only to this database. It is required for engines that accept any holder of such a certificate as a member. Defaults to false.
                        type: boolean
                      name:
                        description: Name of the Secret.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                type: object
              version:
                description: One of the versions in the DatabaseClass. A new Database defaults to the default version of the class. Changing it starts an upgrade, which may be irreversible.
                maxLength: 63
                minLength: 1
                nullable: true
                type: string
            required:
            - className
            type: object
            x-kubernetes-validations:
            - message: spec.restoreFrom cannot be added or changed after creation; it can only be removed. Create a new Database
              rule: '!has(self.restoreFrom) || has(oldSelf.restoreFrom) && self.restoreFrom == oldSelf.restoreFrom'
            - message: spec.restoreFrom cannot be removed if it has a maskName, because that could expose unmasked data
              rule: '!has(oldSelf.restoreFrom) || !has(oldSelf.restoreFrom.maskName) || has(self.restoreFrom)'
            - message: spec.importFrom cannot be added after creation. Create a new Database
              rule: '!has(self.importFrom) || has(oldSelf.importFrom)'
            - message: 'spec: set importFrom or restoreFrom, not both'
              rule: '!has(self.importFrom) || !has(self.restoreFrom)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the Database. Fields marked as internal are controller bookkeeping and can change in any release. Do not edit them or depend on them.
            nullable: true
            properties:
              acceptedSpec:
                description: Internal, not covered by API compatibility. The last accepted spec, which stays in effect while a newer spec is refused.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              backup:
                description: Backup and restore status, including the recovery window.
                nullable: true
                properties:
                  earliestRestoreTime:
                    description: Start of the continuous point-in-time recovery window. Without log archiving, the completion time of the oldest backup.
                    format: date-time
                    nullable: true
                    type: string
                  inPlace:
                    description: The last in-place restore. Set when the switch to the restored members starts.
                    nullable: true
                    properties:
                      clusterUid:
                        default: ''
                        description: UID of the restored database cluster.
                        type: string
                      operation:
                        default: ''
                        description: UID of the DatabaseOperation.
                        type: string
                      replaces:
                        default: ''
                        description: UID of the database cluster that the restore replaces.
                        type: string
                      startTime:
                        description: Time at which the switch to the restored members started.
                        format: date-time
                        nullable: true
                        type: string
                      summary:
                        default: ''
                        description: Description of the restored data.
                        type: string
                      upgrade:
                        description: Whether the data comes from a blue/green upgrade instead of a backup.
                        type: boolean
                    type: object
                  inherited:
                    description: Settings inherited from a BackupStore's `spec.defaultPolicy` if `spec.backup` is unset.
                    nullable: true
                    properties:
                      logArchive:
                        default: false
                        description: Archives the engine's log every minute for point-in-time recovery. Enabling it causes a rolling restart. Defaults to false.
                        type: boolean
                      retention:
                        description: 'Retention policy. Backups that it no longer covers are permanently deleted after each new backup. If `retention` is omitted, 7 daily and 5 weekly backups are kept. If it is set, even to `{}`, its omitted fields are 0: setting only `monthly` keeps no daily or weekly backups.'
                        nullable: true
                        properties:
                          daily:
                            default: 0
                            description: Number of daily backups to retain. The latest backup of each UTC day is kept. Defaults to 0 if `retention` is set, and to 7 if `retention` is omitted.
                            format: int32
                            maximum: 62.0
                            minimum: 0.0
                            type: integer
                          last:
                            default: 0
                            description: Number of most recent scheduled backups to retain. Up to the same number of extra backups, which Backlot takes ahead of the schedule, are retained as well. Defaults to 0.
                            format: int32
                            maximum: 72.0
                            minimum: 0.0
                            type: integer
                          monthly:
                            default: 0
                            description: Number of monthly backups to retain. The latest backup of each month is kept. Defaults to 0.
                            format: int32
                            maximum: 36.0
                            minimum: 0.0
                            type: integer
                          weekly:
                            default: 0
                            description: Number of weekly backups to retain. The latest backup of each week is kept. Defaults to 0 if `retention` is set, and to 5 if `retention` is omitted.
                            format: int32
                            maximum: 53.0
                            minimum: 0.0
                            type: integer
                        type: object
                      schedule:
                        default: 0 2 * * *
                        description: Backup schedule in five-field cron format, evaluated in `timeZone`. The first backup starts immediately. Defaults to "0 2 * * *".
                        maxLength: 128
                        pattern: ^(@(yearly|annually|monthly|weekly|daily|midnight|hourly)|[0-9*,/-]+ +[0-9*,/-]+( +[0-9A-Za-z*?,/#+-]+){3})$
                        type: string
                      storeName:
                        description: Name of the BackupStore. List the stores with `kubectl get backupstores`.
                        maxLength: 63
                        minLength: 1
                        type: string
                      timeZone:
                        description: IANA time zone of `schedule` and `volumeSnapshots.schedule`, such as `Europe/Berlin`. Defaults to UTC.
                        maxLength: 64
                        minLength: 1
                        nullable: true
                        type: string
                      verify:
                        description: 'Interval of restore verification: Daily or Weekly. The latest backup is restored into a temporary Database, which is checked and then deleted. Disabled by default.'
                        enum:
                        - Daily
                        - Weekly
                        type: string
                      volumeSnapshots:
                        description: Schedules snapshots of the leader's volume in addition to the backups in the store. Disabled by default.
                        nullable: true
                        properties:
                          retentionCount:
                            default: 3
                            description: Number of scheduled snapshots to retain. Older ones are deleted. Defaults to 3.
                            format: int32
                            maximum: 72.0
                            minimum: 1.0
                            type: integer
                          schedule:
                            default: 0 2 * * *
                            description: Snapshot schedule in five-field cron format, evaluated in the backup policy's `timeZone`. The first snapshot starts immediately. Defaults to "0 2 * * *".
                            maxLength: 128
                            pattern: ^(@(yearly|annually|monthly|weekly|daily|midnight|hourly)|[0-9*,/-]+ +[0-9*,/-]+( +[0-9A-Za-z*?,/#+-]+){3})$
                            type: string
                          volumeSnapshotClassName:
                            description: Name of a VolumeSnapshotClass that a BackupStore allows for this namespace.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - volumeSnapshotClassName
                        type: object
                    required:
                    - storeName
                    type: object
                  lastBackupTime:
                    description: Completion time of the latest successful backup.
                    format: date-time
                    nullable: true
                    type: string
                  lastCheck:
                    description: The last hourly check that the latest backup still exists in the store. Not updated while the log is being archived.
                    nullable: true
                    properties:
                      message:
                        description: Description of the damage or the failure.
                        nullable: true
                        type: string
                      result:
                        description: 'Result of the check: Present, Damaged (objects are missing) or Failed (the store could not be read).'
                        enum:
                        - Present
                        - Damaged
                        - Failed
                        type: string
                      snapshot:
                        description: ID of the backup's restic snapshot.
                        type: string
                      time:
                        description: Time at which the check completed.
                        format: date-time
                        type: string
                    required:
                    - result
                    - snapshot
                    - time
                    type: object
                  lastRestoreProgressTime:
                    description: The last time at which `restoreProgress` showed more data, or the transfer completed.
                    format: date-time
                    nullable: true
                    type: string
                  lastVerificationTime:
                    description: Time of the last successful restore verification.
                    format: date-time
                    nullable: true
                    type: string
                  lastVerifiedBackupTime:
                    description: Completion time of the newest backup that has passed a restore verification.
                    format: date-time
                    nullable: true
                    type: string
                  lastVolumeSnapshotTime:
                    description: Time at which the latest volume snapshot was taken.
                    format: date-time
                    nullable: true
                    type: string
                  latestRestoreTime:
                    description: Latest time that can be restored. Unset while log archiving is up to date, in which case it is one to two minutes ago.
                    format: date-time
                    nullable: true
                    type: string
                  maskedBy:
                    description: Name of the masking image that completed successfully.
                    nullable: true
                    type: string
                  restoreFailures:
                    description: Failed restore attempts.
                    nullable: true
                    properties:
                      count:
                        description: Number of failed attempts.
                        format: int32
                        maximum: 2147483647.0
                        minimum: 0.0
                        type: integer
                      lastFailureTime:
                        description: Time of the last failure.
                        format: date-time
                        type: string
                    required:
                    - count
                    - lastFailureTime
                    type: object
                  restoreProgress:
                    description: Progress of a restore that has been running for more than ten seconds.
                    nullable: true
                    properties:
                      bytesPerSecond:
                        description: Average rate. Absent until progress has been measured.
                        format: int64
                        minimum: 0.0
                        nullable: true
                        type: integer
                      doneBytes:
                        description: Uncompressed size of the completed work, in bytes.
                        format: int64
                        minimum: 0.0
                        type: integer
                      remainingSeconds:
                        description: Time left at the average rate. Absent if the rate or the total is unknown.
                        format: int64
                        minimum: 0.0
                        nullable: true
                        type: integer
                      totalBytes:
                        description: Estimated size of all the work, in bytes. Absent if it is unknown.
                        format: int64
                        minimum: 0.0
                        nullable: true
                        type: integer
                    required:
                    - doneBytes
                    type: object
                  restored:
                    description: Backup from which this Database was restored.
                    nullable: true
                    properties:
                      backup:
                        description: Name of the backup.
                        type: string
                      backupCompletionTime:
                        description: Completion time of a backup that was restored without log replay. The data can also contain writes from between `time` and this time.
                        format: date-time
                        nullable: true
                        type: string
                      time:
                        description: Point in time up to which the restored data is complete. After a restore to `targetPosition`, whose time is unknown, this is the start of the backup.
                        format: date-time
                        type: string
                    required:
                    - backup
                    - time
                    type: object
                  stagingDatabase:
                    description: Name of the Database in which an in-place restore is being prepared.
                    nullable: true
                    type: string
                  volume:
                    description: Volume snapshot from which this Database is restored. Set once it has been validated.
                    nullable: true
                    properties:
                      clusterUid:
                        description: UID of the source database cluster.
                        type: string
                      name:
                        description: Name of the VolumeSnapshot.
                        type: string
                      time:
                        description: Time at which the snapshot was taken.
                        format: date-time
                        maxLength: 40
                        nullable: true
                        type: string
                      version:
                        description: Engine version at the time of the snapshot.
                        type: string
                    required:
                    - clusterUid
                    - name
                    - time
                    - version
                    type: object
                type: object
              binding:
                description: Secret with the connection details for applications, in the Service Binding format.
                nullable: true
                properties:
                  name:
                    description: Name of the Secret.
                    type: string
                required:
                - name
                type: object
              blueGreen:
                description: Progress of a blue/green upgrade.
                nullable: true
                properties:
                  allowedClients:
                    description: Internal, not covered by API compatibility. The addresses of the new members, while only they can connect.
                    nullable: true
                    type: string
                  attempt:
                    description: Number of cutovers that failed. Each cutover needs its own approval.
                    format: int32
                    maximum: 2147483647.0
                    minimum: 0.0
                    type: integer
                  failure:
                    description: Why the latest cutover failed.
                    nullable: true
                    type: string
                  fenceTime:
                    description: Time since which clients are disconnected.
                    format: date-time
                    nullable: true
                    type: string
                  id:
                    description: Identifies the copy of the data in the staging Database.
                    type: string
                  phase:
                    description: The phase of the upgrade.
                    enum:
                    - Copying
                    - Comparing
                    - Fencing
                    - Finalizing
                    type: string
                  specDigest:
                    description: Internal, not covered by API compatibility. Digest of the spec that the copy was made for.
                    type: string
                required:
                - attempt
                - id
                - phase
                - specDigest
                type: object
              classVersion:
                description: Name of the DatabaseClass version selected at creation or by the last upgrade.
                nullable: true
                type: string
              clusterUid:
                description: Unique ID of the database cluster. It differs from `metadata.uid` after the Database adopts retained volumes or is restored in place.
                nullable: true
                type: string
              conditions:
                default: []
                description: Current conditions, including `Ready`, `Available`, `Progressing`, `Degraded`, `UpToDate` and `Encrypted`. `Protected` reports on backups, and `Restored` on a restore.
                items:
                  description: Condition contains details for one aspect of the current state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: lastTransitionTime is the last time the condition transitioned from one status to another. This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: message is a human readable message indicating details about the transition. This may be an empty string.
                      type: string
                    observedGeneration:
                      description: observedGeneration represents the .metadata.generation that the condition was set based upon. For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date with respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: reason contains a programmatic identifier indicating the reason for the condition's last transition. Producers of specific condition types may define expected values and meanings for this field, and whether the values are considered a guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              desiredMembers:
                description: Desired number of members across all components. Absent when `readyMembers` is absent.
                format: int32
                maximum: 2147483647.0
                minimum: 0.0
                nullable: true
                type: integer
              externalAddress:
                description: Host and port for clients outside the Kubernetes cluster. Set when the endpoint is ready. DNS records are managed by external-dns and can appear later.
                nullable: true
                type: string
              footprint:
                description: Resources that the database reserves. They count against each applicable DatabaseQuota.
                nullable: true
                properties:
                  members:
                    description: Number of members, across all components.
                    format: int64
                    minimum: 0.0
                    type: integer
                  memoryBytes:
                    description: Total memory of the members, in bytes.
                    format: int64
                    minimum: 0.0
                    type: integer
                  storageBytes:
                    description: Total size of the volumes, in bytes. A volume with `autoGrow` counts at its `maxSize`.
                    format: int64
                    minimum: 0.0
                    type: integer
                required:
                - members
                - memoryBytes
                - storageBytes
                type: object
              groups:
                description: Replication groups and their members.
                items:
                  description: 'A replication group: the members of one shard of a component.'
                  properties:
                    bootstrapMember:
                      description: Internal, not covered by API compatibility. The only member that is allowed to bootstrap this group. It is recorded before the bootstrap starts.
                      nullable: true
                      properties:
                        incarnation:
                          description: Unique ID of the member's volume.
                          type: string
                        member:
                          description: Name of the member.
                          type: string
                        zone:
                          description: Zone of the member. If absent, the database is not zone-aware, even if nodes get zone labels later.
                          nullable: true
                          type: string
                      required:
                      - incarnation
                      - member
                      type: object
                    bootstrapped:
                      default: false
                      description: Whether the group has been bootstrapped.
                      type: boolean
                    changes:
                      description: Internal, not covered by API compatibility. Changes in progress. Each is recorded before it starts.
                      items:
                        description: A change to the members of a replication group that is in progress, such as a join or a restart.
                        properties:
                          executor:
                            description: Member that performs the change. Until this is set, reverting the spec cancels the change.
                            nullable: true
                            type: string
                          kind:
                            description: Type of the change.
                            enum:
                            - Join
                            - Leave
                            - Rebalance
                            - Restart
                            - Update
                            - Resize
                            - Move
                            - Rebuild
                            type: string
                          member:
                            description: Name of the affected member.
                            type: string
                          operation:
                            description: ID of the agent operation that performs the change.
                            nullable: true
                            type: string
                          round:
                            description: Number of times that the change was restarted.
                            format: int32
                            maximum: 2147483647.0
                            minimum: 0.0
                            type: integer
                          startTime:
                            description: Time when the change started.
                            format: date-time
                            nullable: true
                            type: string
                        required:
                        - kind
                        - member
                        type: object
                      type: array
                    component:
                      default: ''
                      description: Name of the component.
                      type: string
                    epoch:
                      default: 0
                      description: Election epoch of `leader`. It increases with every election.
                      format: int64
                      minimum: 0.0
                      type: integer
                    leader:
                      description: Name of the elected leader. Absent for engines that manage leadership themselves.
                      nullable: true
                      type: string
                    leaseMilliseconds:
                      description: Time in milliseconds for which the leader keeps its role without contact with a majority. Absent if the operator appoints the leader.
                      format: int64
                      minimum: 0.0
                      nullable: true
                      type: integer
                    members:
                      description: Members of the group.
                      items:
                        description: Recorded state of a member.
                        properties:
                          engineId:
                            description: ID that the engine uses for this member.
                            nullable: true
                            type: string
                          incarnation:
                            description: Internal, not covered by API compatibility. Unique ID of the member's volume.
                            nullable: true
                            type: string
                          name:
                            description: Name of the member and its pod.
                            type: string
                          ordinal:
                            description: Index of the member in its group.
                            format: int32
                            maximum: 2147483647.0
                            minimum: 0.0
                            type: integer
                          revision:
                            default: 0
                            description: Internal, not covered by API compatibility. Revision number of the member's pod.
                            format: int32
                            maximum: 2147483647.0
                            minimum: 0.0
                            type: integer
                          state:
                            description: Membership state. A `New` member is waiting for the operator to allow it to join. A `Dead` member was lost together with its volume.
                            enum:
                            - New
                            - Joining
                            - Joined
                            - Leaving
                            - Left
                            - Dead
                            type: string
                          zone:
                            description: Zone in which the member's volume was first used. Absent if the database is not zone-aware.
                            nullable: true
                            type: string
                        required:
                        - name
                        - ordinal
                        - state
                        type: object
                      type: array
                    minimumMemoryBytes:
                      description: Approximate lowest memory limit, in bytes, for the current data and settings, as last reported by the members. Absent if they report none.
                      format: int64
                      minimum: 0.0
                      nullable: true
                      type: integer
                    proxy:
                      description: Whether the members only forward client connections, and hold no data.
                      type: boolean
                    rebalancedFor:
                      description: Internal, not covered by API compatibility. Names of the members across which data was last rebalanced.
                      nullable: true
                      type: string
                    rebalances:
                      description: Internal, not covered by API compatibility. Number of times that data was rebalanced.
                      format: int64
                      minimum: 0.0
                      type: integer
                    revision:
                      description: Internal, not covered by API compatibility. Number of the pod revision that all members should run.
                      format: int32
                      maximum: 2147483647.0
                      minimum: 0.0
                      type: integer
                    revisions:
                      description: Internal, not covered by API compatibility. The desired pod revision and the revisions that members still run.
                      items:
                        description: An immutable version of a member pod's configuration, such as its image and resources. Changing the configuration creates a new revision, which is rolled out one member at a time.
                        properties:
                          cpuMillis:
                            default: 0
                            description: CPU limit in millicores. 0 means no limit.
                            format: int64
                            minimum: 0.0
                            type: integer
                          cpuRequestMillis:
                            description: CPU request in millicores. 0 means equal to the limit.
                            format: int64
                            minimum: 0.0
                            type: integer
                          files:
                            description: Digest of the files from `spec.files`. Empty if there are none.
                            type: string
                          image:
                            default: ''
                            description: Image, pinned by digest.
                            type: string
                          memoryBytes:
                            default: 0
                            description: Memory limit and request in bytes.
                            format: int64
                            minimum: 0.0
                            type: integer
                          number:
                            default: 0
                            description: Revision number, unique within the group.
                            format: int32
                            maximum: 2147483647.0
                            minimum: 0.0
                            type: integer
                          placement:
                            default: {}
                            description: Scheduling constraints of the pod.
                            properties:
                              nodeSelector:
                                additionalProperties:
                                  maxLength: 63
                                  type: string
                                description: Labels that a node must have to run a member. A member is moved to a new volume if no matching node can access its current one.
                                maxProperties: 32
                                type: object
                              priorityClassName:
                                description: Name of the PriorityClass of the member pods. Defaults to the installation's setting.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              schedulerName:
                                description: Name of a custom scheduler for the member pods, such as a storage-aware scheduler.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              spread:
                                description: Makes anti-affinity within a component mandatory. Nodes allows one member per node. Zones also limits the skew between zones to 1. Pods that cannot comply stay Pending. By default spreading is only preferred.
                                enum:
                                - Nodes
                                - Zones
                                type: string
                              tolerations:
                                description: Tolerations of the member pods.
                                items:
                                  description: The pod this Toleration is attached to tolerates any taint that matches the triple <key,value,effect> using the matching operator <operator>.
                                  properties:
                                    effect:
                                      description: Effect indicates the taint effect to match. Empty means match all taint effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                                      maxLength: 16
                                      type: string
                                    key:
                                      description: Key is the taint key that the toleration applies to. Empty means match all taint keys. If the key is empty, operator must be Exists; this combination means to match all values and all keys.
                                      maxLength: 317
                                      type: string
                                    operator:
                                      description: Operator represents a key's relationship to the value. Valid operators are Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so that a pod can tolerate all taints of a particular category.
                                      maxLength: 6
                                      type: string
                                    tolerationSeconds:
                                      description: TolerationSeconds represents the period of time the toleration (which must be of effect NoExecute, otherwise this field is ignored) tolerates the taint. By default, it is not set, which means tolerate the taint forever (do not evict). Zero and negative values will be treated as 0 (evict immediately) by the system.
                                      format: int64
                                      type: integer
                                    value:
                                      description: Value is the taint value the toleration matches to. If the operator is Exists, the value should be empty, otherwise just a regular string.
                                      maxLength: 63
                                      type: string
                                  type: object
                                maxItems: 32
                                type: array
                              zoneLabel:
                                description: Node label that identifies the zone or rack. It is used for spreading, and its value is passed to the engine. Defaults to `topology.kubernetes.io/zone`. Immutable.
                                maxLength: 317
                                minLength: 1
                                nullable: true
                                type: string
                            type: object
                          podMetadata:
                            description: Labels and annotations from `spec.podMetadata`.
                            properties:
                              annotations:
                                additionalProperties:
                                  maxLength: 1024
                                  type: string
                                description: Annotations to add. Keys must be listed in the chart value `allow.metadataKeys`. In `podMetadata`, this applies only to reserved keys, such as those of network plugins.
                                maxProperties: 16
                                type: object
                              labels:
                                additionalProperties:
                                  maxLength: 63
                                  type: string
                                description: Labels to add.
                                maxProperties: 32
                                type: object
                            type: object
                          restartRequestTime:
                            description: Time of the last rolling restart request that pods of this revision already satisfy.
                            format: date-time
                            nullable: true
                            type: string
                          version:
                            default: ''
                            description: Engine version of the image.
                            type: string
                          volumeBytes:
                            description: Target size in bytes of the last offline volume expansion, or 0 if there was none. Changing it replaces the pods.
                            format: int64
                            minimum: 0.0
                            type: integer
                        type: object
                      type: array
                    shard:
                      default: 0
                      description: Index of the shard, starting at 0.
                      format: int32
                      maximum: 2147483647.0
                      minimum: 0.0
                      type: integer
                    shrinksVolumes:
                      description: Internal, not covered by API compatibility. Whether members are being moved to smaller volumes because the storage size was reduced.
                      type: boolean
                    upgrade:
                      description: Upgrade to another release line that is in progress. It is recorded on the group that bootstrapped the database.
                      nullable: true
                      properties:
                        blocked:
                          description: Whether the last check of the data did not allow the upgrade. A member that stops then keeps its version.
                          type: boolean
                        conversion:
                          description: The conversion of the data, if the upgrade requires all members to stop.
                          nullable: true
                          properties:
                            attempt:
                              description: Number of earlier attempts that failed. Each attempt needs its own approval.
                              format: int32
                              maximum: 2147483647.0
                              minimum: 0.0
                              type: integer
                            check:
                              description: Result of the latest check.
                              nullable: true
                              properties:
                                blockers:
                                  default: []
                                  description: What prevents the conversion, each with its remedy.
                                  items:
                                    type: string
                                  type: array
                                downtimeSeconds:
                                  default: 0
                                  description: Estimated time for which the database accepts no writes.
                                  format: int32
                                  maximum: 2147483647.0
                                  minimum: 0.0
                                  type: integer
                                warnings:
                                  default: []
                                  description: What the conversion changes or omits.
                                  items:
                                    type: string
                                  type: array
                              type: object
                            failure:
                              description: Why the latest attempt failed.
                              nullable: true
                              type: string
                            member:
                              description: The member whose data is converted.
                              type: string
                            phase:
                              description: The phase of the conversion.
                              enum:
                              - Planning
                              - Checking
                              - Stopping
                              - Converting
                              - Starting
                              - Rebuilding
                              type: string
                            startTime:
                              description: Time at which the phase began, or the latest check ended.
                              format: date-time
                              type: string
                            unreachableSince:
                              description: Time since which that member's agent has not responded during the downtime.
                              format: date-time
                              nullable: true
                              type: string
                          required:
                          - attempt
                          - phase
                          - startTime
                          type: object
                        executor:
                          description: Internal, not covered by API compatibility. Member that runs the final upgrade step.
                          nullable: true
                          type: string
                        from:
                          description: Engine version before the upgrade.
                          type: string
                        pointOfNoReturn:
                          description: 'Point after which the upgrade cannot be rolled back. `FirstMember`: any member has run the new version. `LastMember`: all members have. `UpgradeStep`: the final upgrade step has started. `None`: rollback is always possible.'
                          enum:
                          - None
                          - FirstMember
                          - LastMember
                          - UpgradeStep
                          type: string
                        pointOfNoReturnPassed:
                          description: Whether the upgrade can no longer be rolled back.
                          type: boolean
                        to:
                          description: Engine version after the upgrade.
                          type: string
                      required:
                      - from
                      - pointOfNoReturn
                      - to
                      type: object
                  type: object
                type: array
              image:
                description: Image that the members run, pinned by digest.
                nullable: true
                type: string
              import:
                description: Progress of the import from `spec.importFrom`.
                nullable: true
                properties:
                  attempt:
                    default: 0
                    description: The `spec.importFrom.attempt` that this status describes.
                    format: int32
                    maximum: 2147483647.0
                    minimum: 0.0
                    type: integer
                  blockers:
                    description: What currently prevents progress. The import retries by itself.
                    items:
                      type: string
                    type: array
                  cutover:
                    description: Internal, not covered by API compatibility. The latest cutover that was processed.
                    nullable: true
                    properties:
                      failure:
                        description: Why the cutover was aborted. It is never resumed.
                        nullable: true
                        type: string
                      operationUid:
                        description: UID of the DatabaseOperation.
                        type: string
                    required:
                    - operationUid
                    type: object
                  id:
                    default: ''
                    description: Identifies this attempt. The import's objects at the source are named after it.
                    type: string
                  lag:
                    description: Replication lag behind the source, in the engine's unit. Absent if it is unknown.
                    format: int64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  lastTransitionTime:
                    description: Time at which the phase began.
                    format: date-time
                    nullable: true
                    type: string
                  manualCleanup:
                    description: Commands that remove the import's objects from the source. Present while any may exist.
                    nullable: true
                    type: string
                  message:
                    default: ''
                    description: Human-readable state and next step.
                    type: string
                  phase:
                    default: Preflight
                    description: The phase of the import.
                    enum:
                    - Preflight
                    - Copying
                    - AwaitingCutover
                    - Comparing
                    - AwaitingWriteStop
                    - Finalizing
                    - Opening
                    - CleaningUp
                    - Completed
                    - Cancelling
                    - Cancelled
                    type: string
                  preflightPassed:
                    default: false
                    description: Whether the latest preflight check found no blockers.
                    type: boolean
                  progress:
                    description: Progress of the current copy or comparison.
                    nullable: true
                    properties:
                      bytesPerSecond:
                        description: Average rate. Absent until progress has been measured.
                        format: int64
                        minimum: 0.0
                        nullable: true
                        type: integer
                      doneBytes:
                        description: Uncompressed size of the completed work, in bytes.
                        format: int64
                        minimum: 0.0
                        type: integer
                      remainingSeconds:
                        description: Time left at the average rate. Absent if the rate or the total is unknown.
                        format: int64
                        minimum: 0.0
                        nullable: true
                        type: integer
                      totalBytes:
                        description: Estimated size of all the work, in bytes. Absent if it is unknown.
                        format: int64
                        minimum: 0.0
                        nullable: true
                        type: integer
                    required:
                    - doneBytes
                    type: object
                  requestedCutover:
                    description: Internal, not covered by API compatibility. The latest cutover that was requested.
                    nullable: true
                    properties:
                      abortMessage:
                        description: Set if the operation was cancelled or has passed its deadline.
                        nullable: true
                        type: string
                      operationUid:
                        description: UID of the DatabaseOperation.
                        type: string
                      writesStopped:
                        description: The operation's `spec.cutover.writesStopped`.
                        type: boolean
                    required:
                    - operationUid
                    - writesStopped
                    type: object
                  warnings:
                    description: What the import omits, and how it affects the source. Read these before the cutover.
                    items:
                      type: string
                    type: array
                type: object
              lastApprovedPlan:
                description: Hash of the last change plan that was approved and started.
                nullable: true
                type: string
              lastLeader:
                description: The most recently observed leader. It remains set while the database has no leader.
                nullable: true
                properties:
                  member:
                    description: Name of the leader.
                    type: string
                  previousMember:
                    description: Name of the previous leader. Absent for the first leader.
                    nullable: true
                    type: string
                  startTime:
                    description: Time when the operator first observed this member as the leader.
                    format: date-time
                    type: string
                required:
                - member
                - startTime
                type: object
              leader:
                description: Name of the member that accepts writes (the primary), if there is exactly one.
                nullable: true
                type: string
              link:
                description: The replication link to another Database, if any. For details, run `kubectl get localdatabaselink`.
                nullable: true
                properties:
                  copy:
                    description: Whether this Database holds a copy of the peer's data and has accepted no writes since receiving it.
                    type: boolean
                  lastSeedTime:
                    description: Time at which the data was last replaced with the peer's data. Earlier backups contain the previous data.
                    format: date-time
                    nullable: true
                    type: string
                  name:
                    description: Name of the DatabaseLink in the hub cluster.
                    type: string
                  peer:
                    description: The other Database of the replication link.
                    properties:
                      name:
                        description: Name of the Database.
                        maxLength: 63
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                      namespace:
                        description: Namespace of the Database.
                        maxLength: 63
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                      site:
                        description: Name of the site (a Kubernetes cluster registered with the hub), as listed by `kubectl get fleetsites`.
                        maxLength: 63
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                    required:
                    - name
                    - namespace
                    - site
                    type: object
                  role:
                    description: The replication role, such as Mirror, assigned to this Database.
                    enum:
                    - Writer
                    - Fenced
                    - Seeding
                    - Mirror
                    - Unlinked
                    type: string
                required:
                - copy
                - name
                - peer
                - role
                type: object
              members:
                default: 0
                description: Current number of members, as reported by the scale subresource.
                format: int32
                maximum: 2147483647.0
                minimum: 0.0
                type: integer
              observedGeneration:
                default: -1
                description: The `metadata.generation` that this status describes.
                format: int64
                nullable: true
                type: integer
              pendingPlan:
                description: Change plan that is waiting for approval or for a backup.
                nullable: true
                properties:
                  blockers:
                    description: What must be fixed before the plan can run, even if it is approved.
                    items:
                      type: string
                    type: array
                  changes:
                    description: Human-readable list of the planned changes.
                    items:
                      type: string
                    type: array
                  hash:
                    description: Identifier of the plan. Set the annotation `backlot.dev/approved` to it to approve the plan.
                    type: string
                  pointOfNoReturn:
                    description: When and why the plan becomes irreversible. Not set if it can be rolled back.
                    nullable: true
                    type: string
                  warnings:
                    description: Effects to consider before the approval, such as the expected downtime.
                    items:
                      type: string
                    type: array
                required:
                - changes
                - hash
                type: object
              processedRequests:
                description: Internal, not covered by API compatibility. Recent DatabaseOperations that must not run again, oldest first.
                items:
                  description: A DatabaseOperation that the operator has started.
                  properties:
                    requestId:
                      description: The `spec.requestId` of the DatabaseOperation.
                      nullable: true
                      type: string
                    uid:
                      description: UID of the DatabaseOperation.
                      type: string
                  required:
                  - uid
                  type: object
                type: array
              readyMembers:
                description: Number of ready members across all components. Absent while the members are not observed, for example when the database is stopped.
                format: int32
                maximum: 2147483647.0
                minimum: 0.0
                nullable: true
                type: integer
              restartAcceptsDataLoss:
                description: 'Internal, not covered by API compatibility. Whether the restart in progress has `acceptDataLoss: true`.'
                type: boolean
              restartRequestTime:
                description: Internal, not covered by API compatibility. Creation time of the last DatabaseOperation that requested a restart of all members.
                format: date-time
                nullable: true
                type: string
              rotation:
                description: Progress of the credential rotation configured in `spec.rotation`.
                nullable: true
                properties:
                  keys:
                    description: Internal. Opaque value that changes with the keys used between the operator and agents.
                    type: string
                  lastRotationTime:
                    description: Time at which the last rotation completed.
                    format: date-time
                    nullable: true
                    type: string
                  message:
                    description: Human-readable progress or result of the rotation.
                    type: string
                  phase:
                    description: 'Current phase. Keys: the keys of the operator and the agents are being replaced. Passwords: built-in passwords are being replaced. Overlap: the binding has a new password, and the old one still works. Complete: only the new credentials work.'
                    enum:
                    - Keys
                    - Passwords
                    - Overlap
                    - Complete
                    type: string
                  steps:
                    description: Internal. Number of rotation steps applied to the cluster Secret. A Secret with fewer steps is an outdated copy.
                    format: int32
                    maximum: 2147483647.0
                    minimum: 0.0
                    type: integer
                required:
                - keys
                - message
                - phase
                - steps
                type: object
              secretSerial:
                description: Internal, not covered by API compatibility. Highest serial number observed in the cluster Secret. A Secret with a lower number is an outdated copy.
                format: int64
                minimum: 0.0
                nullable: true
                type: integer
              selector:
                description: Label selector of the member pods, as reported by the scale subresource.
                nullable: true
                type: string
              specRefused:
                description: Whether the current spec was refused. The `Ready` condition has the cause.
                type: boolean
              stop:
                description: Progress of stopping the members, while `spec.stopped` is set.
                nullable: true
                properties:
                  finalArchiveFailed:
                    description: Whether a member exited before the writes after `requestTime` were archived. If true, those writes exist only on the volumes.
                    type: boolean
                  logArchived:
                    default: false
                    description: Whether all writes before `requestTime` are in the log archive.
                    type: boolean
                  requestTime:
                    description: Time at which the operator observed `spec.stopped`.
                    format: date-time
                    type: string
                required:
                - requestTime
                type: object
              summary:
                description: Human-readable summary of the state. Automation should use `conditions` instead.
                nullable: true
                type: string
              tls:
                description: State of TLS on the members. Absent if the image does not support TLS.
                nullable: true
                properties:
                  applied:
                    description: Whether every member has applied the current stage of the TLS mode transition.
                    type: boolean
                  mode:
                    description: Desired TLS mode. It is retained when `spec.tls.mode` is not set.
                    enum:
                    - Required
                    - Optional
                    - Disabled
                    type: string
                  notAfter:
                    description: Expiry time of the certificate that members were observed to serve.
                    format: date-time
                    nullable: true
                    type: string
                  stage:
                    description: Current stage of the transition to the desired TLS mode.
                    enum:
                    - Disabled
                    - Allowed
                    - Preferred
                    - Required
                    type: string
                required:
                - applied
                - mode
                - stage
                type: object
              version:
                description: Engine version that the members run.
                nullable: true
                type: string
              warnings:
                description: Warnings from the database image. They do not affect the conditions.
                items:
                  description: A warning or risk that the database image reported.
                  properties:
                    appliesTo:
                      description: If set, the warning is not a current problem. It describes what would happen after the given event, such as a failover.
                      enum:
                      - Restart
                      - LeaderChange
                      - LinkSwitchover
                      type: string
                    member:
                      description: Name of the member that reported the warning.
                      type: string
                    message:
                      description: Text of the warning.
                      type: string
                    verb:
                      description: Command (verb) of the image that reported the warning, such as `health` or `backup`.
                      type: string
                  required:
                  - member
                  - message
                  - verb
                  type: object
                type: array
            type: object
        required:
        - spec
        title: Database
        type: object
        x-kubernetes-validations:
        - message: 'metadata.name: must have at most 32 characters, because member names are derived from it'
          rule: self.metadata.name.size() <= 32
        - message: 'metadata.name: must start with a letter and contain only a-z, 0-9 and -, because it is used as a Service name'
          rule: self.metadata.name.matches('^[a-z][-a-z0-9]*$')
        - message: 'metadata.name: the suffixes -ro, -members, -cluster, -binding and -NUMBER-external are reserved for generated Services and Secrets'
          rule: '!self.metadata.name.matches(''-(ro|members|cluster|binding|[0-9]+-external)$'')'
    selectableFields:
    - jsonPath: .spec.className
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.members
        statusReplicasPath: .status.members
      status: {}

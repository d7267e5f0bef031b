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
    - jsonPath: .status.readyMembers
      name: Members
      type: string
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
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'A database cluster. spec is the truth: scale, configure and pause by editing it.'
        properties:
          spec:
            description: What a user wants of a database cluster.
            properties:
              backup:
                description: Where and when it is backed up.
                nullable: true
                properties:
                  keep:
                    description: Which of them stay; 7 daily and 5 weekly when absent.
                    nullable: true
                    properties:
                      daily:
                        default: 0
                        description: The newest of each of so many days.
                        format: uint32
                        maximum: 62.0
                        minimum: 0.0
                        type: integer
                      last:
                        default: 0
                        description: So many of the newest.
                        format: uint32
                        maximum: 72.0
                        minimum: 0.0
                        type: integer
                      monthly:
                        default: 0
                        description: The newest of each of so many months.
                        format: uint32
                        maximum: 36.0
                        minimum: 0.0
                        type: integer
                      weekly:
                        default: 0
                        description: The newest of each of so many weeks.
                        format: uint32
                        maximum: 53.0
                        minimum: 0.0
                        type: integer
                    type: object
                  logArchive:
                    default: false
                    description: |-
                      Whether the engine's log is stored every minute, so that any moment can be restored. Switching it
                      on restarts members, one at a time.
                    type: boolean
                  schedule:
                    default: 0 2 * * *
                    description: 'When backups are made: five fields of cron, in UTC. The first is made at once.'
                    maxLength: 100
                    minLength: 1
                    type: string
                  store:
                    description: Name of the BackupStore. List them with kubectl get backupstores.
                    maxLength: 63
                    minLength: 1
                    type: string
                  verify:
                    description: How often.
                    enum:
                    - daily
                    - weekly
                    nullable: true
                    type: string
                  volumeSnapshots:
                    description: 'Snapshots of the leader''s volume, beside the backups in the store: quick to make and to restore.'
                    nullable: true
                    properties:
                      className:
                        description: Name of a VolumeSnapshotClass that a BackupStore offers.
                        maxLength: 253
                        minLength: 1
                        type: string
                      keep:
                        default: 3
                        description: So many of the newest stay.
                        format: uint32
                        maximum: 72.0
                        minimum: 1.0
                        type: integer
                      schedule:
                        default: 0 2 * * *
                        description: 'When they are made: five fields of cron, in UTC. The first is made at once.'
                        maxLength: 100
                        minLength: 1
                        type: string
                    required:
                    - className
                    type: object
                required:
                - store
                type: object
              changes:
                description: 'When edits are carried out: approval, and a maintenance window.'
                properties:
                  approval:
                    description: Whether plans wait for a person.
                    enum:
                    - Automatic
                    - Manual
                    nullable: true
                    type: string
                  backupMaxAge:
                    description: A point of no return waits for a backup that is not older than this, e.g. "1h".
                    maxLength: 32
                    minLength: 1
                    nullable: true
                    type: string
                  window:
                    description: When members may be restarted or moved for an edit; always when absent. Healing does not wait for it.
                    nullable: true
                    properties:
                      duration:
                        description: How long it stays open, e.g. "4h".
                        maxLength: 32
                        minLength: 1
                        type: string
                      schedule:
                        description: 'When it opens, as for cron, in UTC: "0 2 * * SUN".'
                        maxLength: 128
                        minLength: 1
                        type: string
                    required:
                    - duration
                    - schedule
                    type: object
                type: object
              class:
                description: Name of the DatabaseClass. Immutable. List them with kubectl get databaseclasses.
                maxLength: 63
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: spec.className is immutable; create another Database and move the data
                  rule: self == oldSelf
              components:
                additionalProperties:
                  description: Deviations of one component from the fields of the same name above.
                  properties:
                    config:
                      additionalProperties:
                        maxLength: 1024
                        x-kubernetes-int-or-string: true
                      description: Settings, merged over those above.
                      maxProperties: 64
                      type: object
                      x-kubernetes-validations:
                      - message: names of settings have at most 64 characters
                        rule: self.all(key, key.size() <= 64)
                    members:
                      description: Members of each group of the component; 0 where the type can do without it.
                      format: uint32
                      maximum: 99.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    resources:
                      description: CPU and memory of each member.
                      nullable: true
                      properties:
                        cpu:
                          anyOf:
                          - {}
                          - {}
                          description: CPU limit in cores, e.g. "500m" or "2".
                          maxLength: 64
                          nullable: true
                          pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                        cpuRequest:
                          anyOf:
                          - {}
                          - {}
                          description: CPU request in cores; defaults to cpu. Set it without cpu for a request with no limit.
                          maxLength: 64
                          nullable: true
                          pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                        memory:
                          anyOf:
                          - {}
                          - {}
                          description: Bytes, e.g. "2Gi".
                          maxLength: 64
                          nullable: true
                          pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                      type: object
                    storageSize:
                      anyOf:
                      - {}
                      - {}
                      description: Size of each volume.
                      maxLength: 64
                      nullable: true
                      pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                      x-kubernetes-int-or-string: true
                  type: object
                description: Deviations of single components.
                maxProperties: 8
                type: object
              config:
                additionalProperties:
                  maxLength: 1024
                  x-kubernetes-int-or-string: true
                description: |-
                  Settings of the engine, by key. What there is, with limits and defaults: kubectl get
                  databaseimages -o yaml.
                maxProperties: 64
                type: object
                x-kubernetes-validations:
                - message: names of settings have at most 64 characters
                  rule: self.all(key, key.size() <= 64)
              deletionPolicy:
                default: Retain
                description: |-
                  What becomes of the volumes and credentials when the Database is deleted. It counts as soon as
                  the operator has seen it.
                enum:
                - Retain
                - Delete
                type: string
              durability:
                description: |-
                  What an acknowledged write survives. When absent the type's first level; with two members
                  Async, where the type has it, so that the loss of one does not stop writes.
                enum:
                - Quorum
                - Async
                nullable: true
                type: string
              exposure:
                description: How clients outside Kubernetes get in; they do not when absent.
                nullable: true
                properties:
                  perMember:
                    description: Whether each member gets a name, too. Types whose clients need that always do.
                    type: boolean
                  sourceRanges:
                    description: Who gets through a load balancer, e.g. 10.0.0.0/8; 0.0.0.0/0 is everybody.
                    items:
                      maxLength: 43
                      type: string
                    maxItems: 64
                    type: array
                  type:
                    description: What the names lead to.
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
                description: Timeouts of failure detection.
                properties:
                  hangTimeoutSeconds:
                    description: |-
                      How long a volume may hang, or an engine may report that it cannot serve, before other members take over;
                      30 when absent.
                    format: uint32
                    maximum: 86400.0
                    minimum: 10.0
                    nullable: true
                    type: integer
                  leaseSeconds:
                    description: |-
                      How long a leader accepts writes without reaching a majority; 2 when absent. A longer lease tolerates longer
                      network and node pauses, and delays failover after a node loss. Only for engines whose leader Backlot elects.
                    format: uint32
                    maximum: 60.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                type: object
              inheritedMetadata:
                description: |-
                  Labels and annotations for the pods, volume claims, Services and other objects of this Database. Existing
                  objects are updated without a restart.
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: Annotations to add. The administrator must list each key in the chart value allow.metadataKeys.
                    maxProperties: 16
                    type: object
                  labels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels to add.
                    maxProperties: 32
                    type: object
                  serviceAnnotations:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: Annotations for Services only. Keys must be listed in allow.metadataKeys.
                    maxProperties: 16
                    type: object
                  volumeClaimAnnotations:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: Annotations for persistent volume claims only. Keys must be listed in allow.metadataKeys.
                    maxProperties: 16
                    type: object
                type: object
              members:
                description: |-
                  Members of each group, of every component that a cluster always has; the type's default when
                  absent.
                format: uint32
                maximum: 99.0
                minimum: 1.0
                nullable: true
                type: integer
              paused:
                default: false
                description: |-
                  Whether the operator leaves the database alone: it observes and keeps routes, and changes
                  nothing else.
                type: boolean
              placement:
                default: {}
                description: Where members may run.
                properties:
                  nodeSelector:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels that a node must have. A member whose volume no such node reaches is moved.
                    maxProperties: 32
                    type: object
                  podAnnotations:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: More annotations of the pods.
                    maxProperties: 16
                    type: object
                  podLabels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: More labels of the pods.
                    maxProperties: 32
                    type: object
                  priorityClassName:
                    description: Name of the pods' PriorityClass.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  schedulerName:
                    description: Scheduler of the pods, such as that of a storage system.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  spread:
                    description: Spreading that is required.
                    enum:
                    - Nodes
                    - Zones
                    nullable: true
                    type: string
                  tolerations:
                    description: Taints that members tolerate.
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
                    description: |-
                      Label of nodes that tells their zone or rack, for spreading and for the engine; topology.kubernetes.io/zone when
                      absent. Immutable.
                    maxLength: 317
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: 'spec.placement.zoneLabel is immutable: engines keep their zones'
                  rule: has(self.zoneLabel) == has(oldSelf.zoneLabel) && (!has(self.zoneLabel) || self.zoneLabel == oldSelf.zoneLabel)
              resources:
                default: {}
                description: CPU and memory of each member.
                properties:
                  cpu:
                    anyOf:
                    - {}
                    - {}
                    description: CPU limit in cores, e.g. "500m" or "2".
                    maxLength: 64
                    nullable: true
                    pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                    x-kubernetes-int-or-string: true
                  cpuRequest:
                    anyOf:
                    - {}
                    - {}
                    description: CPU request in cores; defaults to cpu. Set it without cpu for a request with no limit.
                    maxLength: 64
                    nullable: true
                    pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                    x-kubernetes-int-or-string: true
                  memory:
                    anyOf:
                    - {}
                    - {}
                    description: Bytes, e.g. "2Gi".
                    maxLength: 64
                    nullable: true
                    pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                    x-kubernetes-int-or-string: true
                type: object
              restoreFrom:
                description: A backup that it begins with, instead of nothing.
                nullable: true
                properties:
                  backup:
                    description: 'Name of a Backup, or the id of its snapshot: its data, and with `time` the log after it.'
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  database:
                    description: 'Whose backup: `name` in this namespace, or `namespace/name`. It need not exist any more.'
                    maxLength: 96
                    minLength: 1
                    pattern: ^([a-z0-9][-a-z0-9]*/)?[a-z][-a-z0-9]*$
                    type: string
                  mask:
                    description: Statements that remove personal data, e.g. in SQL; they run before anybody can connect.
                    maxLength: 16384
                    minLength: 1
                    nullable: true
                    type: string
                  maskImage:
                    description: |-
                      Name of one of the store's `masks`: an image that removes personal data as a client of the copy, before any
                      other gets a route or a password.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                  position:
                    description: A position in the engine's log, such as an LSN. The log after `backup` is replayed up to it, exclusively.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    pattern: ^[-0-9A-Za-z./:_]+$
                    type: string
                  store:
                    description: Name of the BackupStore.
                    maxLength: 63
                    minLength: 1
                    type: string
                  time:
                    description: 'A moment, e.g. "2026-12-17T03:10:00Z". Where no log was stored: the newest backup before it.'
                    format: date-time
                    maxLength: 40
                    nullable: true
                    type: string
                  volumeSnapshot:
                    description: 'Name of a Backup that is a VolumeSnapshot in this namespace: its data, and with `time` the log after it.'
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - database
                - store
                type: object
                x-kubernetes-validations:
                - message: 'spec.restoreFrom: set backup or volumeSnapshot, not both'
                  rule: '!has(self.backup) || !has(self.volumeSnapshot)'
              rotation:
                description: When Backlot's own keys and the passwords of the type's own users are replaced; never when absent.
                properties:
                  every:
                    description: After this time, e.g. "30d".
                    maxLength: 32
                    minLength: 1
                    nullable: true
                    type: string
                  overlap:
                    description: Time that clients have to read their binding again, while the old one still works; 24h when absent.
                    maxLength: 32
                    minLength: 1
                    nullable: true
                    type: string
                  requestId:
                    description: At once, whenever this has a new value.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              stopped:
                description: Whether no member runs. Volumes and credentials stay, and it starts again as the same cluster.
                type: boolean
              storage:
                default:
                  accessMode: ReadWriteOnce
                description: Volume of each member.
                properties:
                  accessMode:
                    default: ReadWriteOnce
                    description: |-
                      Who may mount a volume: every pod of one node, or one pod of the whole cluster, which not every
                      storage driver offers. Immutable.
                    enum:
                    - ReadWriteOnce
                    - ReadWriteOncePod
                    type: string
                  autoGrow:
                    description: Volumes grow by themselves; size is the least that they have.
                    nullable: true
                    properties:
                      max:
                        anyOf:
                        - {}
                        - {}
                        description: Up to which size.
                        maxLength: 64
                        pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                        x-kubernetes-int-or-string: true
                      step:
                        anyOf:
                        - {}
                        - {}
                        description: By how much, e.g. "10Gi".
                        maxLength: 64
                        pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                        x-kubernetes-int-or-string: true
                      threshold:
                        description: 'Percent of a volume in use at which it grows: 80, 90 or 95; 80 when absent.'
                        enum:
                        - 80
                        - 90
                        - 95
                        format: uint8
                        maximum: 255.0
                        minimum: 0.0
                        nullable: true
                        type: integer
                    required:
                    - max
                    - step
                    type: object
                  className:
                    description: Name of the StorageClass; the cluster's default when absent. For another one members are moved.
                    maxLength: 253
                    nullable: true
                    type: string
                  size:
                    anyOf:
                    - {}
                    - {}
                    description: Size, e.g. "20Gi"; 1Gi when absent. Existing volumes grow; for smaller ones members are moved, after an approval.
                    maxLength: 64
                    nullable: true
                    pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                    x-kubernetes-int-or-string: true
                type: object
                x-kubernetes-validations:
                - message: spec.storage.accessMode is immutable
                  rule: self.accessMode == oldSelf.accessMode
              tls:
                description: TLS of clients and members.
                properties:
                  duration:
                    description: How long a certificate holds; 90d when absent. It is renewed after two thirds of that.
                    maxLength: 32
                    minLength: 1
                    nullable: true
                    type: string
                  issuerRef:
                    description: Who signs, by cert-manager; an authority of the Database's own when absent.
                    nullable: true
                    properties:
                      group:
                        default: cert-manager.io
                        description: API group of an external issuer.
                        maxLength: 253
                        minLength: 1
                        type: string
                      kind:
                        default: Issuer
                        description: '`ClusterIssuer`, or the kind of an external issuer; `Issuer` when absent.'
                        maxLength: 63
                        minLength: 1
                        type: string
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  mode:
                    description: What clients must do.
                    enum:
                    - Required
                    - Optional
                    - Disabled
                    nullable: true
                    type: string
                  rotation:
                    description: When the authority is replaced, with all keys; every 5 years when absent.
                    properties:
                      every:
                        description: After this time, e.g. "30d".
                        maxLength: 32
                        minLength: 1
                        nullable: true
                        type: string
                      overlap:
                        description: Time that clients have to read their binding again, while the old one still works; 24h when absent.
                        maxLength: 32
                        minLength: 1
                        nullable: true
                        type: string
                      requestId:
                        description: At once, whenever this has a new value.
                        maxLength: 63
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                type: object
              version:
                description: Version of the class; its default when absent. Another one is an upgrade.
                maxLength: 63
                minLength: 1
                nullable: true
                type: string
            required:
            - class
            type: object
            x-kubernetes-validations:
            - message: spec.restoreFrom says what a Database begins with, and can only be removed. Create another Database
              rule: '!has(self.restoreFrom) || has(oldSelf.restoreFrom) && self.restoreFrom == oldSelf.restoreFrom'
            - message: 'spec.restoreFrom stays where it has a maskImage: without it data might be reached that is not masked'
              rule: '!has(oldSelf.restoreFrom) || !has(oldSelf.restoreFrom.maskImage) || has(self.restoreFrom)'
          status:
            default:
              observedGeneration: -1
            description: What is. Written only when it changes.
            nullable: true
            properties:
              acceptedSpec:
                description: 'The last spec that was accepted: what members follow while a later one is refused.'
                type: object
                x-kubernetes-preserve-unknown-fields: true
              backup:
                description: What can be restored.
                nullable: true
                properties:
                  inPlace:
                    description: The last in-place restore, from the start of its switch.
                    nullable: true
                    properties:
                      clusterUid:
                        default: ''
                        description: Identity of the new cluster.
                        type: string
                      operation:
                        default: ''
                        description: UID of the Operation.
                        type: string
                      replaces:
                        default: ''
                        description: Identity of the cluster that is set aside.
                        type: string
                      since:
                        description: When the switch was ordered.
                        format: date-time
                        nullable: true
                        type: string
                      summary:
                        default: ''
                        description: Description of the restored data.
                        type: string
                    type: object
                  inherited:
                    description: 'What holds without `spec.backup`: the default of a BackupStore.'
                    nullable: true
                    properties:
                      keep:
                        description: Which of them stay; 7 daily and 5 weekly when absent.
                        nullable: true
                        properties:
                          daily:
                            default: 0
                            description: The newest of each of so many days.
                            format: uint32
                            maximum: 62.0
                            minimum: 0.0
                            type: integer
                          last:
                            default: 0
                            description: So many of the newest.
                            format: uint32
                            maximum: 72.0
                            minimum: 0.0
                            type: integer
                          monthly:
                            default: 0
                            description: The newest of each of so many months.
                            format: uint32
                            maximum: 36.0
                            minimum: 0.0
                            type: integer
                          weekly:
                            default: 0
                            description: The newest of each of so many weeks.
                            format: uint32
                            maximum: 53.0
                            minimum: 0.0
                            type: integer
                        type: object
                      logArchive:
                        default: false
                        description: |-
                          Whether the engine's log is stored every minute, so that any moment can be restored. Switching it
                          on restarts members, one at a time.
                        type: boolean
                      schedule:
                        default: 0 2 * * *
                        description: 'When backups are made: five fields of cron, in UTC. The first is made at once.'
                        maxLength: 100
                        minLength: 1
                        type: string
                      store:
                        description: Name of the BackupStore. List them with kubectl get backupstores.
                        maxLength: 63
                        minLength: 1
                        type: string
                      verify:
                        description: How often.
                        enum:
                        - daily
                        - weekly
                        nullable: true
                        type: string
                      volumeSnapshots:
                        description: 'Snapshots of the leader''s volume, beside the backups in the store: quick to make and to restore.'
                        nullable: true
                        properties:
                          className:
                            description: Name of a VolumeSnapshotClass that a BackupStore offers.
                            maxLength: 253
                            minLength: 1
                            type: string
                          keep:
                            default: 3
                            description: So many of the newest stay.
                            format: uint32
                            maximum: 72.0
                            minimum: 1.0
                            type: integer
                          schedule:
                            default: 0 2 * * *
                            description: 'When they are made: five fields of cron, in UTC. The first is made at once.'
                            maxLength: 100
                            minLength: 1
                            type: string
                        required:
                        - className
                        type: object
                    required:
                    - store
                    type: object
                  lastBackupTime:
                    description: When the newest complete backup ended.
                    format: date-time
                    nullable: true
                    type: string
                  lastCheck:
                    description: The last hourly check that the newest backup is still in the store. Not updated while a log is archived.
                    nullable: true
                    properties:
                      message:
                        description: Description of the damage or the failure.
                        nullable: true
                        type: string
                      result:
                        description: What the check found.
                        enum:
                        - Present
                        - Damaged
                        - Failed
                        type: string
                      snapshot:
                        description: ID of the backup's restic snapshot.
                        type: string
                      time:
                        description: When the check ended.
                        format: date-time
                        type: string
                    required:
                    - result
                    - snapshot
                    - time
                    type: object
                  lastVerificationTime:
                    description: When a backup was last restored and found sound.
                    format: date-time
                    nullable: true
                    type: string
                  lastVolumeSnapshotTime:
                    description: Of which moment the newest volume snapshot is.
                    format: date-time
                    nullable: true
                    type: string
                  maskedBy:
                    description: Name of the mask image that has done its work.
                    nullable: true
                    type: string
                  recoverableFrom:
                    description: 'The earliest time from which every moment can be restored. Without a log: the end of the oldest backup.'
                    format: date-time
                    nullable: true
                    type: string
                  recoverableTo:
                    description: |-
                      The latest moment that can be restored. Absent while the log is stored as it comes: then that is a
                      minute or two ago.
                    format: date-time
                    nullable: true
                    type: string
                  restoreFailures:
                    description: Failed attempts of the restore.
                    nullable: true
                    properties:
                      count:
                        description: Number of failed attempts.
                        format: uint32
                        minimum: 0.0
                        type: integer
                      last:
                        description: When the last one failed.
                        format: date-time
                        type: string
                    required:
                    - count
                    - last
                    type: object
                  restored:
                    description: What this Database began with.
                    nullable: true
                    properties:
                      backup:
                        description: Name of the backup.
                        type: string
                      time:
                        description: The moment that the data is of.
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
                    description: The volume snapshot that it begins with, from when that was found fit.
                    nullable: true
                    properties:
                      clusterUid:
                        description: Identity of the cluster that it is of.
                        type: string
                      name:
                        description: Its name.
                        type: string
                      time:
                        description: The moment that it is of.
                        format: date-time
                        maxLength: 40
                        nullable: true
                        type: string
                      version:
                        description: Version of the engine.
                        type: string
                    required:
                    - clusterUid
                    - name
                    - time
                    - version
                    type: object
                type: object
              binding:
                description: Secret with everything an application needs to connect (Service Binding).
                nullable: true
                properties:
                  name:
                    description: Name of the Secret.
                    type: string
                required:
                - name
                type: object
              classVersion:
                description: Version of the class that was chosen at creation or by the last upgrade.
                nullable: true
                type: string
              clusterUid:
                description: |-
                  Identity of the cluster: the Database's UID, or that of the earlier Database whose volumes
                  it took back.
                nullable: true
                type: string
              conditions:
                default: []
                description: Ready, Available, Progressing, Degraded, UpToDate, Encrypted; with backups Protected; after a restore Restored.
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
              externalAddress:
                description: Host and port for clients outside, once all is ready for them but the DNS records, which are external-dns's.
                nullable: true
                type: string
              footprint:
                description: What that spec reserves, as quotas count it.
                nullable: true
                properties:
                  members:
                    description: Members of all components.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  memoryBytes:
                    description: Their memory.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  storageBytes:
                    description: Their volumes, as large as they may grow by themselves.
                    format: uint64
                    minimum: 0.0
                    type: integer
                required:
                - members
                - memoryBytes
                - storageBytes
                type: object
              groups:
                description: Groups and their members.
                items:
                  description: A group (shard) of a component.
                  properties:
                    changes:
                      description: What is being changed; written before anything is done about it.
                      items:
                        description: A change of a group's members.
                        properties:
                          asked:
                            description: |-
                              The member that was asked to carry it out. Until somebody was asked, reverting the spec takes
                              the change back.
                            nullable: true
                            type: string
                          kind:
                            description: What is done.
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
                            description: The member that comes, goes, restarts or takes up a revision.
                            type: string
                          operation:
                            description: Id of the operation that it was asked for.
                            nullable: true
                            type: string
                          round:
                            description: How often it had to be begun anew.
                            format: uint32
                            minimum: 0.0
                            type: integer
                          since:
                            description: When it began.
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
                      description: Component.
                      type: string
                    epoch:
                      default: 0
                      description: Epoch of that decision.
                      format: uint64
                      minimum: 0.0
                      type: integer
                    founded:
                      default: false
                      description: Whether it was founded.
                      type: boolean
                    founder:
                      description: The only member that may ever found this group; written before it is told to.
                      nullable: true
                      properties:
                        incarnation:
                          description: Identity of its volume.
                          type: string
                        member:
                          description: The member.
                          type: string
                        zone:
                          description: 'Its zone. Absent: the cluster has no zones, also when nodes get some later.'
                          nullable: true
                          type: string
                      required:
                      - incarnation
                      - member
                      type: object
                    leader:
                      description: The decided leader, for types whose agents elect.
                      nullable: true
                      type: string
                    leaseMilliseconds:
                      description: |-
                        How long a leader stays one without hearing a majority, where members elect; absent where the
                        operator names the leader.
                      format: uint64
                      minimum: 0.0
                      nullable: true
                      type: integer
                    members:
                      description: Members.
                      items:
                        description: What is remembered of a member.
                        properties:
                          engineId:
                            description: The engine's own id of it.
                            nullable: true
                            type: string
                          incarnation:
                            description: Identity of its volume.
                            nullable: true
                            type: string
                          name:
                            description: Name of the member and its pod.
                            type: string
                          ordinal:
                            description: Ordinal in its group.
                            format: uint32
                            minimum: 0.0
                            type: integer
                          revision:
                            default: 0
                            description: Number of the revision that its pod is made from.
                            format: uint32
                            minimum: 0.0
                            type: integer
                          state:
                            description: Where it is in its life.
                            enum:
                            - new
                            - joining
                            - joined
                            - leaving
                            - left
                            - dead
                            type: string
                          zone:
                            description: Zone of the node on which its volume was first used, in a cluster that was founded with zones.
                            nullable: true
                            type: string
                        required:
                        - name
                        - ordinal
                        - state
                        type: object
                      type: array
                    rebalancedFor:
                      description: Names of the members for which data was last spread, for types that rebalance.
                      nullable: true
                      type: string
                    rebalances:
                      description: How often data was spread.
                      format: uint64
                      minimum: 0.0
                      type: integer
                    revision:
                      description: Number of the revision that members are to run.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    revisions:
                      description: 'What members'' pods are made from: those that members run, and the wanted one.'
                      items:
                        description: |-
                          What a member's pod is made from, as far as users and classes decide it. Never changed: an edit
                          makes another one, and members take it up one after the other.
                        properties:
                          cpuMillis:
                            default: 0
                            description: CPU limit in thousandths of a core; 0 = none.
                            format: uint64
                            minimum: 0.0
                            type: integer
                          cpuRequestMillis:
                            description: CPU request in thousandths of a core; 0 = equal to the limit.
                            format: uint64
                            minimum: 0.0
                            type: integer
                          image:
                            default: ''
                            description: Image, pinned by digest.
                            type: string
                          memoryBytes:
                            default: 0
                            description: Memory limit and request in bytes.
                            format: uint64
                            minimum: 0.0
                            type: integer
                          number:
                            default: 0
                            description: Number, unique in the group; also a label of the pod.
                            format: uint32
                            minimum: 0.0
                            type: integer
                          placement:
                            default: {}
                            description: Where the pod may run.
                            properties:
                              nodeSelector:
                                additionalProperties:
                                  maxLength: 63
                                  type: string
                                description: Labels that a node must have. A member whose volume no such node reaches is moved.
                                maxProperties: 32
                                type: object
                              podAnnotations:
                                additionalProperties:
                                  maxLength: 1024
                                  type: string
                                description: More annotations of the pods.
                                maxProperties: 16
                                type: object
                              podLabels:
                                additionalProperties:
                                  maxLength: 63
                                  type: string
                                description: More labels of the pods.
                                maxProperties: 32
                                type: object
                              priorityClassName:
                                description: Name of the pods' PriorityClass.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              schedulerName:
                                description: Scheduler of the pods, such as that of a storage system.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              spread:
                                description: Spreading that is required.
                                enum:
                                - Nodes
                                - Zones
                                nullable: true
                                type: string
                              tolerations:
                                description: Taints that members tolerate.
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
                                description: |-
                                  Label of nodes that tells their zone or rack, for spreading and for the engine; topology.kubernetes.io/zone when
                                  absent. Immutable.
                                maxLength: 317
                                minLength: 1
                                nullable: true
                                type: string
                            type: object
                          restartRequestTime:
                            description: The last order to restart that the pod has followed.
                            format: date-time
                            nullable: true
                            type: string
                          version:
                            default: ''
                            description: Engine version in that image.
                            type: string
                          volumeBytes:
                            description: |-
                              Size that volumes got only by a new pod, because their driver enlarges no file system that is
                              mounted; 0 = none.
                            format: uint64
                            minimum: 0.0
                            type: integer
                        type: object
                      type: array
                    shard:
                      default: 0
                      description: Shard.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    shrinksVolumes:
                      description: Whether members are moved whose volumes are larger than the spec says, because its size was lowered.
                      type: boolean
                    upgrade:
                      description: An upgrade to another release line that has not ended; kept by the group that founded.
                      nullable: true
                      properties:
                        asked:
                          description: The member that is asked for the last step.
                          nullable: true
                          type: string
                        from:
                          description: Engine version before it.
                          type: string
                        passed:
                          description: Whether that has come.
                          type: boolean
                        pointOfNoReturn:
                          description: From when members cannot go back.
                          enum:
                          - none
                          - firstMember
                          - lastMember
                          - upgradeStep
                          type: string
                        to:
                          description: Engine version after it.
                          type: string
                      required:
                      - from
                      - pointOfNoReturn
                      - to
                      type: object
                  type: object
                type: array
              image:
                description: Image that members run, pinned by digest.
                nullable: true
                type: string
              lastApprovedPlan:
                description: Hash of the last plan that was approved and begun.
                nullable: true
                type: string
              lastLeader:
                description: Who led last, and since when.
                nullable: true
                properties:
                  after:
                    description: Who led before it; absent for the first.
                    nullable: true
                    type: string
                  member:
                    description: The member.
                    type: string
                  since:
                    description: When it was first seen to lead.
                    format: date-time
                    type: string
                required:
                - member
                - since
                type: object
              leader:
                description: Member that takes writes, when there is just one.
                nullable: true
                type: string
              link:
                description: Its link to another Database; kubectl get localdatabaselink says more.
                nullable: true
                properties:
                  copy:
                    description: Whether it holds the peer's data, and has taken no write since.
                    type: boolean
                  name:
                    description: Its name at the hub.
                    type: string
                  peer:
                    description: The other Database.
                    properties:
                      name:
                        description: Its name there.
                        maxLength: 63
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                      namespace:
                        description: Its namespace.
                        maxLength: 63
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                      site:
                        description: Its site.
                        maxLength: 63
                        pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                        type: string
                    required:
                    - name
                    - namespace
                    - site
                    type: object
                  role:
                    description: What this one is told to be.
                    enum:
                    - Writer
                    - Fenced
                    - Seeding
                    - Mirror
                    - Guest
                    - Unlinked
                    type: string
                  lastSeedTime:
                    description: When its data was last replaced; earlier backups are of other data.
                    format: date-time
                    nullable: true
                    type: string
                required:
                - copy
                - name
                - peer
                - role
                type: object
              members:
                default: 0
                description: Members that are part of the engine's membership.
                format: uint32
                minimum: 0.0
                type: integer
              observedGeneration:
                default: -1
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              plan:
                description: The plan that waits for an approval or a backup.
                nullable: true
                properties:
                  changes:
                    description: What it changes.
                    items:
                      type: string
                    type: array
                  hash:
                    description: What the annotation backlot.dev/approved must say.
                    type: string
                  pointOfNoReturn:
                    description: When it cannot be taken back any more, and why.
                    nullable: true
                    type: string
                required:
                - changes
                - hash
                type: object
              readyMembers:
                description: Ready of wanted members, e.g. `3/3`.
                nullable: true
                type: string
              requests:
                description: The last Operations that must not be taken up twice, the oldest first.
                items:
                  description: An Operation that was taken up.
                  properties:
                    requestId:
                      description: Its `spec.requestId`.
                      nullable: true
                      type: string
                    uid:
                      description: Its UID.
                      type: string
                  required:
                  - uid
                  type: object
                type: array
              restartRequestTime:
                description: When the last Operation was made that restarts all members.
                format: date-time
                nullable: true
                type: string
              rotation:
                description: How far `spec.rotation` is.
                nullable: true
                properties:
                  keys:
                    description: Changes with the keys between operator and agents.
                    type: string
                  lastRotationTime:
                    description: When the last one was over.
                    format: date-time
                    nullable: true
                    type: string
                  message:
                    description: What goes on, or what was replaced and what was not.
                    type: string
                  steps:
                    description: Steps that the cluster's Secret has taken. A copy with fewer is an old one.
                    format: uint32
                    minimum: 0.0
                    type: integer
                required:
                - keys
                - message
                - steps
                type: object
              secretSerial:
                description: Highest serial number seen in the cluster's Secret. A Secret with a lower one is an outdated copy.
                format: uint64
                minimum: 0.0
                nullable: true
                type: integer
              selector:
                description: Label selector of the members' pods, for /scale.
                nullable: true
                type: string
              stop:
                description: Progress of the stop, while `spec.stopped` is set.
                nullable: true
                properties:
                  finalArchiveFailed:
                    description: Whether a member exited before the writes after that time were archived.
                    type: boolean
                  logArchived:
                    default: false
                    description: Whether every write before that time is in the log archive.
                    type: boolean
                  requestedAt:
                    description: When the operator observed `spec.stopped`.
                    format: date-time
                    type: string
                required:
                - requestedAt
                type: object
              summary:
                description: One line for people.
                nullable: true
                type: string
              tls:
                description: How far members are with TLS, where the type has it.
                nullable: true
                properties:
                  applied:
                    description: Whether all have confirmed that.
                    type: boolean
                  mode:
                    description: The mode that is wanted; it stays when the spec names none.
                    enum:
                    - Required
                    - Optional
                    - Disabled
                    type: string
                  notAfter:
                    description: When the certificate ends that members were seen to serve.
                    format: date-time
                    nullable: true
                    type: string
                  stage:
                    description: What members are told on the way there.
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
                description: Engine version that members run.
                nullable: true
                type: string
              warnings:
                description: Warnings from the database image. They do not affect the conditions.
                items:
                  description: A warning or risk that a database image reported.
                  properties:
                    appliesTo:
                      description: A disruption of one member.
                      enum:
                      - restart
                      - leaderChange
                      nullable: true
                      type: string
                    member:
                      description: The member that reported it.
                      type: string
                    message:
                      description: The image's text.
                      type: string
                    verb:
                      description: The verb that reported it, such as `health` or `backup`.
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
        - message: 'metadata.name: at most 32 characters, because members'' names are made from it'
          rule: self.metadata.name.size() <= 32
        - message: 'metadata.name: a letter first, then a-z, 0-9 and -, because its Service has the same name'
          rule: self.metadata.name.matches('^[a-z][-a-z0-9]*$')
        - message: 'metadata.name: the endings -ro, -members, -cluster, -binding and -NUMBER-external belong to a Database''s own Services and Secrets'
          rule: '!self.metadata.name.matches(''-(ro|members|cluster|binding|[0-9]+-external)$'')'
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.members
        statusReplicasPath: .status.members
      status: {}

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backupstores.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: BackupStore
    plural: backupstores
    singular: backupstore
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Status
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A place for backups, offered to namespaces.
        properties:
          spec:
            description: Where backups lie, and who may put theirs there.
            properties:
              maxConcurrentBackups:
                default: 4
                description: Number of concurrent backups. Half of the slots are reserved for namespaces with no running backup.
                format: uint32
                maximum: 100.0
                minimum: 1.0
                type: integer
              azure:
                description: A container of Azure Blob Storage.
                nullable: true
                properties:
                  account:
                    description: Name of the storage account.
                    maxLength: 24
                    pattern: ^[a-z0-9]{3,24}$
                    type: string
                  container:
                    description: Name of the container.
                    maxLength: 63
                    minLength: 3
                    type: string
                  endpoint:
                    description: URL of the account; that in Azure's public cloud when absent.
                    nullable: true
                    pattern: ^https?://
                    type: string
                  identity:
                    description: Workload identity in the place of a key.
                    nullable: true
                    properties:
                      clientId:
                        description: Its client id.
                        maxLength: 63
                        minLength: 1
                        type: string
                      endpoint:
                        description: URL of the authority; that of Azure's public cloud when absent.
                        nullable: true
                        pattern: ^https://
                        type: string
                      tenantId:
                        description: Id of its tenant.
                        maxLength: 253
                        pattern: ^[-.a-zA-Z0-9]+$
                        type: string
                    required:
                    - clientId
                    - tenantId
                    type: object
                  prefix:
                    default: ''
                    description: Where in it backups lie, e.g. `backlot/production`.
                    maxLength: 253
                    pattern: ^([-_a-zA-Z0-9][-._a-zA-Z0-9]*/?)*$
                    type: string
                required:
                - account
                - container
                type: object
              claim:
                description: Name of a PersistentVolumeClaim in the operator's namespace.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              copies:
                description: |-
                  Namespaces that may restore backups of others. A namespace that was re-created, or is in another
                  Kubernetes cluster, needs an entry from its name to its name.
                items:
                  description: Leave to restore backups of one namespace in another. Who has it can read all of that data.
                  properties:
                    from:
                      description: Namespace whose backups are read.
                      type: string
                    to:
                      description: Namespace in which they may be restored.
                      type: string
                    toUid:
                      description: UID of that namespace. When absent, any later namespace with the same name has the permission too.
                      nullable: true
                      type: string
                  required:
                  - from
                  - to
                  type: object
                type: array
              default:
                description: How Databases of these namespaces are backed up that have no `spec.backup`.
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
                type: object
              gcs:
                description: A bucket of Google Cloud Storage.
                nullable: true
                properties:
                  bucket:
                    description: Its name.
                    maxLength: 222
                    minLength: 3
                    pattern: ^[-._a-z0-9]+$
                    type: string
                  endpoint:
                    description: URL of the service; Google's when absent.
                    nullable: true
                    pattern: ^https://
                    type: string
                  identity:
                    description: Workload identity federation in the place of a key.
                    nullable: true
                    properties:
                      endpoint:
                        description: URL of the service that gives a token for a token; Google's when absent.
                        nullable: true
                        pattern: ^https://
                        type: string
                      provider:
                        description: 'Its name: `projects/NUMBER/locations/global/workloadIdentityPools/POOL/providers/PROVIDER`.'
                        maxLength: 253
                        pattern: ^projects/[0-9]+/.*/providers/.
                        type: string
                    required:
                    - provider
                    type: object
                  prefix:
                    default: ''
                    description: Where in it backups lie, e.g. `backlot/production`.
                    maxLength: 253
                    pattern: ^([-_a-zA-Z0-9][-._a-zA-Z0-9]*/?)*$
                    type: string
                required:
                - bucket
                type: object
              masks:
                additionalProperties:
                  description: |-
                    A program that runs in the operator's namespace with the binding of a copy in `/bindings/db`. It ends with 0 when
                    the copy is masked, and may be run again after any failure.
                  properties:
                    command:
                      description: Its command; that of the image when absent.
                      items:
                        type: string
                      type: array
                    image:
                      description: Its image.
                      maxLength: 512
                      minLength: 1
                      type: string
                  required:
                  - image
                  type: object
                description: Images that remove personal data from a copy, by the name that `restoreFrom.maskImage` gives.
                type: object
              minimumRetentionDays:
                description: Number of days that remain restorable, regardless of a Database's `keep`.
                format: uint32
                maximum: 3660.0
                minimum: 0.0
                nullable: true
                type: integer
              namespaces:
                description: Namespaces that may use the store; `{}` is all.
                properties:
                  matchExpressions:
                    description: matchExpressions is a list of label selector requirements. The requirements are ANDed.
                    items:
                      description: A label selector requirement is a selector that contains values, a key, and an operator that relates the key and values.
                      properties:
                        key:
                          description: key is the label key that the selector applies to.
                          type: string
                        operator:
                          description: operator represents a key's relationship to a set of values. Valid operators are In, NotIn, Exists and DoesNotExist.
                          type: string
                        values:
                          description: values is an array of string values. If the operator is In or NotIn, the values array must be non-empty. If the operator is Exists or DoesNotExist, the values array must be empty. This array is replaced during a strategic merge patch.
                          items:
                            type: string
                          type: array
                      required:
                      - key
                      - operator
                      type: object
                    type: array
                  matchLabels:
                    additionalProperties:
                      type: string
                    description: matchLabels is a map of {key,value} pairs. A single {key,value} in the matchLabels map is equivalent to an element of matchExpressions, whose key field is "key", the operator is "In", and the values array contains only "value". The requirements are ANDed.
                    type: object
                type: object
              perNamespaceCredentials:
                description: |-
                  Gives the movers of each namespace their own credentials, which can be limited to `PREFIX/NAMESPACE/`: the Secret
                  `SECRET.NAMESPACE`, or with `identity` the ServiceAccount `backlot-mover.STORE.NAMESPACE`. For `s3` and `gcs`.
                type: boolean
              quota:
                description: Limits the size of each namespace's backups and logs. Unlimited when absent.
                nullable: true
                properties:
                  overrides:
                    description: Limits for individual namespaces.
                    items:
                      description: The limit for one namespace.
                      properties:
                        namespace:
                          description: Name of the namespace.
                          type: string
                        size:
                          anyOf:
                          - {}
                          - {}
                          description: Its limit, e.g. "2Ti".
                          maxLength: 64
                          pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                          x-kubernetes-int-or-string: true
                      required:
                      - namespace
                      - size
                      type: object
                    type: array
                  perNamespace:
                    anyOf:
                    - {}
                    - {}
                    description: The limit for namespaces without an override, e.g. "100Gi".
                    maxLength: 64
                    pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                    x-kubernetes-int-or-string: true
                required:
                - perNamespace
                type: object
              s3:
                description: A bucket of S3, or of a store that speaks its protocol.
                nullable: true
                properties:
                  bucket:
                    description: Its name.
                    maxLength: 63
                    minLength: 3
                    pattern: ^[-._a-zA-Z0-9]+$
                    type: string
                  certificateAuthority:
                    description: Certificates (PEM) of who signed the store's; public authorities are trusted when absent.
                    nullable: true
                    pattern: '-----BEGIN CERTIFICATE-----'
                    type: string
                  endpoint:
                    description: URL of the store, e.g. `https://store.example:9000`; Amazon's for the region when absent.
                    nullable: true
                    pattern: ^https?://
                    type: string
                  identity:
                    description: Workload identity in the place of keys.
                    nullable: true
                    properties:
                      endpoint:
                        description: URL of the service that gives keys for a token; Amazon's for the region when absent.
                        nullable: true
                        pattern: ^https://
                        type: string
                      role:
                        description: ARN of the role.
                        maxLength: 2048
                        minLength: 1
                        type: string
                    required:
                    - role
                    type: object
                  prefix:
                    default: ''
                    description: Where in it backups lie, e.g. `backlot/production`.
                    maxLength: 253
                    pattern: ^([-_a-zA-Z0-9][-._a-zA-Z0-9]*/?)*$
                    type: string
                  region:
                    default: us-east-1
                    description: Its region.
                    type: string
                required:
                - bucket
                type: object
              secret:
                description: |-
                  Name of a Secret in the operator's namespace, with `password`, and `accessKeyId` and `secretAccessKey`
                  for S3, `serviceAccountKey` for GCS or `accountKey` for Azure, unless the place has an `identity`. Without the password no backup can be read: keep a copy elsewhere.
                maxLength: 253
                minLength: 1
                type: string
              volumeSnapshotClassNames:
                description: VolumeSnapshotClasses with which these namespaces may make volume snapshots.
                items:
                  type: string
                type: array
            required:
            - namespaces
            - secret
            type: object
            x-kubernetes-validations:
            - message: 'spec: name one place, s3, gcs, azure or claim'
              rule: '[has(self.s3), has(self.gcs), has(self.azure), has(self.claim)].exists_one(is, is)'
            - message: 'spec.azure.endpoint: an identity needs https, because whoever sees its token can use it'
              rule: '!has(self.azure) || !has(self.azure.identity) || !has(self.azure.endpoint) || self.azure.endpoint.startsWith(''https://'')'
            - message: 'spec.perNamespaceCredentials: an Azure key or client id is the same for all namespaces. Create a BackupStore for each tenant'
              rule: '!has(self.azure) || !has(self.perNamespaceCredentials) || !self.perNamespaceCredentials'
            - message: 'spec: the place is immutable, because backups may lie there. Create another BackupStore'
              rule: 'has(self.s3) ? has(oldSelf.s3) && self.s3.bucket == oldSelf.s3.bucket && self.s3.prefix == oldSelf.s3.prefix : has(self.gcs) ? has(oldSelf.gcs) && self.gcs.bucket == oldSelf.gcs.bucket && self.gcs.prefix == oldSelf.gcs.prefix : has(self.azure) ? has(oldSelf.azure) && self.azure.account == oldSelf.azure.account && self.azure.container == oldSelf.azure.container && self.azure.prefix == oldSelf.azure.prefix : has(self.claim) && has(oldSelf.claim) && self.claim == oldSelf.claim'
          status:
            default:
              observedGeneration: -1
            description: Whether a store works.
            nullable: true
            properties:
              conditions:
                default: []
                description: 'Ready: the latest probe could write, read and list an object.'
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
              lastProbeTime:
                description: When the last successful probe ended.
                format: date-time
                nullable: true
                type: string
              observedGeneration:
                default: -1
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: BackupStore
        type: object
        x-kubernetes-validations:
        - message: 'metadata.name: at most 63 characters and no dot, because names of pods are made from it'
          rule: self.metadata.name.size() <= 63 && !self.metadata.name.contains('.')
    served: true
    storage: true
    subresources:
      status: {}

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
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: A storage location for the backups and archived logs of selected namespaces.
        properties:
          spec:
            description: Location, credentials and access rules of the store. Exactly one of `s3`, `gcs`, `azure` and `claimName` must be set.
            properties:
              azure:
                description: Stores backups in an Azure Blob Storage container.
                nullable: true
                properties:
                  account:
                    description: Name of the storage account. Immutable.
                    maxLength: 24
                    pattern: ^[a-z0-9]{3,24}$
                    type: string
                  container:
                    description: Name of the container. Immutable.
                    maxLength: 63
                    minLength: 3
                    type: string
                  endpoint:
                    description: URL of the storage account. Defaults to its endpoint in the Azure public cloud.
                    nullable: true
                    pattern: ^https?://
                    type: string
                  identity:
                    description: Authenticates with workload identity instead of an account key.
                    nullable: true
                    properties:
                      clientId:
                        description: Client ID of the identity.
                        maxLength: 63
                        minLength: 1
                        type: string
                      endpoint:
                        description: URL of the Microsoft Entra authority host. Defaults to the Azure public cloud.
                        nullable: true
                        pattern: ^https://
                        type: string
                      tenantId:
                        description: Microsoft Entra tenant ID.
                        maxLength: 253
                        pattern: ^[-.a-zA-Z0-9]+$
                        type: string
                    required:
                    - clientId
                    - tenantId
                    type: object
                  prefix:
                    default: ''
                    description: Path prefix for all objects, for example `backlot/production`. Empty by default. Immutable.
                    maxLength: 253
                    pattern: ^([-_a-zA-Z0-9][-._a-zA-Z0-9]*/?)*$
                    type: string
                  proxyURL:
                    description: URL of an HTTP proxy for the store and its token service, for example `http://proxy.example:3128`. The proxy must support `CONNECT`. Credentials for the proxy go into the key `proxyCredentials` of the Secret, as `USER:PASSWORD`. Defaults to none.
                    maxLength: 300
                    nullable: true
                    pattern: ^http://([-.a-zA-Z0-9]+|\[[:0-9a-fA-F]+\]):[0-9]{1,5}/?$
                    type: string
                required:
                - account
                - container
                type: object
              claimName:
                description: Stores backups on this PersistentVolumeClaim in the operator's namespace. Several pods mount it concurrently. Immutable.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              defaultPolicy:
                description: Backup policy for Databases in the selected namespaces that do not set `spec.backup`. If unset, this store schedules no backups for them.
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
                type: object
              gcs:
                description: Stores backups in a Google Cloud Storage bucket.
                nullable: true
                properties:
                  bucket:
                    description: Name of the bucket. Immutable.
                    maxLength: 222
                    minLength: 3
                    pattern: ^[-._a-z0-9]+$
                    type: string
                  endpoint:
                    description: URL of the storage API. Defaults to the Google Cloud endpoint.
                    nullable: true
                    pattern: ^https://
                    type: string
                  identity:
                    description: Authenticates with workload identity federation instead of a service account key.
                    nullable: true
                    properties:
                      endpoint:
                        description: URL of the Security Token Service (STS). Defaults to the Google Cloud endpoint.
                        nullable: true
                        pattern: ^https://
                        type: string
                      provider:
                        description: 'Resource name of the provider: `projects/NUMBER/locations/global/workloadIdentityPools/POOL/providers/PROVIDER`.'
                        maxLength: 253
                        pattern: ^projects/[0-9]+/.*/providers/.
                        type: string
                    required:
                    - provider
                    type: object
                  prefix:
                    default: ''
                    description: Path prefix for all objects, for example `backlot/production`. Empty by default. Immutable.
                    maxLength: 253
                    pattern: ^([-_a-zA-Z0-9][-._a-zA-Z0-9]*/?)*$
                    type: string
                  proxyURL:
                    description: URL of an HTTP proxy for the store and its token service, for example `http://proxy.example:3128`. The proxy must support `CONNECT`. Credentials for the proxy go into the key `proxyCredentials` of the Secret, as `USER:PASSWORD`. Defaults to none.
                    maxLength: 300
                    nullable: true
                    pattern: ^http://([-.a-zA-Z0-9]+|\[[:0-9a-fA-F]+\]):[0-9]{1,5}/?$
                    type: string
                required:
                - bucket
                type: object
              masks:
                additionalProperties:
                  description: A container that masks personal data in a restored Database. It runs in the operator's namespace with the connection details mounted at `/bindings/db`, and must exit with code 0 on success. It must be idempotent, because it is retried after a failure.
                  properties:
                    command:
                      description: Command to run. Defaults to the image's entrypoint.
                      items:
                        type: string
                      type: array
                    image:
                      description: Container image reference.
                      maxLength: 512
                      minLength: 1
                      type: string
                  required:
                  - image
                  type: object
                description: Data masking images, by name. A Database selects one with `spec.restoreFrom.maskName`.
                nullable: true
                type: object
              maxConcurrentBackups:
                default: 4
                description: Maximum number of concurrent backups. Half of the slots are reserved for namespaces with no running backup. Defaults to 4.
                format: int32
                maximum: 100.0
                minimum: 1.0
                type: integer
              minimumRetentionDays:
                description: Minimum number of past days to which a Database can be restored, regardless of a Database's `spec.backup.retention`. There is no minimum by default.
                format: int32
                maximum: 3660.0
                minimum: 0.0
                nullable: true
                type: integer
              namespaceSelector:
                description: Selects the namespaces that may use the store. An empty selector matches all namespaces.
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
                    nullable: true
                    type: object
                type: object
              perNamespaceCredentials:
                description: Uses separate credentials for each namespace, so that access can be limited to `PREFIX/NAMESPACE/`. They come from the Secret `SECRET.NAMESPACE`, where SECRET is `secretRef.name`, or, with `identity`, the ServiceAccount `backlot-mover.STORE.NAMESPACE`. Applies to `s3` and `gcs`. Defaults to false.
                type: boolean
              quota:
                description: Limits the size of each namespace's backups and logs. At the limit, backups fail and logs are not archived. Unlimited by default.
                nullable: true
                properties:
                  overrides:
                    description: Limits for individual namespaces.
                    items:
                      description: Storage limit for one namespace.
                      properties:
                        namespace:
                          description: Name of the namespace.
                          type: string
                        size:
                          anyOf:
                          - {}
                          - {}
                          description: Limit for the namespace, for example "2Ti".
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
                    description: Limit for namespaces without an override, for example "100Gi".
                    maxLength: 64
                    pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                    x-kubernetes-int-or-string: true
                required:
                - perNamespace
                type: object
              restoreGrants:
                description: Permissions to restore the backups of another namespace. A grant exposes all data in those backups. A namespace that was re-created, or is in another Kubernetes cluster, needs a grant with its own name as both source and destination.
                items:
                  description: Permission to restore the backups of one namespace in another. The destination namespace can read all of the data, without masking.
                  properties:
                    fromNamespace:
                      description: Namespace that owns the backups.
                      type: string
                    toNamespace:
                      description: Namespace in which the backups may be restored.
                      type: string
                    toNamespaceUid:
                      description: UID of the destination namespace. If unset, the grant also applies to any future namespace with the same name.
                      nullable: true
                      type: string
                  required:
                  - fromNamespace
                  - toNamespace
                  type: object
                type: array
              s3:
                description: Stores backups in an Amazon S3 or S3-compatible bucket.
                nullable: true
                properties:
                  bucket:
                    description: Name of the bucket. Immutable.
                    maxLength: 63
                    minLength: 3
                    pattern: ^[-._a-zA-Z0-9]+$
                    type: string
                  caBundle:
                    description: PEM-encoded CA certificates used to verify the endpoint. Defaults to the public CAs.
                    nullable: true
                    pattern: '-----BEGIN CERTIFICATE-----'
                    type: string
                  endpoint:
                    description: URL of the S3 API, for example `https://store.example:9000`. Defaults to the regional AWS endpoint.
                    nullable: true
                    pattern: ^https?://
                    type: string
                  identity:
                    description: Authenticates with workload identity instead of access keys.
                    nullable: true
                    properties:
                      endpoint:
                        description: URL of the Security Token Service (STS). Defaults to the regional AWS endpoint.
                        nullable: true
                        pattern: ^https://
                        type: string
                      role:
                        description: ARN of the IAM role to assume.
                        maxLength: 2048
                        minLength: 1
                        type: string
                    required:
                    - role
                    type: object
                  prefix:
                    default: ''
                    description: Path prefix for all objects, for example `backlot/production`. Empty by default. Immutable.
                    maxLength: 253
                    pattern: ^([-_a-zA-Z0-9][-._a-zA-Z0-9]*/?)*$
                    type: string
                  proxyURL:
                    description: URL of an HTTP proxy for the store and its token service, for example `http://proxy.example:3128`. The proxy must support `CONNECT`. Credentials for the proxy go into the key `proxyCredentials` of the Secret, as `USER:PASSWORD`. Defaults to none.
                    maxLength: 300
                    nullable: true
                    pattern: ^http://([-.a-zA-Z0-9]+|\[[:0-9a-fA-F]+\]):[0-9]{1,5}/?$
                    type: string
                  region:
                    default: us-east-1
                    description: Region of the bucket. Defaults to `us-east-1`.
                    type: string
                required:
                - bucket
                type: object
              secretRef:
                description: Secret in the operator's namespace with the encryption password in the key `password`. If the password is lost, no backup can be restored, so keep a copy outside the cluster. Unless `identity` is used, the Secret also needs `accessKeyId` and `secretAccessKey` for S3, `serviceAccountKey` for GCS, or `accountKey` for Azure.
                properties:
                  name:
                    description: Name of the Secret.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              volumeSnapshotClassNames:
                description: Names of the VolumeSnapshotClasses that the selected namespaces may use for backups.
                items:
                  type: string
                type: array
            required:
            - namespaceSelector
            - secretRef
            type: object
            x-kubernetes-validations:
            - message: 'spec: exactly one of s3, gcs, azure and claimName must be set'
              rule: '[has(self.s3), has(self.gcs), has(self.azure), has(self.claimName)].exists_one(is, is)'
            - message: spec.azure.endpoint must use https if identity is set, to protect the access token
              rule: '!has(self.azure) || !has(self.azure.identity) || !has(self.azure.endpoint) || self.azure.endpoint.startsWith(''https://'')'
            - message: spec.s3.endpoint must use https if proxyURL is set
              rule: '!has(self.s3) || !has(self.s3.proxyURL) || !has(self.s3.endpoint) || self.s3.endpoint.startsWith(''https://'')'
            - message: spec.azure.endpoint must use https if proxyURL is set
              rule: '!has(self.azure) || !has(self.azure.proxyURL) || !has(self.azure.endpoint) || self.azure.endpoint.startsWith(''https://'')'
            - message: spec.perNamespaceCredentials is not supported for Azure. Create a BackupStore for each tenant
              rule: '!has(self.azure) || !has(self.perNamespaceCredentials) || !self.perNamespaceCredentials'
            - message: 'spec: the storage location is immutable, because it may contain backups. Create a new BackupStore'
              rule: 'has(self.s3) ? has(oldSelf.s3) && self.s3.bucket == oldSelf.s3.bucket && self.s3.prefix == oldSelf.s3.prefix : has(self.gcs) ? has(oldSelf.gcs) && self.gcs.bucket == oldSelf.gcs.bucket && self.gcs.prefix == oldSelf.gcs.prefix : has(self.azure) ? has(oldSelf.azure) && self.azure.account == oldSelf.azure.account && self.azure.container == oldSelf.azure.container && self.azure.prefix == oldSelf.azure.prefix : has(self.claimName) && has(oldSelf.claimName) && self.claimName == oldSelf.claimName'
          status:
            default:
              observedGeneration: -1
            description: Observed availability of the store.
            nullable: true
            properties:
              conditions:
                default: []
                description: Conditions of the store. Ready is true if the latest probe could write, read and list an object.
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
                description: Time at which the store last passed a health check in a new pod. A monitor pod repeats the check every five minutes, and updates the status only after a failure.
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
        - message: metadata.name must have at most 63 characters and no dots, because it is used in pod names
          rule: self.metadata.name.size() <= 63 && !self.metadata.name.contains('.')
    served: true
    storage: true
    subresources:
      status: {}

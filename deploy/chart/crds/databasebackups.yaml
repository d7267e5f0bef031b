apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databasebackups.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: DatabaseBackup
    plural: databasebackups
    shortNames:
    - dbbackup
    singular: databasebackup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.databaseName
      name: Database
      type: string
    - jsonPath: .spec.method
      name: Method
      type: string
    - jsonPath: .status.conditions[?(@.type=="Complete")].status
      name: Complete
      type: string
    - jsonPath: .status.conditions[?(@.type=="Verified")].status
      name: Verified
      type: string
    - jsonPath: .status.result.consistency
      name: Consistency
      type: string
    - jsonPath: .status.result.position
      name: Position
      type: string
    - jsonPath: .status.conditions[?(@.type=="Complete")].message
      name: Status
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: A single backup of a Database. Deleting a completed DatabaseBackup does not delete the backup data.
        properties:
          spec:
            description: Specification of the backup. Immutable.
            properties:
              databaseName:
                description: Name of the Database to back up, in the same namespace.
                maxLength: 32
                minLength: 1
                pattern: ^[a-z][-a-z0-9]*$
                type: string
              method:
                default: Store
                description: Backup method. Store uploads the data to a BackupStore. VolumeSnapshot creates a VolumeSnapshot with the name of this object and uploads nothing. Defaults to Store.
                enum:
                - Store
                - VolumeSnapshot
                type: string
              storeName:
                description: Name of the destination BackupStore. Defaults to the Database's store. Only allowed if `method` is Store.
                maxLength: 63
                minLength: 1
                type: string
              volumeSnapshotClassName:
                description: Name of a VolumeSnapshotClass that a BackupStore allows for this namespace. Required if `method` is VolumeSnapshot, and not allowed otherwise.
                maxLength: 253
                minLength: 1
                type: string
            required:
            - databaseName
            type: object
            x-kubernetes-validations:
            - message: spec is immutable. Create a new DatabaseBackup
              rule: self == oldSelf
            - message: spec.volumeSnapshotClassName must be set if and only if spec.method is VolumeSnapshot
              rule: (self.method == 'VolumeSnapshot') == has(self.volumeSnapshotClassName)
            - message: spec.storeName is only allowed if spec.method is Store
              rule: self.method == 'Store' || !has(self.storeName)
          status:
            default:
              observedGeneration: -1
            description: Progress and result of the backup.
            nullable: true
            properties:
              clusterUid:
                description: The Database's `status.clusterUid` at the time of the backup.
                nullable: true
                type: string
              conditions:
                default: []
                description: Conditions of the backup. Complete reports progress and success, Failed a permanent failure, and Verified the result of a restore verification.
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
              namespaceUid:
                description: UID of the namespace that owns the backup data in the store.
                nullable: true
                type: string
              observedGeneration:
                default: -1
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              progress:
                description: Progress of a backup that has been running for more than ten seconds. The total is the size of the previous backup.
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
              result:
                description: Details of the completed backup. For the Store method, set after the uploaded data has been read back and checked.
                nullable: true
                properties:
                  bytes:
                    description: Uncompressed size of the data, in bytes.
                    format: int64
                    minimum: 0.0
                    type: integer
                  completionTime:
                    description: Time at which the backup completed.
                    format: date-time
                    type: string
                  consistency:
                    description: 'Scope within which the data represents a single point in time: the whole database (Exact), each shard (PerShard) or each record (Sample).'
                    enum:
                    - Exact
                    - PerShard
                    - PerMember
                    - Sample
                    type: string
                  logFrom:
                    description: First log segment to replay after this backup. Unset if log archiving was disabled.
                    nullable: true
                    type: string
                  member:
                    description: Member that provided the data. If several members provided data, this is the member that started the backup.
                    type: string
                  position:
                    description: Position of the backup in the engine's log. The format depends on the engine.
                    nullable: true
                    type: string
                  restoreSpace:
                    description: Disk space that a restore needs, if the image reports it.
                    nullable: true
                    properties:
                      replicatedBytes:
                        description: Size of all replicas together, in bytes.
                        format: int64
                        minimum: 0.0
                        type: integer
                      unreplicatedBytes:
                        description: Size of one copy of the data, in bytes.
                        format: int64
                        minimum: 0.0
                        type: integer
                    required:
                    - replicatedBytes
                    - unreplicatedBytes
                    type: object
                  snapshot:
                    default: ''
                    description: Short ID of the restic snapshot, or the name of the VolumeSnapshot.
                    type: string
                  startTime:
                    description: Time at which the backup started. It contains all writes acknowledged before this time.
                    format: date-time
                    type: string
                  storedBytes:
                    description: Number of bytes added to the store, after deduplication and compression.
                    format: int64
                    minimum: 0.0
                    type: integer
                  version:
                    description: Engine version that wrote the data.
                    nullable: true
                    type: string
                required:
                - bytes
                - completionTime
                - consistency
                - member
                - startTime
                - storedBytes
                type: object
              storeName:
                description: Name of the destination BackupStore.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: DatabaseBackup
        type: object
    selectableFields:
    - jsonPath: .spec.databaseName
    served: true
    storage: true
    subresources:
      status: {}

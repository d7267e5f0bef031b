apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backups.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: Backup
    plural: backups
    shortNames:
    - dbbackup
    singular: backup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.database
      name: Database
      type: string
    - jsonPath: .status.conditions[?(@.type=="Complete")].status
      name: Complete
      type: string
    - jsonPath: .status.conditions[?(@.type=="Verified")].status
      name: Verified
      type: string
    - jsonPath: .status.taken.consistency
      name: Consistency
      type: string
    - jsonPath: .status.taken.position
      name: Position
      type: string
    - jsonPath: .status.conditions[?(@.type=="Complete")].message
      name: Status
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: One backup of a Database. Deleting it deletes no data. kubectl wait --for=condition=Complete backup/NAME
        properties:
          spec:
            description: Which Database is backed up.
            properties:
              database:
                description: Name of the Database, in the same namespace.
                maxLength: 32
                minLength: 1
                pattern: ^[a-z][-a-z0-9]*$
                type: string
              store:
                description: Name of the BackupStore; that of the Database when absent.
                maxLength: 63
                minLength: 1
                nullable: true
                type: string
              volumeSnapshotClass:
                description: 'Name of a VolumeSnapshotClass: the backup is a VolumeSnapshot of the same name, and goes into no store.'
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
            required:
            - database
            type: object
            x-kubernetes-validations:
            - message: 'spec is immutable: a Backup is made once. Create another one'
              rule: self == oldSelf
            - message: 'spec: name a store or a volumeSnapshotClass, not both'
              rule: '!(has(self.store) && has(self.volumeSnapshotClass))'
          status:
            default:
              observedGeneration: -1
            description: How far a backup is, and what came of it.
            nullable: true
            properties:
              clusterUid:
                description: Identity of the cluster that it is of.
                nullable: true
                type: string
              conditions:
                default: []
                description: Complete; Failed when it never will be; Verified when a restore of it was tried.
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
                description: UID of the namespace that owns its data in the store.
                nullable: true
                type: string
              observedGeneration:
                default: -1
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              store:
                description: Name of the BackupStore that it goes to.
                nullable: true
                type: string
              taken:
                description: What the store has, once that was read back.
                nullable: true
                properties:
                  bytes:
                    description: Size of the data, in bytes.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  consistency:
                    description: Of which moment the data is.
                    enum:
                    - exact
                    - perShard
                    - perMember
                    - sample
                    type: string
                  finished:
                    description: When it ended.
                    format: date-time
                    type: string
                  logFrom:
                    description: First segment of the log that goes on from it; absent when no log was archived.
                    nullable: true
                    type: string
                  member:
                    description: The member that gave the data, or began the set.
                    type: string
                  position:
                    description: Where in the engine's history it is.
                    nullable: true
                    type: string
                  snapshot:
                    default: ''
                    description: Id of the snapshot in the restic repository, in its short form; or the name of the VolumeSnapshot.
                    type: string
                  started:
                    description: When it began. Every write that was confirmed before is in it.
                    format: date-time
                    type: string
                  storedBytes:
                    description: 'By how many bytes the store grew: what was new, compressed.'
                    format: uint64
                    minimum: 0.0
                    type: integer
                required:
                - bytes
                - consistency
                - finished
                - member
                - started
                - storedBytes
                type: object
            type: object
        required:
        - spec
        title: Backup
        type: object
    served: true
    storage: true
    subresources:
      status: {}

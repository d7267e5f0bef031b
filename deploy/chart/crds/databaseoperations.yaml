apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databaseoperations.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: DatabaseOperation
    plural: databaseoperations
    shortNames:
    - dbop
    singular: databaseoperation
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.databaseName
      name: Database
      type: string
    - jsonPath: .status.conditions[?(@.type=="Complete")].status
      name: Complete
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
        description: 'DatabaseOperation is a one-time action on a Database. To wait for it, run: kubectl wait --for=condition=Complete databaseoperation/NAME'
        properties:
          spec:
            description: The action to perform. Exactly one action must be set. Only `cancel` and `cutover.writesStopped` can be changed later.
            properties:
              cancel:
                description: Cancels the operation. A step that is already running on a member finishes, and completed steps are not undone. Defaults to false. Not allowed with `restore`.
                type: boolean
              cutover:
                description: 'Completes the import from the Database''s `spec.importFrom`: compares the data, copies the remainder once writes have stopped, and opens the Database to clients. If it fails, the source''s data is unchanged and the import continues.'
                nullable: true
                properties:
                  writesStopped:
                    default: false
                    description: Confirms that nothing writes to the source any more. Later writes are not copied, and Backlot cannot prevent them. Defaults to false, which waits after the comparison with the reason `AwaitingWriteStop`. For the shortest downtime, stop the writes and set it then.
                    type: boolean
                type: object
              databaseName:
                description: Name of the Database in the same namespace. Immutable.
                maxLength: 32
                minLength: 1
                type: string
              maintain:
                description: Runs a maintenance task of the image. `kubectl backlot explain CLASS` lists the tasks.
                nullable: true
                properties:
                  task:
                    description: Name of the task, as declared in the image's manifest.
                    maxLength: 63
                    minLength: 1
                    type: string
                required:
                - task
                type: object
              notAfter:
                description: Deadline in RFC 3339 format, for example `2026-01-31T04:00:00Z`. An operation that is not complete by then is cancelled. Without a deadline, a switchover must finish, and a restart, rebuild or cutover must begin, within 60 seconds of `status.startTime`. A quorum recovery must finish, and maintenance must begin, within one hour. Not allowed with `restore`.
                format: date-time
                maxLength: 40
                nullable: true
                type: string
              rebuild:
                description: Replaces a member with a new one that has new volumes and copies its data from the other members.
                nullable: true
                properties:
                  member:
                    description: Name of the member to replace, for example `orders-1`.
                    maxLength: 63
                    minLength: 1
                    type: string
                required:
                - member
                type: object
              recoverQuorum:
                description: Can lose acknowledged writes. Lets the surviving members elect a leader after a majority of the members is permanently lost.
                nullable: true
                properties:
                  acceptDataLoss:
                    description: 'Confirms that writes stored only on the lost members are permanently lost, including acknowledged writes. Must be true. Shut down the nodes of those members first: a member that is only partitioned may still accept writes (split brain).'
                    type: boolean
                    x-kubernetes-validations:
                    - message: 'spec.recoverQuorum.acceptDataLoss must be true: writes stored only on the lost members are permanently lost'
                      rule: self
                  clusterUid:
                    description: The Database's `status.clusterUid`. Required with `member`.
                    maxLength: 63
                    minLength: 1
                    type: string
                  epoch:
                    description: The Database's `status.groups[].epoch`. Required with `member`. Every election changes the epoch, so the operation is refused if it is applied again during a later outage.
                    format: int64
                    minimum: 0.0
                    type: integer
                  member:
                    description: 'Last resort: all other members discard their data, even if it is newer, and copy the data of this member. It becomes the leader without an election. Requires `clusterUid` and `epoch`.'
                    maxLength: 63
                    minLength: 1
                    type: string
                required:
                - acceptDataLoss
                type: object
                x-kubernetes-validations:
                - message: 'spec.recoverQuorum: set member, clusterUid and epoch together'
                  rule: has(self.member) == has(self.clusterUid) && has(self.member) == has(self.epoch)
              requestId:
                description: Idempotency key. If the Database has already processed this key, the operation completes without doing anything. A Database records its last 64 requests. Not allowed with `restore` or `cutover`.
                maxLength: 63
                minLength: 1
                nullable: true
                type: string
              restart:
                description: Performs a rolling restart. Pods are replaced one at a time, and only while the other members are healthy.
                nullable: true
                properties:
                  acceptDataLoss:
                    description: Proceeds although the leader change would lose data that the engine has not replicated. The Database's `status.warnings` names that data. By default, the operation waits.
                    type: boolean
                type: object
              restore:
                description: 'Replaces the data of the Database: writes after the restore point are no longer available. Restores a backup onto new members, verifies it, and then switches to them. Services, passwords and the old volumes are kept.'
                nullable: true
                properties:
                  acknowledgeClientRestart:
                    description: 'Confirms that you will restart the applications after the restore. Defaults to false. Required for engines whose clients reject an older state of the cluster: such a client can stop working until it is restarted.'
                    type: boolean
                  clusterUid:
                    description: Confirms that the current data is to be replaced. Must equal the Database's `status.clusterUid`. The restore changes that UID, so applying the same manifest again does not restore a second time.
                    maxLength: 63
                    minLength: 1
                    type: string
                  from:
                    description: The backup or point in time to restore.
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
                    - message: 'spec.restore.from: set backupName or volumeSnapshotName, not both'
                      rule: '!has(self.backupName) || !has(self.volumeSnapshotName)'
                required:
                - clusterUid
                - from
                type: object
              switchover:
                description: Transfers leadership to another member without losing writes.
                nullable: true
                properties:
                  acceptDataLoss:
                    description: Proceeds although the leader change would lose data that the engine has not replicated. The Database's `status.warnings` names that data. By default, the operation waits.
                    type: boolean
                  to:
                    description: Name of the member to promote, for example `orders-1`. Defaults to the most up-to-date follower.
                    maxLength: 63
                    minLength: 1
                    type: string
                type: object
            required:
            - databaseName
            type: object
            x-kubernetes-validations:
            - message: spec must set exactly one of restart, switchover, rebuild, maintain, recoverQuorum, restore or cutover
              rule: '[has(self.restart), has(self.switchover), has(self.rebuild), has(self.maintain), has(self.recoverQuorum), has(self.restore), has(self.cutover)].exists_one(is, is)'
            - message: spec.cutover cannot be combined with requestId
              rule: '!has(self.cutover) || !has(self.requestId)'
            - message: spec.restore cannot be combined with requestId, notAfter or cancel
              rule: '!has(self.restore) || !(has(self.requestId) || has(self.notAfter) || has(self.cancel))'
            - message: spec is immutable except for cancel, and for setting cutover.writesStopped. Create another DatabaseOperation
              rule: 'self.databaseName == oldSelf.databaseName && (has(self.restart) ? has(oldSelf.restart) && self.restart == oldSelf.restart : !has(oldSelf.restart)) && (has(self.switchover) ? has(oldSelf.switchover) && self.switchover == oldSelf.switchover : !has(oldSelf.switchover)) && (has(self.rebuild) ? has(oldSelf.rebuild) && self.rebuild == oldSelf.rebuild : !has(oldSelf.rebuild)) && (has(self.maintain) ? has(oldSelf.maintain) && self.maintain == oldSelf.maintain : !has(oldSelf.maintain)) && (has(self.recoverQuorum) ? has(oldSelf.recoverQuorum) && self.recoverQuorum == oldSelf.recoverQuorum : !has(oldSelf.recoverQuorum)) && (has(self.restore) ? has(oldSelf.restore) && self.restore == oldSelf.restore : !has(oldSelf.restore)) && (has(self.cutover) ? has(oldSelf.cutover) && (self.cutover.writesStopped || !oldSelf.cutover.writesStopped) : !has(oldSelf.cutover)) && (has(self.requestId) ? has(oldSelf.requestId) && self.requestId == oldSelf.requestId : !has(oldSelf.requestId)) && (has(self.notAfter) ? has(oldSelf.notAfter) && self.notAfter == oldSelf.notAfter : !has(oldSelf.notAfter))'
          status:
            default:
              observedGeneration: -1
            description: Observed state of a DatabaseOperation.
            nullable: true
            properties:
              completedMembers:
                description: Members that have completed the maintenance task.
                items:
                  type: string
                type: array
              completionTime:
                description: Time at which the operation completed, failed or was cancelled.
                format: date-time
                nullable: true
                type: string
              conditions:
                default: []
                description: '`Complete` is true when the operation has succeeded. `Failed` is true when it has ended without success and will not be retried.'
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
              currentMember:
                description: Member that is running the maintenance task, or runs it next.
                nullable: true
                type: string
              electionStartTime:
                description: Time at which a forced recovery began to wait for a regular election.
                format: date-time
                nullable: true
                type: string
              epoch:
                description: Election epoch of `previousLeader`. It prevents a switchover from triggering more than one election.
                format: int64
                minimum: 0.0
                nullable: true
                type: integer
              observedGeneration:
                default: -1
                description: The `metadata.generation` that this status was computed from.
                format: int64
                nullable: true
                type: integer
              previousLeader:
                description: Member that was the leader when the switchover began.
                nullable: true
                type: string
              startTime:
                description: Time at which the operation left the queue, or its creation time if it did not wait for another operation. Unset while it is queued. Default timeouts count from this time.
                format: date-time
                nullable: true
                type: string
              survivingMembers:
                description: Members that elect a leader among themselves in a quorum recovery.
                items:
                  type: string
                type: array
              targetLeader:
                description: Member that a switchover or a forced recovery promotes.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: DatabaseOperation
        type: object
    selectableFields:
    - jsonPath: .spec.databaseName
    served: true
    storage: true
    subresources:
      status: {}

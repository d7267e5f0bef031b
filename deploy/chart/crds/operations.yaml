apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: operations.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: Operation
    plural: operations
    shortNames:
    - dbop
    singular: operation
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.database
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
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A one-shot act on a Database. kubectl wait --for=condition=Complete operation/NAME
        properties:
          spec:
            description: An act that is done once.
            properties:
              cancel:
                description: Nothing more is begun for it; what a member is at goes on to its end.
                type: boolean
              database:
                description: Name of the Database, in the same namespace.
                maxLength: 32
                minLength: 1
                type: string
              maintain:
                description: A task that the type offers; kubectl backlot explain CLASS lists them.
                nullable: true
                properties:
                  task:
                    description: Name of the task.
                    maxLength: 63
                    minLength: 1
                    type: string
                required:
                - task
                type: object
              notAfter:
                description: It is cancelled when it is not done by then, e.g. 2026-01-31T04:00:00Z.
                format: date-time
                maxLength: 40
                nullable: true
                type: string
              rebuild:
                description: A new member with new volumes takes the place of one, and gets its data from the others.
                nullable: true
                properties:
                  member:
                    description: The member, e.g. `orders-1`.
                    maxLength: 63
                    minLength: 1
                    type: string
                required:
                - member
                type: object
              recoverQuorum:
                description: Members that are left go on after a majority is lost for good.
                nullable: true
                properties:
                  acceptDataLoss:
                    description: |-
                      Must be true: writes that only the lost members had are gone, also confirmed ones. Their machines must be off: a
                      member that is merely cut off may still take writes.
                    type: boolean
                    x-kubernetes-validations:
                    - message: 'spec.recoverQuorum.acceptDataLoss must be true: writes that only the lost members had are gone'
                      rule: self
                  clusterUid:
                    description: 'Required with `member`: the Database''s `status.clusterUid`.'
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                  epoch:
                    description: |-
                      Required with `member`: the Database's `status.groups[].epoch`. Every election changes it, so the Operation
                      is refused if it is applied again during a later outage.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  member:
                    description: |-
                      Last resort: this member becomes the leader without an election. All other members discard their data and copy
                      this member's, even if they have more.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - acceptDataLoss
                type: object
                x-kubernetes-validations:
                - message: 'spec.recoverQuorum: set member, clusterUid and epoch together'
                  rule: has(self.member) == has(self.clusterUid) && has(self.member) == has(self.epoch)
              requestId:
                description: 'The Database remembers its last 64: an Operation that is made again with the same one does nothing.'
                maxLength: 63
                minLength: 1
                nullable: true
                type: string
              restart:
                description: Every member gets a new pod, one at a time and only while the others are well.
                nullable: true
                type: object
              restore:
                description: Restores a backup onto new members, verifies it, and then switches to them. Services, passwords and the old volumes are kept.
                nullable: true
                properties:
                  acknowledgeClientRestart:
                    description: |-
                      Confirms that you will restart the applications after the restore. Defaults to false. Required for engines whose
                      clients reject an older state of the cluster: such a client can stop working until it is restarted.
                    nullable: true
                    type: boolean
                  from:
                    description: Which backup.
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
                    - message: 'spec.restore.from: set backup or volumeSnapshot, not both'
                      rule: '!has(self.backup) || !has(self.volumeSnapshot)'
                  replaces:
                    description: |-
                      Consent: the Database's `status.clusterUid`. It changes by the restore, so this Operation does no harm when
                      it is applied once more.
                    maxLength: 63
                    minLength: 1
                    type: string
                required:
                - from
                - replaces
                type: object
              switchover:
                description: Another member leads from now on, without the loss of a write.
                nullable: true
                properties:
                  to:
                    description: Who is to lead, e.g. `orders-1`; the follower with the most data when absent.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                type: object
            required:
            - database
            type: object
            x-kubernetes-validations:
            - message: 'spec: name one act, restart, switchover, rebuild, maintain, recoverQuorum or restore'
              rule: '[has(self.restart), has(self.switchover), has(self.rebuild), has(self.maintain), has(self.recoverQuorum), has(self.restore)].exists_one(is, is)'
            - message: 'spec.restore takes no requestId, notAfter or cancel: its consent `replaces` holds once'
              rule: '!has(self.restore) || !(has(self.requestId) || has(self.notAfter) || has(self.cancel))'
            - message: 'spec is immutable, but for cancel: an Operation is done once. Create another one'
              rule: 'self.database == oldSelf.database && (has(self.restart) ? has(oldSelf.restart) && self.restart == oldSelf.restart : !has(oldSelf.restart)) && (has(self.switchover) ? has(oldSelf.switchover) && self.switchover == oldSelf.switchover : !has(oldSelf.switchover)) && (has(self.rebuild) ? has(oldSelf.rebuild) && self.rebuild == oldSelf.rebuild : !has(oldSelf.rebuild)) && (has(self.maintain) ? has(oldSelf.maintain) && self.maintain == oldSelf.maintain : !has(oldSelf.maintain)) && (has(self.recoverQuorum) ? has(oldSelf.recoverQuorum) && self.recoverQuorum == oldSelf.recoverQuorum : !has(oldSelf.recoverQuorum)) && (has(self.restore) ? has(oldSelf.restore) && self.restore == oldSelf.restore : !has(oldSelf.restore)) && (has(self.requestId) ? has(oldSelf.requestId) && self.requestId == oldSelf.requestId : !has(oldSelf.requestId)) && (has(self.notAfter) ? has(oldSelf.notAfter) && self.notAfter == oldSelf.notAfter : !has(oldSelf.notAfter))'
          status:
            default:
              observedGeneration: -1
            description: How far an act is.
            nullable: true
            properties:
              conditions:
                default: []
                description: Complete, and Failed when it never will be.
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
              done:
                description: Members that have done the task.
                items:
                  type: string
                type: array
              electingSince:
                description: When a forced recovery began to wait for a regular election.
                format: date-time
                nullable: true
                type: string
              epoch:
                description: 'Number of the election by which `from` led: one is asked for, not several.'
                format: uint64
                minimum: 0.0
                nullable: true
                type: integer
              from:
                description: Who led when it began; recorded before anybody is asked.
                nullable: true
                type: string
              observedGeneration:
                default: -1
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              queuedUntil:
                description: When its turn came, if it had to wait for another Operation.
                format: date-time
                nullable: true
                type: string
              to:
                description: Who is to lead, or is at the task.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: Operation
        type: object
    served: true
    storage: true
    subresources:
      status: {}

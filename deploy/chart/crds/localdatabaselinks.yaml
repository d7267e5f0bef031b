apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: localdatabaselinks.backlot.dev
spec:
  group: backlot.dev
  names:
    kind: LocalDatabaseLink
    plural: localdatabaselinks
    singular: localdatabaselink
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.linkName
      name: Link
      type: string
    - jsonPath: .status.role
      name: Role
      type: string
    - jsonPath: .status.epoch
      name: Epoch
      type: integer
    - jsonPath: .status.replicationState
      name: Replication
      type: string
    - jsonPath: .status.lag.seconds
      name: Lag
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Applied")].message
      name: Status
      type: string
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: One site's part of a DatabaseLink, created by the hub and named after the Database. Deleting it removes the Database from the link. For a mirror or a fenced Database, the deletion waits until the Database has the annotation backlot.dev/promote-accept-data-loss set to spec.linkUid.
        properties:
          spec:
            description: Desired state, written by the hub. It contains no secrets.
            properties:
              decision:
                description: The hub's latest choice of the writable Database and of the link's phase.
                properties:
                  epoch:
                    description: Version of the link's writer and phase assignment. It never decreases.
                    format: int64
                    minimum: 0.0
                    type: integer
                  phase:
                    description: Phase of the link.
                    enum:
                    - Proposed
                    - Seeding
                    - Mirroring
                    - Switching
                    - Forced
                    - Joined
                    - Ended
                    type: string
                  startTime:
                    description: Time at which the hub assigned this writer and phase.
                    format: date-time
                    maxLength: 40
                    type: string
                  writer:
                    description: The linked Database, Source or Target, whose data is authoritative.
                    enum:
                    - Source
                    - Target
                    type: string
                required:
                - epoch
                - phase
                - startTime
                - writer
                type: object
              include:
                description: Names or prefixes of the objects to replicate. An empty list replicates everything.
                items:
                  maxLength: 249
                  pattern: ^[a-zA-Z0-9._-]+[*]?$
                  type: string
                maxItems: 32
                type: array
              linkName:
                description: Name of the DatabaseLink in the hub cluster.
                maxLength: 253
                type: string
              linkUid:
                description: UID of the DatabaseLink. Immutable.
                maxLength: 64
                type: string
              peer:
                description: The other Database of the replication link. Immutable.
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
              peerAddresses:
                description: Addresses of the peer's replication endpoint, as `host:port`.
                items:
                  maxLength: 260
                  type: string
                maxItems: 9
                type: array
              peerIdentity:
                description: Identity of the peer (the other linked Database). The operator pins the first value and ignores later changes.
                nullable: true
                properties:
                  clusterUid:
                    description: UID of the database cluster.
                    maxLength: 64
                    type: string
                  publicKey:
                    description: Base64-encoded X25519 public key of the Database for this link.
                    maxLength: 44
                    type: string
                required:
                - clusterUid
                - publicKey
                type: object
              side:
                description: Whether the local Database is the source or the target of the link. Immutable.
                enum:
                - Source
                - Target
                type: string
              token:
                description: Final replication position of the other linked Database, after its writes were blocked for a switchover.
                maxLength: 200
                nullable: true
                type: string
              topology:
                description: Replication topology of the link.
                enum:
                - Mirror
                - Peer
                type: string
            required:
            - decision
            - linkName
            - linkUid
            - peer
            - side
            - topology
            type: object
            x-kubernetes-validations:
            - message: spec.linkUid, spec.side and spec.peer are immutable
              rule: self.linkUid == oldSelf.linkUid && self.side == oldSelf.side && self.peer == oldSelf.peer
            - message: spec.decision.epoch must not decrease
              rule: self.decision.epoch >= oldSelf.decision.epoch
            - message: spec.decision.startTime must be before the year 9000
              rule: self.decision.startTime < timestamp('9000-01-01T00:00:00Z')
          status:
            default:
              observedGeneration: -1
            description: Observed state, written by the site's operator.
            nullable: true
            properties:
              addresses:
                default: []
                description: Addresses of the local replication endpoint, as `host:port`.
                items:
                  type: string
                type: array
              available:
                default: false
                description: Whether the Database is available to clients.
                type: boolean
              conditions:
                default: []
                description: '`Applied` is true when a LinkGrant allows the spec, the spec is in effect and all members are ready.'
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
              confirmed:
                default: false
                description: Whether every member has applied the replication role in `role`.
                type: boolean
              consistent:
                default: false
                description: Whether the Database holds a complete, possibly outdated copy of the data. A forced failover requires this.
                type: boolean
              epoch:
                description: The version of the link's configuration (`spec.decision.epoch`) to which `role`, `confirmed`, `token`, `reached`, `replicationState` and `lag` refer.
                format: int64
                minimum: 0.0
                nullable: true
                type: integer
              identity:
                description: Identity of the local Database.
                nullable: true
                properties:
                  clusterUid:
                    description: UID of the database cluster.
                    maxLength: 64
                    type: string
                  publicKey:
                    description: Base64-encoded X25519 public key of the Database for this link.
                    maxLength: 44
                    type: string
                required:
                - clusterUid
                - publicKey
                type: object
              lag:
                description: Lag of incoming replication.
                nullable: true
                properties:
                  amount:
                    description: Lag measured in `unit`, if the engine reports it.
                    format: int64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  seconds:
                    description: Lag in seconds, if the engine reports it.
                    format: int64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  unit:
                    description: Engine-specific unit of `amount`, for example bytes.
                    type: string
                required:
                - unit
                type: object
              lastHeartbeatTime:
                description: Time of the last status update. The operator renews it about once a minute.
                format: date-time
                nullable: true
                type: string
              logArchiveLagging:
                default: false
                description: Whether log archiving is behind. This blocks a switchover, because a writer discards unarchived log segments when it becomes a mirror.
                type: boolean
              mechanism:
                description: Engine and replication mechanism. Both linked Databases must report the same value.
                nullable: true
                type: string
              observedGeneration:
                default: -1
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              reached:
                description: The replication position from `spec.token`, once this Database has received all data up to that position.
                nullable: true
                type: string
              replicationState:
                description: State of incoming replication.
                enum:
                - Connecting
                - CatchingUp
                - Replicating
                - Stalled
                - Diverged
                type: string
              reversible:
                default: false
                description: Whether the LinkGrant allows both sending and receiving, as a switchover requires.
                type: boolean
              role:
                description: The replication role, such as Mirror, assigned to the members.
                enum:
                - Writer
                - Fenced
                - Seeding
                - Mirror
                - Unlinked
                type: string
              token:
                description: Final replication position of this Database while its writes are blocked. Set only when all data members report the same position.
                nullable: true
                type: string
              unreplicatedData:
                description: Describes data that the link does not replicate. This blocks a switchover, which would lose that data.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: LocalDatabaseLink
        type: object
    served: true
    storage: true
    subresources:
      status: {}

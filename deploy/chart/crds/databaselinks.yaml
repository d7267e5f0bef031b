apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databaselinks.backlot.dev
spec:
  group: backlot.dev
  names:
    kind: DatabaseLink
    plural: databaselinks
    shortNames:
    - dblink
    singular: databaselink
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.source.site
      name: Source
      type: string
    - jsonPath: .spec.target.site
      name: Target
      type: string
    - jsonPath: .status.writer
      name: Writer
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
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
        description: Replicates one Database to another, usually at a different site. Create it in the hub cluster. Each Database also needs a LinkGrant.
        properties:
          spec:
            description: The two linked Databases and the direction of replication.
            properties:
              forceFailover:
                description: Forces an immediate failover to `spec.writer`, which loses unreplicated writes. An unreachable previous writer may keep accepting writes (split brain). Mirror only.
                nullable: true
                properties:
                  acceptDataLoss:
                    description: Acknowledges that data can be lost. Must be true.
                    type: boolean
                  confirmationToken:
                    description: The current value of `status.confirmationToken`. A request with any other value is ignored.
                    maxLength: 32
                    minLength: 1
                    type: string
                required:
                - acceptDataLoss
                - confirmationToken
                type: object
              include:
                default: []
                description: Names of the objects to replicate, if the engine supports filtering. A trailing `*` matches a prefix. An empty list replicates everything. Immutable.
                items:
                  maxLength: 249
                  pattern: ^[a-zA-Z0-9._-]+[*]?$
                  type: string
                maxItems: 32
                type: array
              maxLagSeconds:
                default: 5
                description: Maximum replication lag, in seconds, at which a planned switchover may start. Defaults to 5.
                format: int32
                maximum: 3600.0
                minimum: 0.0
                type: integer
              reseed:
                description: Discards all data of the Database that is not the writer and replaces it with a copy of the writer's data. Mirror only.
                nullable: true
                properties:
                  acceptDataLoss:
                    description: Acknowledges that data can be lost. Must be true.
                    type: boolean
                  confirmationToken:
                    description: The current value of `status.confirmationToken`. A request with any other value is ignored.
                    maxLength: 32
                    minLength: 1
                    type: string
                required:
                - acceptDataLoss
                - confirmationToken
                type: object
              source:
                description: The Database that initially holds the data. Immutable.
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
              switchoverTimeoutSeconds:
                default: 60
                description: Number of seconds after which an unfinished switchover is abandoned and the previous writer accepts writes again. Neither Database accepts writes during a switchover. Defaults to 60.
                format: int32
                maximum: 3600.0
                minimum: 5.0
                type: integer
              target:
                description: The Database that receives the data. It must run the same engine as the source, and must be empty unless the topology is Peer. Immutable.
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
              topology:
                default: Mirror
                description: 'Replication topology: Mirror (one writer) or Peer (two writable clusters). An image supports at most one. Defaults to Mirror. Immutable.'
                enum:
                - Mirror
                - Peer
                type: string
              writer:
                default: Source
                description: 'Which Database accepts writes in the Mirror topology: Source or Target. Changing it requests a planned switchover, which loses no data. Defaults to Source.'
                enum:
                - Source
                - Target
                type: string
            required:
            - source
            - target
            type: object
            x-kubernetes-validations:
            - message: spec.target must differ from spec.source
              rule: self.source.site != self.target.site || self.source.__namespace__ != self.target.__namespace__ || self.source.name != self.target.name
            - message: spec.topology, source, target and include are immutable. To switch over, set spec.writer
              rule: self.topology == oldSelf.topology && self.source == oldSelf.source && self.target == oldSelf.target && self.include == oldSelf.include
            - message: spec.writer, forceFailover and reseed require the Mirror topology
              rule: self.topology == 'Mirror' || self.writer == 'Source' && !has(self.forceFailover) && !has(self.reseed)
            - message: 'spec.forceFailover.acceptDataLoss must be true: unreplicated writes are lost'
              rule: '!has(self.forceFailover) || self.forceFailover.acceptDataLoss'
            - message: 'spec.reseed.acceptDataLoss must be true: all data of the mirror is replaced'
              rule: '!has(self.reseed) || self.reseed.acceptDataLoss'
          status:
            default:
              observedGeneration: -1
            description: Observed state of the link.
            nullable: true
            properties:
              abandonedGeneration:
                description: Generation of the spec whose switchover was abandoned.
                format: int64
                nullable: true
                type: integer
              conditions:
                default: []
                description: '`Ready` is true when the requested writer accepts writes and replication works. `SplitBrainRisk` is true when both Databases may accept writes independently.'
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
              confirmationPendingTime:
                description: Time since which a confirmed `spec.forceFailover` or `spec.reseed` has been blocked. The confirmation token expires after one minute in this state.
                format: date-time
                nullable: true
                type: string
              confirmationToken:
                default: ''
                description: Token required by `spec.forceFailover` and `spec.reseed`. It is valid only for this link and the current `status.decision.epoch`.
                type: string
              decision:
                description: The hub's latest choice of the writable Database and of the link's phase.
                nullable: true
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
              expiredTokenCount:
                default: 0
                description: Number of confirmation tokens that have expired because the forced failover or reseed that they confirmed stayed blocked.
                format: int32
                maximum: 2147483647.0
                minimum: 0.0
                type: integer
              identities:
                default: []
                description: Pinned identities of the source and the target, in that order. A different Database with the same name cannot join the link.
                items:
                  description: Immutable identity of a linked Database.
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
                type: array
              lag:
                description: Replication lag. Absent if unknown.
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
              observedGeneration:
                default: -1
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              summary:
                default: ''
                description: One-line summary of the Ready condition.
                type: string
              writer:
                default: ''
                description: 'The linked Database that the hub has designated to accept writes: Source, Target or Both.'
                type: string
            type: object
        required:
        - spec
        title: DatabaseLink
        type: object
    served: true
    storage: true
    subresources:
      status: {}

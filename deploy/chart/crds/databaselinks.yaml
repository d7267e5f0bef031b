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
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Replicates a Database to another, mostly at another site; carried out by the hub.
        properties:
          spec:
            description: Two Databases, and which of them takes writes.
            properties:
              family:
                default: Mirror
                description: What the link makes of them. Each type has one at most. Immutable.
                enum:
                - Mirror
                - Stretch
                - Peer
                type: string
              force:
                description: The value of status.consent lets spec.writer take writes at once. It lacks what has not arrived.
                maxLength: 32
                nullable: true
                type: string
              include:
                default: []
                description: 'What is mirrored, where the type can choose: names, or beginnings with *. All when empty. Immutable.'
                items:
                  maxLength: 249
                  pattern: ^[a-zA-Z0-9._-]+[*]?$
                  type: string
                maxItems: 32
                type: array
              maxLagSeconds:
                default: 5
                description: A switchover waits while the mirror is further behind.
                format: uint32
                maximum: 3600.0
                minimum: 0.0
                type: integer
              reseed:
                description: The value of status.consent replaces the other's data by a copy of the writer's.
                maxLength: 32
                nullable: true
                type: string
              source:
                description: The Database that has the data. Immutable.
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
              target:
                description: One of the same type; empty, but for a Peer. Immutable.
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
              timeoutSeconds:
                default: 60
                description: A switchover is given up when writes have stood still for so long.
                format: uint32
                maximum: 3600.0
                minimum: 5.0
                type: integer
              writer:
                default: Source
                description: Which of a Mirror takes writes. A change is a planned switchover, which loses nothing.
                enum:
                - Source
                - Target
                type: string
            required:
            - source
            - target
            type: object
            x-kubernetes-validations:
            - message: 'spec.target: name another Database than spec.source'
              rule: self.source.site != self.target.site || self.source.__namespace__ != self.target.__namespace__ || self.source.name != self.target.name
            - message: spec.family, source, target and include are immutable. To switch over, set spec.writer
              rule: self.family == oldSelf.family && self.source == oldSelf.source && self.target == oldSelf.target && self.include == oldSelf.include
            - message: 'spec.writer, force and reseed are for a Mirror: in a Stretch or Peer both take writes. If a Stretch has lost its source, delete the LocalDatabaseLink of the target'
              rule: self.family == 'Mirror' || self.writer == 'Source' && !has(self.force) && !has(self.reseed)
          status:
            default:
              observedGeneration: -1
            description: What was decided, and what the sites say.
            nullable: true
            properties:
              abandonedGeneration:
                description: Generation of the spec whose switchover was given up.
                format: int64
                nullable: true
                type: integer
              conditions:
                default: []
                description: 'Ready: spec.writer takes writes, and they arrive at the other. `SplitBrainRisk`: both may take writes.'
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
              consent:
                default: ''
                description: For spec.force or spec.reseed. It holds for this link and epoch only.
                type: string
              confirmationPendingTime:
                description: Since when the spec has it, and it cannot act. After a minute it is void.
                format: date-time
                nullable: true
                type: string
              decision:
                description: The newest decision.
                nullable: true
                properties:
                  epoch:
                    description: Its number; only rises.
                    format: uint64
                    minimum: 0.0
                    type: integer
                  phase:
                    description: What goes on.
                    enum:
                    - Proposed
                    - Seeding
                    - Mirroring
                    - Switching
                    - Forced
                    - Joined
                    - Ended
                    type: string
                  since:
                    description: When it was made.
                    format: date-time
                    maxLength: 40
                    type: string
                  writer:
                    description: Whose data counts.
                    enum:
                    - Source
                    - Target
                    type: string
                required:
                - epoch
                - phase
                - since
                - writer
                type: object
              identities:
                default: []
                description: Who source and target are; no other Databases of those names take their places.
                items:
                  description: Who an end is. It never changes.
                  properties:
                    clusterUid:
                      description: UID of its cluster.
                      maxLength: 64
                      type: string
                    publicKey:
                      description: Its X25519 key for this link, in base64.
                      maxLength: 44
                      type: string
                  required:
                  - clusterUid
                  - publicKey
                  type: object
                type: array
              lag:
                description: How far the mirror is behind; absent while that is not known.
                nullable: true
                properties:
                  amount:
                    description: In `unit`.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  seconds:
                    description: In time.
                    format: uint64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  unit:
                    description: What the type counts, e.g. bytes.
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
                description: In one line.
                type: string
              expiredTokenCount:
                default: 0
                description: How many became void so.
                format: uint32
                minimum: 0.0
                type: integer
              writer:
                default: ''
                description: 'Who is to take writes: Source, Target or Both.'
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

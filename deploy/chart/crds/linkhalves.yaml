apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: linkhalves.backlot.dev
spec:
  group: backlot.dev
  names:
    kind: LinkHalf
    plural: linkhalves
    singular: linkhalf
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.link
      name: Link
      type: string
    - jsonPath: .status.role
      name: Role
      type: string
    - jsonPath: .status.epoch
      name: Epoch
      type: integer
    - jsonPath: .status.flow
      name: Flow
      type: string
    - jsonPath: .status.lag.seconds
      name: Lag
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Applied")].message
      name: Status
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: The part of the Database of the same name in a link, written by the hub. Deleting it ends the link here, and the Database takes writes.
        properties:
          spec:
            description: What the hub says. Nothing of it is secret.
            properties:
              decision:
                description: The newest decision.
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
              family:
                description: Its family.
                enum:
                - Mirror
                - Stretch
                - Peer
                type: string
              include:
                description: What it mirrors.
                items:
                  maxLength: 249
                  pattern: ^[a-zA-Z0-9._-]+[*]?$
                  type: string
                maxItems: 32
                type: array
              link:
                description: Name of the link at the hub.
                maxLength: 253
                type: string
              linkUid:
                description: Its UID.
                maxLength: 64
                type: string
              peer:
                description: Where the other is.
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
              peerAddresses:
                description: Its door, each as host:port.
                items:
                  maxLength: 260
                  type: string
                maxItems: 9
                type: array
              peerIdentity:
                description: Who that is. The first counts for good.
                nullable: true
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
              side:
                description: Which end this is.
                enum:
                - Source
                - Target
                type: string
              token:
                description: The end of the fenced peer's data in this epoch.
                maxLength: 200
                nullable: true
                type: string
            required:
            - decision
            - family
            - link
            - linkUid
            - peer
            - side
            type: object
            x-kubernetes-validations:
            - message: spec.linkUid, spec.side and spec.peer are immutable
              rule: self.linkUid == oldSelf.linkUid && self.side == oldSelf.side && self.peer == oldSelf.peer
            - message: spec.decision.epoch only rises
              rule: self.decision.epoch >= oldSelf.decision.epoch
            - message: spec.decision.since is too far ahead
              rule: self.decision.since < timestamp('9000-01-01T00:00:00Z')
          status:
            default:
              observedGeneration: -1
            description: What the site sees.
            nullable: true
            properties:
              addresses:
                default: []
                description: Its door, each as host:port.
                items:
                  type: string
                type: array
              available:
                default: false
                description: Whether its Database serves clients.
                type: boolean
              conditions:
                default: []
                description: 'Applied: the spec is granted and in force, and all members are ready.'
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
                description: Whether every member has confirmed that.
                type: boolean
              epoch:
                description: The epoch that all which follows is about.
                format: uint64
                minimum: 0.0
                nullable: true
                type: integer
              flow:
                description: Whether data moves.
                enum:
                - Connecting
                - CatchingUp
                - Replicating
                - Stalled
                - Diverged
                nullable: true
                type: string
              identity:
                description: Who this end is.
                nullable: true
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
              lag:
                description: How far it is behind.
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
              logBehind:
                default: false
                description: Whether it holds log that its archive lacks; as a mirror it would drop that.
                type: boolean
              mechanism:
                description: Engine and mechanism, which the peer must have, too.
                nullable: true
                type: string
              observedAt:
                description: When this was seen; renewed every minute.
                format: date-time
                nullable: true
                type: string
              observedGeneration:
                default: -1
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              reached:
                description: The peer's token, once it has all data up to there.
                nullable: true
                type: string
              reversible:
                default: false
                description: Whether its grant lets it send and receive.
                type: boolean
              role:
                description: What a cluster is in its link.
                enum:
                - Writer
                - Fenced
                - Seeding
                - Mirror
                - Guest
                - Unlinked
                nullable: true
                type: string
              token:
                description: The end of its data, by every member's word.
                nullable: true
                type: string
              whole:
                default: false
                description: Whether it has the link's data as of some moment, and so may be forced to write.
                type: boolean
            type: object
        required:
        - spec
        title: LinkHalf
        type: object
    served: true
    storage: true
    subresources:
      status: {}

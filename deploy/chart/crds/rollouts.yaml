apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: rollouts.backlot.dev
spec:
  group: backlot.dev
  names:
    kind: Rollout
    plural: rollouts
    shortNames:
    - dbrollout
    singular: rollout
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.selector.class
      name: Class
      type: string
    - jsonPath: .status.wave
      name: Wave
      type: integer
    - jsonPath: .status.progress
      name: Done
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
        description: A version, an image or settings for many Databases, carried out by the hub. kubectl backlot fleet rollout NAME
        properties:
          spec:
            description: Which Databases get what, and how fast.
            properties:
              canaries:
                default:
                  count: 1
                  pauseAfter: false
                description: Who goes first.
                properties:
                  count:
                    default: 1
                    description: How many.
                    format: uint
                    maximum: 100.0
                    minimum: 0.0
                    type: integer
                  matchLabels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels that they have; any Database may be one when absent.
                    maxProperties: 32
                    type: object
                  pauseAfter:
                    default: false
                    description: The others wait until this is set to false.
                    type: boolean
                type: object
              change:
                description: What is written into their specs. Immutable.
                properties:
                  config:
                    additionalProperties:
                      maxLength: 1024
                      x-kubernetes-int-or-string: true
                    description: Settings; others stay.
                    maxProperties: 64
                    type: object
                    x-kubernetes-validations:
                    - message: names of settings have at most 64 characters
                      rule: self.all(key, key.size() <= 64)
                  image:
                    description: 'An image, or its digest `sha256:…`: Databases get the version under which their site''s class offers it.'
                    maxLength: 512
                    minLength: 1
                    nullable: true
                    type: string
                  version:
                    description: A version of the class.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-validations:
                - message: spec.change is immutable; create another Rollout
                  rule: self == oldSelf
                - message: 'spec.change: name a version, an image or a setting'
                  rule: has(self.version) || has(self.image) || has(self.config) && size(self.config) > 0
                - message: 'spec.change: name a version or an image, not both'
                  rule: '!(has(self.version) && has(self.image))'
              maxConcurrent:
                default:
                  total: 10
                description: How many Databases are changed at once.
                properties:
                  perNamespace:
                    description: Of one team, that is one namespace in all sites.
                    format: uint
                    maximum: 100.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  perSite:
                    description: Of one site.
                    format: uint
                    maximum: 100.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  perZone:
                    description: With a member in one zone of a site.
                    format: uint
                    maximum: 100.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  total:
                    default: 10
                    description: 'In all: the size of a wave.'
                    format: uint
                    maximum: 100.0
                    minimum: 1.0
                    type: integer
                type: object
              paused:
                default: false
                description: No further spec is edited; Databases go on with what they were given.
                type: boolean
              retry:
                default: 0
                description: Change this number to retry failed or refused Databases.
                format: uint64
                minimum: 0.0
                type: integer
              rollback:
                default: false
                description: Databases that were changed get back what they had, without canaries, soak or window. Cannot be unset.
                type: boolean
                x-kubernetes-validations:
                - message: spec.rollback cannot be unset; create another Rollout
                  rule: self || !oldSelf
              selector:
                description: The Databases. Those of a site are chosen once, when it first answers. Immutable.
                properties:
                  below:
                    description: They run an engine version before this one, e.g. "4.1.2".
                    maxLength: 32
                    nullable: true
                    pattern: ^[0-9]{1,9}(\.[0-9]{1,9})*$
                    type: string
                  class:
                    description: 'Their class: versions and settings mean something within one only.'
                    maxLength: 63
                    minLength: 1
                    type: string
                  matchLabels:
                    additionalProperties:
                      maxLength: 63
                      type: string
                    description: Labels that they have.
                    maxProperties: 32
                    type: object
                  namespaces:
                    description: Their namespaces; all when absent.
                    items:
                      maxLength: 63
                      minLength: 1
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                  sites:
                    description: Their sites; all when absent.
                    items:
                      maxLength: 63
                      minLength: 1
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                required:
                - class
                type: object
                x-kubernetes-validations:
                - message: spec.selector is immutable; use spec.skip, or create another Rollout
                  rule: self == oldSelf
              skip:
                description: 'What is left as it is, and holds nothing up: SITE, SITE/NAMESPACE or SITE/NAMESPACE/NAME.'
                items:
                  maxLength: 200
                  pattern: ^[-.a-z0-9]+(/[-a-z0-9]+){0,2}$
                  type: string
                maxItems: 256
                type: array
              soak:
                default: 5m
                description: How long all that were changed must stay well before the next wave, and after the last.
                maxLength: 32
                minLength: 1
                type: string
              timeout:
                default: 1h
                description: How long one Database may take. Its waits for an approval or its window do not count.
                maxLength: 32
                minLength: 1
                type: string
              window:
                description: When waves may begin; always when absent. Each Database's own window holds, too.
                nullable: true
                properties:
                  duration:
                    description: How long it stays open, e.g. "4h".
                    maxLength: 32
                    minLength: 1
                    type: string
                  schedule:
                    description: 'When it opens, as for cron, in UTC: "0 2 * * SUN".'
                    maxLength: 128
                    minLength: 1
                    type: string
                required:
                - duration
                - schedule
                type: object
            required:
            - change
            - selector
            type: object
          status:
            default:
              observedGeneration: -1
            description: How far it is. A Database's turn is written here before its spec is edited.
            nullable: true
            properties:
              conditions:
                default: []
                description: Complete; Halted while it needs a person.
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
              observedGeneration:
                default: -1
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              observedRetry:
                default: 0
                description: The `spec.retry` that was acted on.
                format: uint64
                minimum: 0.0
                type: integer
              progress:
                default: ''
                description: Done of all that are to be changed, e.g. `12/370`.
                type: string
              rollingBack:
                default: false
                description: Whether `targets` tell of the rollback.
                type: boolean
              sites:
                default: []
                description: Sites whose Databases were chosen.
                items:
                  type: string
                type: array
              soakingSince:
                description: Since when nothing is at work and all that were changed are well.
                format: date-time
                nullable: true
                type: string
              summary:
                default: ''
                description: One line for people.
                type: string
              targets:
                default: []
                description: The Databases.
                items:
                  description: One Database of a Rollout.
                  properties:
                    before:
                      description: What it had before its turn.
                      nullable: true
                      properties:
                        config:
                          description: Those of the settings that it had.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        protected:
                          description: Whether its backups were in order.
                          type: boolean
                        version:
                          description: The version of its class, if that is changed.
                          nullable: true
                          type: string
                      type: object
                    generation:
                      description: Generation of its spec when the edit was planned or refused.
                      format: int64
                      nullable: true
                      type: integer
                    hold:
                      description: What holds a Database up.
                      enum:
                      - Waiting
                      - SiteUnreachable
                      - Unwell
                      nullable: true
                      type: string
                    message:
                      description: Why it is held up or has ended, for people.
                      nullable: true
                      type: string
                    missedWave:
                      description: The last wave that it missed because its site did not answer a dry run. Others are asked first.
                      format: uint32
                      minimum: 0.0
                      nullable: true
                      type: integer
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
                    phase:
                      description: How far it is.
                      enum:
                      - Failed
                      - Refused
                      - Updating
                      - Pending
                      - Done
                      - Unchanged
                      type: string
                    relapses:
                      description: How often it has fallen ill since it was done.
                      format: uint8
                      maximum: 255.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    retried:
                      description: 'Whether it has failed with the edit, and is given another chance: no wave begins before it is done.'
                      type: boolean
                    since:
                      description: Since when it is at work; when it is done, since when it is not well.
                      format: date-time
                      nullable: true
                      type: string
                    site:
                      description: Its site.
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    uid:
                      description: 'Its UID: another Database of the same name is left alone.'
                      type: string
                    version:
                      description: The version of the class that it gets.
                      nullable: true
                      type: string
                    wave:
                      description: Its wave.
                      format: uint32
                      minimum: 0.0
                      nullable: true
                      type: integer
                  required:
                  - name
                  - namespace
                  - phase
                  - site
                  - uid
                  type: object
                type: array
              wave:
                default: 0
                description: Number of the last wave that has begun.
                format: uint32
                minimum: 0.0
                type: integer
            type: object
        required:
        - spec
        title: Rollout
        type: object
    served: true
    storage: true
    subresources:
      status: {}

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databaserollouts.backlot.dev
spec:
  group: backlot.dev
  names:
    kind: DatabaseRollout
    plural: databaserollouts
    shortNames:
    - dbrollout
    singular: databaserollout
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.selector.className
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
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: Applies a version, an image or settings to many Databases in waves. Create it in the hub cluster and follow it with kubectl backlot fleet rollout NAME.
        properties:
          spec:
            description: The Databases to update, the change and the pace of the rollout.
            properties:
              canaries:
                default:
                  count: 1
                  pauseAfter: false
                description: The Databases to update first. Defaults to one canary.
                properties:
                  count:
                    default: 1
                    description: Number of canaries. Defaults to 1.
                    format: int64
                    maximum: 100.0
                    minimum: 0.0
                    type: integer
                  labelSelector:
                    description: Restricts the canaries to Databases with matching labels. By default any selected Database can be a canary.
                    nullable: true
                    properties:
                      matchExpressions:
                        description: Label requirements, all of which a Database must meet.
                        items:
                          properties:
                            key:
                              description: Label key.
                              maxLength: 317
                              minLength: 1
                              type: string
                            operator:
                              description: Relationship of the label to the values.
                              enum:
                              - In
                              - NotIn
                              - Exists
                              - DoesNotExist
                              type: string
                            values:
                              description: Label values. Required for In and NotIn, and empty otherwise.
                              items:
                                maxLength: 63
                                type: string
                              maxItems: 64
                              type: array
                          required:
                          - key
                          - operator
                          type: object
                          x-kubernetes-validations:
                          - message: values must be set for In and NotIn, and empty for Exists and DoesNotExist
                            rule: (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) > 0)
                        maxItems: 16
                        type: array
                      matchLabels:
                        additionalProperties:
                          maxLength: 63
                          type: string
                        description: Labels that a Database must have.
                        maxProperties: 32
                        nullable: true
                        type: object
                    type: object
                    x-kubernetes-map-type: atomic
                  pauseAfter:
                    default: false
                    description: Pauses the rollout after the canaries until this is set to false. Defaults to false.
                    type: boolean
                type: object
              change:
                description: The change to apply to each Database's spec. Immutable.
                properties:
                  config:
                    additionalProperties:
                      maxLength: 1024
                      x-kubernetes-int-or-string: true
                    description: Settings to merge into `spec.config`. Other settings are unchanged.
                    maxProperties: 128
                    type: object
                    x-kubernetes-validations:
                    - message: setting names must have at most 200 characters
                      rule: self.all(key, key.size() <= 200)
                  image:
                    description: An image reference or a `sha256:` digest. Each Database is set to the version under which its site's DatabaseClass offers this image.
                    maxLength: 512
                    minLength: 1
                    type: string
                  version:
                    description: A version offered by the DatabaseClass. Mutually exclusive with `image`.
                    maxLength: 63
                    minLength: 1
                    type: string
                type: object
                x-kubernetes-validations:
                - message: spec.change is immutable; create another DatabaseRollout
                  rule: self == oldSelf
                - message: spec.change must set version, image or config
                  rule: has(self.version) || has(self.image) || has(self.config) && size(self.config) > 0
                - message: spec.change.version and spec.change.image are mutually exclusive
                  rule: '!(has(self.version) && has(self.image))'
              maintenanceWindow:
                description: Restricts when waves may start. By default they start at any time. Each Database's own maintenance window also applies.
                nullable: true
                properties:
                  duration:
                    description: Length of the window, for example "4h". From 1m to 366d.
                    maxLength: 32
                    minLength: 2
                    pattern: ^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$
                    type: string
                  schedule:
                    description: Start of the window as a cron expression, for example "0 2 * * SUN". It is evaluated in `timeZone`.
                    maxLength: 128
                    pattern: ^(@(yearly|annually|monthly|weekly|daily|midnight|hourly)|[0-9*,/-]+ +[0-9*,/-]+( +[0-9A-Za-z*?,/#+-]+){3})$
                    type: string
                  timeZone:
                    description: IANA time zone of `schedule`, such as `Europe/Berlin`. Defaults to UTC.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - duration
                - schedule
                type: object
              maxConcurrent:
                default:
                  total: 10
                description: Limits on the number of Databases that are updated concurrently.
                properties:
                  perNamespace:
                    description: Maximum number of concurrent updates per namespace name, counted across all sites.
                    format: int64
                    maximum: 100.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  perSite:
                    description: Maximum number of concurrent updates per site.
                    format: int64
                    maximum: 100.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  perZone:
                    description: Maximum number of concurrently updated Databases with a member in the same zone of a site.
                    format: int64
                    maximum: 100.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  total:
                    default: 10
                    description: Maximum number of concurrent updates, and therefore the size of a wave. Defaults to 10.
                    format: int64
                    maximum: 100.0
                    minimum: 1.0
                    type: integer
                type: object
              paused:
                default: false
                description: Stops further changes to Database specs. Updates that have already started continue. Defaults to false.
                type: boolean
              retryRequestId:
                description: Set this to a new value to retry the Databases in the Failed or Refused phase. Removing it has no effect.
                maxLength: 63
                minLength: 1
                nullable: true
                type: string
              rollback:
                default: false
                description: Restores the previous values of the updated Databases, ignoring `canaries`, `soak` and `maintenanceWindow`. Cannot be unset.
                type: boolean
                x-kubernetes-validations:
                - message: spec.rollback cannot be unset; create another DatabaseRollout
                  rule: self || !oldSelf
              selector:
                description: Selects the Databases to update. It is evaluated once per site, when the site is first reachable. Immutable.
                properties:
                  className:
                    description: Name of the DatabaseClass. Required, because versions and settings are specific to a class.
                    maxLength: 63
                    minLength: 1
                    type: string
                  labelSelector:
                    description: Selects Databases by label. Defaults to all Databases.
                    properties:
                      matchExpressions:
                        description: Label requirements, all of which a Database must meet.
                        items:
                          properties:
                            key:
                              description: Label key.
                              maxLength: 317
                              minLength: 1
                              type: string
                            operator:
                              description: Relationship of the label to the values.
                              enum:
                              - In
                              - NotIn
                              - Exists
                              - DoesNotExist
                              type: string
                            values:
                              description: Label values. Required for In and NotIn, and empty otherwise.
                              items:
                                maxLength: 63
                                type: string
                              maxItems: 64
                              type: array
                          required:
                          - key
                          - operator
                          type: object
                          x-kubernetes-validations:
                          - message: values must be set for In and NotIn, and empty for Exists and DoesNotExist
                            rule: (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) > 0)
                        maxItems: 16
                        type: array
                      matchLabels:
                        additionalProperties:
                          maxLength: 63
                          type: string
                        description: Labels that a Database must have.
                        maxProperties: 32
                        type: object
                    type: object
                    x-kubernetes-map-type: atomic
                  namespaces:
                    description: Namespaces to include. Defaults to all namespaces.
                    items:
                      maxLength: 63
                      minLength: 1
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                  sites:
                    description: Sites to include. Defaults to all sites.
                    items:
                      maxLength: 63
                      minLength: 1
                      type: string
                    maxItems: 64
                    minItems: 1
                    type: array
                  versionBelow:
                    description: Selects only Databases whose engine version is lower than this one, for example "4.1.2".
                    maxLength: 32
                    pattern: ^[0-9]{1,9}(\.[0-9]{1,9})*$
                    type: string
                required:
                - className
                type: object
                x-kubernetes-validations:
                - message: spec.selector is immutable; use spec.skip, or create another DatabaseRollout
                  rule: self == oldSelf
              skip:
                description: Databases to exclude, as SITE, SITE/NAMESPACE or SITE/NAMESPACE/NAME. They are not changed further and do not block the rollout.
                items:
                  maxLength: 200
                  pattern: ^[-.a-z0-9]+(/[-a-z0-9]+){0,2}$
                  type: string
                maxItems: 256
                type: array
              soak:
                default: 5m
                description: How long all updated Databases must stay healthy after each wave, including the last. From 0s to 30d. Defaults to 5m.
                maxLength: 32
                minLength: 2
                pattern: ^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$
                type: string
              timeout:
                default: 1h
                description: How long the update of one Database may take before the rollout halts. Time spent waiting for an approval or a maintenance window is excluded. From 10s to 30d. Defaults to 1h.
                maxLength: 32
                minLength: 2
                pattern: ^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$
                type: string
            required:
            - change
            - selector
            type: object
          status:
            default:
              observedGeneration: -1
            description: Progress of the rollout. The hub records each update here before it changes the Database.
            nullable: true
            properties:
              conditions:
                default: []
                description: '`Complete` is true when the rollout has finished. `Halted` is true while it needs manual intervention.'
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
              observedRetryRequestId:
                description: The last `spec.retryRequestId` that was processed.
                nullable: true
                type: string
              pendingSites:
                description: Selected sites that have not been reachable yet, so their Databases are unknown.
                items:
                  type: string
                type: array
              progress:
                default: ''
                description: Number of updated Databases out of those that need the change, for example `12/370`.
                type: string
              rollingBack:
                default: false
                description: Whether `targets` describes the progress of a rollback.
                type: boolean
              sites:
                default: []
                description: Sites whose matching Databases have already been added to the rollout.
                items:
                  type: string
                type: array
              soakStartTime:
                description: Time since which no update has been running and all updated Databases have been healthy.
                format: date-time
                nullable: true
                type: string
              summary:
                default: ''
                description: Human-readable, one-line summary.
                type: string
              targets:
                default: []
                description: Progress of each selected Database.
                items:
                  description: Progress of one Database in a rollout.
                  properties:
                    before:
                      description: State before the update, used for rollback.
                      nullable: true
                      properties:
                        config:
                          description: Previous values of the changed settings. Settings that were unset are omitted.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                        protected:
                          description: Whether the Database's backups were healthy.
                          type: boolean
                        version:
                          description: Previous DatabaseClass version, if the rollout changes the version.
                          nullable: true
                          type: string
                      type: object
                    generation:
                      description: Generation of the Database when the change was planned or rejected.
                      format: int64
                      nullable: true
                      type: integer
                    hold:
                      description: Why the update is blocked, if it is.
                      enum:
                      - Waiting
                      - SiteUnreachable
                      - Unhealthy
                      type: string
                    lastTransitionTime:
                      description: In the Updating phase, the time from which the timeout is measured. In the Done phase, the time at which the Database became unhealthy.
                      format: date-time
                      nullable: true
                      type: string
                    message:
                      description: Human-readable explanation of `phase` or `hold`.
                      nullable: true
                      type: string
                    missedWave:
                      description: The last wave (batch of updates) that the Database missed because its site did not respond to a dry run. Other Databases are tried first.
                      format: int32
                      maximum: 2147483647.0
                      minimum: 0.0
                      nullable: true
                      type: integer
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
                    phase:
                      description: Phase of the update.
                      enum:
                      - Failed
                      - Refused
                      - Updating
                      - Pending
                      - Done
                      - Unchanged
                      type: string
                    retried:
                      description: Whether the rollout is retrying this Database, which failed after the change was applied. No further Databases are updated until the retry finishes.
                      type: boolean
                    site:
                      description: Name of the site (a Kubernetes cluster registered with the hub), as listed by `kubectl get fleetsites`.
                      maxLength: 63
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    uid:
                      description: UID of the Database. A different Database with the same name is not updated.
                      type: string
                    unhealthyCount:
                      description: Number of times that the Database became unhealthy after its update.
                      format: int32
                      maximum: 255.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                    version:
                      description: The DatabaseClass version to which the Database is updated.
                      nullable: true
                      type: string
                    wave:
                      description: The wave (batch of updates) that includes the Database.
                      format: int32
                      maximum: 2147483647.0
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
                description: Number of the most recently started wave (batch of updates).
                format: int32
                maximum: 2147483647.0
                minimum: 0.0
                type: integer
            type: object
        required:
        - spec
        title: DatabaseRollout
        type: object
    selectableFields:
    - jsonPath: .spec.selector.className
    served: true
    storage: true
    subresources:
      status: {}

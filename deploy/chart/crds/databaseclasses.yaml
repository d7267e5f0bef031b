apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databaseclasses.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: DatabaseClass
    plural: databaseclasses
    shortNames:
    - dbc
    singular: databaseclass
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.engine
      name: Engine
      type: string
    - jsonPath: .status.versionsSummary
      name: Versions
      type: string
    - jsonPath: .status.tier
      name: Tier
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Status
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: DatabaseClass defines a database type as a list of images that follow the Database Image Standard. A Database selects its class with spec.className.
        properties:
          spec:
            description: The versions of a database type and their images.
            properties:
              defaultVersion:
                description: Version for new Databases that do not set `spec.version`. Must be listed in `versions`. Defaults to the last version that is not deprecated, or the last version if all are. Changing it does not upgrade existing Databases; those on an earlier version report `UpToDate=False`.
                maxLength: 63
                minLength: 1
                nullable: true
                type: string
              imagePullSecrets:
                description: Secrets for pulling the images. They must exist in the operator's namespace, where images are inspected, and in the namespace of each Database of this class.
                items:
                  description: Reference to an image pull Secret.
                  properties:
                    name:
                      description: Name of the Secret.
                      maxLength: 253
                      minLength: 1
                      type: string
                  required:
                  - name
                  type: object
                type: array
              presets:
                description: Sizes that the console and `kubectl backlot create` offer for new Databases. The first is the default. Their values are copied, so editing a preset changes no existing Database.
                items:
                  description: A named size for new Databases.
                  properties:
                    description:
                      description: What the preset is suitable for.
                      maxLength: 200
                      nullable: true
                      type: string
                    members:
                      description: Value of the Database's `spec.members`. Defaults to the default of the image.
                      format: int32
                      maximum: 999.0
                      minimum: 1.0
                      nullable: true
                      type: integer
                    name:
                      description: Name of the preset, for example "small".
                      maxLength: 63
                      minLength: 1
                      type: string
                    resources:
                      default: {}
                      description: Value of the Database's `spec.resources`.
                      properties:
                        limits:
                          description: Maximum resources of each member. CPU is unlimited by default. Memory defaults to `requests.memory`, or else to the minimum that the image requires.
                          nullable: true
                          properties:
                            cpu:
                              anyOf:
                              - {}
                              - {}
                              description: CPU in cores, for example "500m" or "2".
                              maxLength: 64
                              nullable: true
                              pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                              x-kubernetes-int-or-string: true
                            memory:
                              anyOf:
                              - {}
                              - {}
                              description: Memory in bytes, for example "2Gi".
                              maxLength: 64
                              nullable: true
                              pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                              x-kubernetes-int-or-string: true
                          type: object
                        requests:
                          description: Resources reserved for each member. Each request defaults to its limit. If neither CPU value is set, the installation's default CPU request applies. If both memory values are set, they must be equal.
                          nullable: true
                          properties:
                            cpu:
                              anyOf:
                              - {}
                              - {}
                              description: CPU in cores, for example "500m" or "2".
                              maxLength: 64
                              nullable: true
                              pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                              x-kubernetes-int-or-string: true
                            memory:
                              anyOf:
                              - {}
                              - {}
                              description: Memory in bytes, for example "2Gi".
                              maxLength: 64
                              nullable: true
                              pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                              x-kubernetes-int-or-string: true
                          type: object
                      type: object
                    storageSize:
                      anyOf:
                      - {}
                      - {}
                      description: Value of the Database's `spec.storage.size`.
                      maxLength: 64
                      nullable: true
                      pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                      x-kubernetes-int-or-string: true
                  required:
                  - name
                  type: object
                maxItems: 16
                nullable: true
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              settings:
                description: Adjusts which engine settings Databases of this class may have in `spec.config`. By default, the image's own rules apply.
                nullable: true
                properties:
                  allow:
                    description: Restricted settings that users may set. Such settings can give a Database's author control of its pods, or weaken durability. Settings that the image reserves cannot be allowed.
                    items:
                      type: string
                    maxItems: 256
                    type: array
                  deny:
                    description: Settings that users may not set. Takes precedence over `allow`. A Database that already has such a setting keeps running with it, but accepts no edit until the setting is removed.
                    items:
                      type: string
                    maxItems: 256
                    type: array
                type: object
              versions:
                description: Available versions, ordered from oldest to newest.
                items:
                  description: A version of a database type.
                  properties:
                    deprecated:
                      description: Marks the version as deprecated. Databases that use it keep running and report `UpToDate=False`. Defaults to false.
                      type: boolean
                    image:
                      description: Container image reference. A tag is resolved once and pinned by digest. Changing the reference updates all Databases on this version.
                      maxLength: 512
                      minLength: 1
                      type: string
                    tier:
                      description: 'How thoroughly the image has been tested: Stable, Preview or Untested. It is informational, and unset by default.'
                      enum:
                      - Stable
                      - Preview
                      - Untested
                      type: string
                    version:
                      description: Name that a Database uses in `spec.version`, for example "18" or "18.6".
                      maxLength: 63
                      minLength: 1
                      type: string
                  required:
                  - image
                  - version
                  type: object
                maxItems: 32
                minItems: 1
                type: array
                x-kubernetes-list-map-keys:
                - version
                x-kubernetes-list-type: map
            required:
            - versions
            type: object
            x-kubernetes-validations:
            - message: spec.defaultVersion must be listed in spec.versions
              rule: '!has(self.defaultVersion) || self.versions.exists(v, v.version == self.defaultVersion)'
          status:
            default:
              observedGeneration: -1
            description: Observed state of a DatabaseClass.
            nullable: true
            properties:
              conditions:
                default: []
                description: '`Ready` is true when every version has been inspected and at least one is usable.'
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
              engine:
                description: Name of the engine, from the image manifests.
                nullable: true
                type: string
              observedGeneration:
                default: -1
                description: The `metadata.generation` that this status was computed from.
                format: int64
                nullable: true
                type: integer
              tier:
                description: Support tier of the default version.
                enum:
                - Stable
                - Preview
                - Untested
                type: string
              versions:
                description: Inspection result for each version.
                items:
                  description: Result of inspecting an image. The manifest is stored in the DatabaseImage of `pinnedImage`.
                  properties:
                    engine:
                      description: Name of the engine in the image.
                      nullable: true
                      type: string
                    engineVersion:
                      description: Version of the engine in the image.
                      nullable: true
                      type: string
                    error:
                      description: Reason why the image cannot be used. Unset for a usable image.
                      nullable: true
                      type: string
                    image:
                      description: Image reference from `spec.versions` that was inspected.
                      type: string
                    pinnedImage:
                      description: Image reference, pinned by digest, that members run.
                      nullable: true
                      type: string
                    requiredStandard:
                      description: Version of the image standard that the image requires. Set only if the operator does not support that version.
                      nullable: true
                      type: string
                    version:
                      description: Name of the version in `spec.versions`.
                      type: string
                  required:
                  - image
                  - version
                  type: object
                type: array
              versionsSummary:
                description: Human-readable list of the usable versions.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: DatabaseClass
        type: object
    served: true
    storage: true
    subresources:
      status: {}

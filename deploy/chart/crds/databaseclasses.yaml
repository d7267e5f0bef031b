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
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Status
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'A database type: a list of images that follow the Database Image Standard. Databases name it in spec.className.'
        properties:
          spec:
            description: 'A database type: images that follow the Database Image Standard.'
            properties:
              imagePullSecrets:
                description: |-
                  Names of image pull Secrets: in the operator's namespace for the inspection, in a Database's
                  namespace for its pods.
                items:
                  type: string
                type: array
              versions:
                description: Images of this type, newest last. A Database without spec.version takes the default.
                items:
                  description: One image of a type.
                  properties:
                    default:
                      description: |-
                        Whether new Databases take it; those on an earlier one are not UpToDate. Without any, the last that is not
                        deprecated is the default.
                      type: boolean
                    deprecated:
                      description: Whether Databases should leave it. They go on running.
                      type: boolean
                    image:
                      description: The image. A tag is resolved once and pinned by digest.
                      maxLength: 512
                      minLength: 1
                      type: string
                    version:
                      description: The version as Databases name it, e.g. "15" or "15.18".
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
          status:
            default:
              observedGeneration: -1
            description: What the operator knows about the images of a class.
            nullable: true
            properties:
              conditions:
                default: []
                description: 'Ready: at least one version is usable, and every version was inspected.'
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
                description: The engine that the images name.
                nullable: true
                type: string
              observedGeneration:
                default: -1
                description: Generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              versions:
                description: What inspection found, by version.
                items:
                  description: What inspection found in one image; its manifest is in the DatabaseImage of `pinnedImage`.
                  properties:
                    engine:
                      description: The engine's name in that image.
                      nullable: true
                      type: string
                    engineVersion:
                      description: The engine's version in that image.
                      nullable: true
                      type: string
                    error:
                      description: Why the image cannot be used.
                      nullable: true
                      type: string
                    image:
                      description: The image reference that was inspected, as in spec.
                      type: string
                    pinnedImage:
                      description: 'The reference that members run: name and digest.'
                      nullable: true
                      type: string
                    version:
                      description: The version, as in spec.
                      type: string
                  required:
                  - image
                  - version
                  type: object
                type: array
              versionsSummary:
                description: Usable versions, for people.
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

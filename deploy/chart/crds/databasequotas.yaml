apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databasequotas.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: DatabaseQuota
    plural: databasequotas
    shortNames:
    - dbquota
    singular: databasequota
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.used.members
      name: Used-Members
      type: integer
    - jsonPath: .spec.members
      name: Members
      type: integer
    - jsonPath: .status.used.memory
      name: Used-Memory
      type: string
    - jsonPath: .spec.memory
      name: Memory
      type: string
    - jsonPath: .status.used.storage
      name: Used-Storage
      type: string
    - jsonPath: .spec.storage
      name: Storage
      type: string
    - jsonPath: .spec.classNames
      name: Classes
      type: string
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: DatabaseQuota limits the total resources of the Databases in a namespace. The operator refuses a spec that would exceed it. Lowering a quota does not affect running members.
        properties:
          spec:
            description: Limits for a namespace. An unset field means no limit. If a namespace has several quotas, all of them apply.
            properties:
              classNames:
                description: Classes that new Databases may use. By default, all classes are allowed. An empty list allows none.
                items:
                  maxLength: 63
                  minLength: 1
                  type: string
                maxItems: 64
                nullable: true
                type: array
              members:
                description: Maximum total number of members, across all components.
                format: int64
                minimum: 0.0
                nullable: true
                type: integer
              memory:
                anyOf:
                - {}
                - {}
                description: Maximum total memory of all members, for example "64Gi".
                maxLength: 64
                nullable: true
                pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                x-kubernetes-int-or-string: true
              storage:
                anyOf:
                - {}
                - {}
                description: Maximum total size of all volumes, for example "1Ti". A volume with `autoGrow` counts at its `maxSize`.
                maxLength: 64
                nullable: true
                pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                x-kubernetes-int-or-string: true
            type: object
          status:
            description: 'Observed usage. It is informational: the limits are enforced independently of this status.'
            nullable: true
            properties:
              observedGeneration:
                description: The `metadata.generation` that this status was computed from.
                format: int64
                nullable: true
                type: integer
              used:
                description: Sum of `status.footprint` of all Databases in the namespace, including stopped ones. It can exceed a limit that was set or lowered later.
                nullable: true
                properties:
                  members:
                    description: Number of members.
                    format: int64
                    minimum: 0.0
                    type: integer
                  memory:
                    description: Reserved memory as a quantity, for example "12Gi".
                    type: string
                  storage:
                    description: Reserved storage as a quantity, for example "300Gi".
                    type: string
                required:
                - members
                - memory
                - storage
                type: object
            type: object
        required:
        - spec
        title: DatabaseQuota
        type: object
    served: true
    storage: true
    subresources:
      status: {}

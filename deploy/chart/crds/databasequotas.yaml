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
    - jsonPath: .spec.members
      name: Members
      type: integer
    - jsonPath: .spec.memory
      name: Memory
      type: string
    - jsonPath: .spec.storage
      name: Storage
      type: string
    - jsonPath: .spec.classes
      name: Classes
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: What the Databases of a namespace may take together. A spec that asks for more is refused; nothing that runs is touched.
        properties:
          spec:
            description: Limits; what is absent is not limited. Where a namespace has several quotas, all hold.
            properties:
              classes:
                description: The only classes that new Databases may have.
                items:
                  maxLength: 63
                  minLength: 1
                  type: string
                maxItems: 64
                nullable: true
                type: array
              members:
                description: Members, of all components.
                format: uint64
                minimum: 0.0
                nullable: true
                type: integer
              memory:
                anyOf:
                - {}
                - {}
                description: Memory of all members, e.g. "64Gi".
                maxLength: 64
                nullable: true
                pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                x-kubernetes-int-or-string: true
              storage:
                anyOf:
                - {}
                - {}
                description: Size of all volumes, e.g. "1Ti". Those that grow by themselves count with their `max`.
                maxLength: 64
                nullable: true
                pattern: ^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$
                x-kubernetes-int-or-string: true
            type: object
        required:
        - spec
        title: DatabaseQuota
        type: object
    served: true
    storage: true

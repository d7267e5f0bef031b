apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databaseobjects.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: DatabaseObject
    plural: databaseobjects
    shortNames:
    - dbobject
    singular: databaseobject
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.databaseName
      name: Database
      type: string
    - jsonPath: .spec.type
      name: Type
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
        description: DatabaseObject is an object inside a Database, such as a topic. The operator applies it when its spec changes. Manual changes in the engine are reported as drift and are not reverted.
        properties:
          spec:
            description: Desired state of an object in the engine.
            properties:
              config:
                additionalProperties:
                  maxLength: 1024
                  x-kubernetes-int-or-string: true
                description: Settings of the object. Some changes, such as a shorter retention, delete data. Settings that are not listed keep their current values.
                maxProperties: 128
                nullable: true
                type: object
                x-kubernetes-validations:
                - message: setting names must have at most 200 characters
                  rule: self.all(key, key.size() <= 200)
              databaseName:
                description: Name of the Database in the same namespace. Immutable.
                maxLength: 32
                minLength: 1
                type: string
              deletionPolicy:
                default: Retain
                description: With `Delete`, deleting this resource drops the object and its data. With `Retain`, the object stays in the engine. Defaults to `Retain`.
                enum:
                - Retain
                - Delete
                type: string
              name:
                description: Name of the object in the engine. Defaults to `metadata.name`. Immutable.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              requestId:
                description: Set a new value to apply the spec again. This overwrites manual changes to the settings in `config`.
                maxLength: 63
                minLength: 1
                nullable: true
                type: string
              type:
                description: Type of the object, for example `topic`. `kubectl backlot explain CLASS` lists the supported types. Immutable.
                maxLength: 32
                minLength: 1
                type: string
            required:
            - databaseName
            - type
            type: object
            x-kubernetes-validations:
            - message: spec.databaseName, spec.type and spec.name are immutable. Create another DatabaseObject
              rule: 'self.databaseName == oldSelf.databaseName && self.type == oldSelf.type && (has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name))'
          status:
            default:
              observedGeneration: -1
            description: Observed state of a DatabaseObject.
            nullable: true
            properties:
              applied:
                description: Identifies the version of the spec that was last applied to the engine. For internal use by the operator.
                nullable: true
                properties:
                  clusterUid:
                    description: The Database's `status.clusterUid` when the spec was applied.
                    type: string
                  digest:
                    description: Hash of `spec.config` and `spec.requestId`.
                    type: string
                  id:
                    description: The engine's identifier of the object. An object with a different identifier is never dropped.
                    type: string
                required:
                - clusterUid
                - digest
                - id
                type: object
              conditions:
                default: []
                description: '`Ready` is true if the object in the engine matched the spec at the last check.'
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
                description: The `metadata.generation` that this status was computed from.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: DatabaseObject
        type: object
    selectableFields:
    - jsonPath: .spec.databaseName
    served: true
    storage: true
    subresources:
      status: {}

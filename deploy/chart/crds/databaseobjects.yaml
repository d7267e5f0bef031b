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
    - jsonPath: .spec.database
      name: Database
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
        description: Something within a Database, such as a topic. It is applied when its spec changes; what is changed by hand is shown.
        properties:
          spec:
            description: An object in the type's own terms.
            properties:
              config:
                additionalProperties:
                  maxLength: 1024
                  x-kubernetes-int-or-string: true
                description: Its settings. Those that are not named stay as they are.
                maxProperties: 64
                type: object
                x-kubernetes-validations:
                - message: names of settings have at most 64 characters
                  rule: self.all(key, key.size() <= 64)
              database:
                description: Name of the Database, in the same namespace. Immutable.
                maxLength: 32
                minLength: 1
                type: string
              deletionPolicy:
                default: Retain
                description: Retain leaves the object in the engine when this resource is deleted; Delete drops it, with its data.
                enum:
                - Retain
                - Delete
                type: string
              kind:
                description: 'What it is: kubectl backlot explain TYPE. Immutable.'
                maxLength: 32
                minLength: 1
                type: string
              name:
                description: Name in the engine; when absent the resource's own. Immutable.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              requestId:
                description: A new value applies the spec again, over what was changed by hand.
                maxLength: 63
                minLength: 1
                nullable: true
                type: string
            required:
            - database
            - kind
            type: object
            x-kubernetes-validations:
            - message: spec.database, spec.kind and spec.name are immutable. Create another DatabaseObject
              rule: 'self.database == oldSelf.database && self.kind == oldSelf.kind && (has(self.name) ? has(oldSelf.name) && self.name == oldSelf.name : !has(oldSelf.name))'
          status:
            default:
              observedGeneration: -1
            description: What the engine has said.
            nullable: true
            properties:
              applied:
                description: What was applied last.
                nullable: true
                properties:
                  clusterUid:
                    description: In which cluster.
                    type: string
                  digest:
                    description: Hash of `config` and `requestId`.
                    type: string
                  id:
                    description: To which object, by the engine's id; no other is dropped.
                    type: string
                required:
                - clusterUid
                - digest
                - id
                type: object
              conditions:
                default: []
                description: 'Ready: the engine had it as declared when it was asked last.'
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
            type: object
        required:
        - spec
        title: DatabaseObject
        type: object
    served: true
    storage: true
    subresources:
      status: {}

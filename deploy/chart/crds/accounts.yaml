apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: accounts.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: Account
    plural: accounts
    shortNames:
    - dbaccount
    singular: account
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
        description: A user in a Database. Its credentials are in the Secret NAME-account.
        properties:
          spec:
            description: A user, and what it may do.
            properties:
              bindingNamespaces:
                description: Other namespaces that get the binding, too, once they have a Secret that asks for it.
                items:
                  maxLength: 63
                  minLength: 1
                  type: string
                maxItems: 16
                type: array
              database:
                description: Name of the Database, in the same namespace. Immutable.
                maxLength: 32
                minLength: 1
                type: string
              grants:
                description: All that it may do.
                items:
                  description: Access to an object.
                  properties:
                    access:
                      description: What the account may do with it.
                      enum:
                      - Read
                      - Write
                      - Own
                      type: string
                    kind:
                      description: 'Kind of the object, in the type''s own terms: kubectl backlot explain TYPE.'
                      maxLength: 32
                      minLength: 1
                      type: string
                    name:
                      description: Its name, or a pattern where the kind takes one.
                      maxLength: 128
                      minLength: 1
                      type: string
                  required:
                  - access
                  - kind
                  - name
                  type: object
                maxItems: 32
                minItems: 1
                type: array
              passwordSecret:
                description: Secret with the key `password` and the label backlot.dev/account=NAME. Backlot makes the password when absent.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              rotation:
                description: When it gets a new password; never when absent.
                properties:
                  every:
                    description: After this time, e.g. "30d".
                    maxLength: 32
                    minLength: 1
                    nullable: true
                    type: string
                  overlap:
                    description: Time that clients have to read their binding again, while the old one still works; 24h when absent.
                    maxLength: 32
                    minLength: 1
                    nullable: true
                    type: string
                  requestId:
                    description: At once, whenever this has a new value.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              username:
                description: Name in the engine; when absent the Account's own, with _ for - and dots. Immutable.
                maxLength: 40
                minLength: 1
                nullable: true
                type: string
            required:
            - database
            - grants
            type: object
            x-kubernetes-validations:
            - message: spec.database and spec.username are immutable. Create another Account
              rule: 'self.database == oldSelf.database && (has(self.username) ? has(oldSelf.username) && self.username == oldSelf.username : !has(oldSelf.username))'
          status:
            default:
              observedGeneration: -1
            description: What members have confirmed.
            nullable: true
            properties:
              binding:
                description: Secret with everything that it needs to connect (Service Binding).
                nullable: true
                properties:
                  name:
                    description: Name of the Secret.
                    type: string
                required:
                - name
                type: object
              conditions:
                default: []
                description: 'Ready: the engine has the user as wanted, and the binding its password.'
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
              passwordSince:
                description: Since when the binding has its present password.
                format: date-time
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: Account
        type: object
        x-kubernetes-validations:
        - message: 'metadata.name: at most 63 characters'
          rule: self.metadata.name.size() <= 63
    served: true
    storage: true
    subresources:
      status: {}

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databaseaccounts.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: DatabaseAccount
    plural: databaseaccounts
    shortNames:
    - dbaccount
    singular: databaseaccount
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.databaseName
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
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: DatabaseAccount is a user in a Database. The operator writes its credentials to the Secret NAME-account.
        properties:
          spec:
            description: Desired state of a database user and its privileges.
            properties:
              bindingNamespaces:
                description: Other namespaces that receive a copy of the credentials. Each namespace must opt in with an empty Secret `NAME-account` that has the labels `backlot.dev/account=NAME` and `backlot.dev/account-namespace=NAMESPACE` of this DatabaseAccount.
                items:
                  maxLength: 63
                  minLength: 1
                  type: string
                maxItems: 16
                type: array
              databaseName:
                description: Name of the Database in the same namespace. Immutable.
                maxLength: 32
                minLength: 1
                type: string
              grants:
                description: Complete list of the user's privileges. Removing an entry revokes the privilege.
                items:
                  description: Access to an object.
                  properties:
                    access:
                      description: The account's level of access to the object.
                      enum:
                      - Read
                      - Write
                      - Own
                      type: string
                    kind:
                      description: Kind of the object. To list the supported kinds, run `kubectl backlot explain TYPE`.
                      maxLength: 32
                      minLength: 1
                      type: string
                    name:
                      description: Name of the object, or a pattern if the kind supports patterns.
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
              passwordSecretRef:
                description: Secret that provides the password. By default, the operator generates one. The Secret must have the label `backlot.dev/account=NAME`, where NAME is the name of this DatabaseAccount. The password must have 16 to 128 letters, digits, `-`, `_` or `.`, and start with a letter or digit. Engines that use tokens require a UUID. Update the Secret to rotate the password.
                nullable: true
                properties:
                  key:
                    default: password
                    description: Key that contains the password. Defaults to `password`.
                    maxLength: 253
                    minLength: 1
                    type: string
                  name:
                    description: Name of the Secret.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              rotation:
                description: Password rotation settings. By default, the password is not rotated. With `passwordSecretRef`, only `overlap` may be set.
                nullable: true
                properties:
                  interval:
                    description: Time between automatic rotations, for example "30d". Must be longer than `overlap`.
                    maxLength: 32
                    minLength: 2
                    pattern: ^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$
                    type: string
                  overlap:
                    description: Period in which the previous credential remains valid. Clients must reload the binding Secret within it. Defaults to 24h.
                    maxLength: 32
                    minLength: 2
                    pattern: ^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$
                    type: string
                  requestId:
                    description: Set this to a new value to request an immediate rotation.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              username:
                description: Username in the engine. Defaults to `metadata.name`, with hyphens and dots replaced by underscores. Immutable.
                maxLength: 40
                minLength: 1
                nullable: true
                type: string
            required:
            - databaseName
            - grants
            type: object
            x-kubernetes-validations:
            - message: spec.databaseName and spec.username are immutable. Create another DatabaseAccount
              rule: 'self.databaseName == oldSelf.databaseName && (has(self.username) ? has(oldSelf.username) && self.username == oldSelf.username : !has(oldSelf.username))'
          status:
            default:
              observedGeneration: -1
            description: Observed state of a DatabaseAccount.
            nullable: true
            properties:
              binding:
                description: Secret with the user's connection details, in the Service Binding format.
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
                description: '`Ready` is true when the user in the engine matches the spec and the binding Secret contains its password.'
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
              passwordChangeTime:
                description: Time at which the binding Secret received its current password.
                format: date-time
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: DatabaseAccount
        type: object
        x-kubernetes-validations:
        - message: metadata.name must have at most 63 characters
          rule: self.metadata.name.size() <= 63
    selectableFields:
    - jsonPath: .spec.databaseName
    served: true
    storage: true
    subresources:
      status: {}

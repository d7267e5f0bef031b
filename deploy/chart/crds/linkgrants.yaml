apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: linkgrants.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: LinkGrant
    plural: linkgrants
    singular: linkgrant
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.databaseName
      name: Database
      type: string
    - jsonPath: .spec.peer.site
      name: Site
      type: string
    - jsonPath: .spec.peer.name
      name: Peer
      type: string
    - jsonPath: .spec.send
      name: Send
      type: boolean
    - jsonPath: .spec.receive
      name: Receive
      type: boolean
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: Allows a Database to be linked with one peer. No data is sent or received without a grant. If several grants name the same Database and peer, only the oldest applies.
        properties:
          spec:
            description: The Database, its peer and the permitted directions of replication.
            properties:
              databaseName:
                description: Name of the Database in this namespace that may be linked. Immutable.
                maxLength: 63
                minLength: 1
                type: string
              endpoint:
                description: The endpoint to which the peer (the other linked Database) connects. Required if `send` is true.
                nullable: true
                properties:
                  addresses:
                    description: Addresses to advertise to the peer (the other linked Database), as `host` or `host:port`. By default they are derived from `type`.
                    items:
                      maxLength: 253
                      pattern: ^([a-zA-Z0-9.-]+|\[[0-9a-fA-F:]+\])(:[0-9]{1,5})?$
                      type: string
                    maxItems: 9
                    type: array
                  sourceRanges:
                    description: CIDR ranges that may connect through the load balancer, for example 10.0.0.0/8.
                    items:
                      maxLength: 43
                      type: string
                    maxItems: 64
                    type: array
                  type:
                    description: How the endpoint is exposed.
                    enum:
                    - LoadBalancer
                    - NodePort
                    - PodAddress
                    - ClusterIP
                    type: string
                required:
                - type
                type: object
              peer:
                description: The other Database of the replication link.
                properties:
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
                  site:
                    description: Name of the site (a Kubernetes cluster registered with the hub), as listed by `kubectl get fleetsites`.
                    maxLength: 63
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                required:
                - name
                - namespace
                - site
                type: object
              receive:
                default: false
                description: Allows the link to replace this Database's data with the peer's data and to block its writes. Defaults to false.
                type: boolean
              send:
                default: false
                description: Allows the peer (the other linked Database) to copy this Database's data, which can include password hashes. Defaults to false.
                type: boolean
            required:
            - databaseName
            - peer
            type: object
            x-kubernetes-validations:
            - message: spec.databaseName is immutable
              rule: self.databaseName == oldSelf.databaseName
            - message: spec.send or spec.receive must be true. To revoke all access, delete the grant
              rule: self.send || self.receive
            - message: 'spec.endpoint is required when spec.send is true, for example {type: NodePort}'
              rule: '!self.send || has(self.endpoint)'
        required:
        - spec
        title: LinkGrant
        type: object
    selectableFields:
    - jsonPath: .spec.databaseName
    served: true
    storage: true

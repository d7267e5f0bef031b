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
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Lets the Database of the same name be linked with one other. Without it no data leaves or arrives.
        properties:
          spec:
            description: With whom, and for what.
            properties:
              door:
                description: How the peer gets here; needed with send.
                nullable: true
                properties:
                  addresses:
                    description: Where the peer connects, as host or host:port, if not where the type says.
                    items:
                      maxLength: 253
                      pattern: ^([a-zA-Z0-9.-]+|\[[0-9a-fA-F:]+\])(:[0-9]{1,5})?$
                      type: string
                    maxItems: 9
                    type: array
                  sourceRanges:
                    description: Who gets through a load balancer, e.g. 10.0.0.0/8.
                    items:
                      maxLength: 43
                      type: string
                    maxItems: 64
                    type: array
                  type:
                    description: What leads there.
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
                description: The other Database.
                properties:
                  name:
                    description: Its name there.
                    maxLength: 63
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                  namespace:
                    description: Its namespace.
                    maxLength: 63
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                  site:
                    description: Its site.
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
                description: Whether the link may stop this Database's writes, and replace its data by the peer's.
                type: boolean
              send:
                default: false
                description: Whether the peer may copy this Database's data.
                type: boolean
            required:
            - peer
            type: object
            x-kubernetes-validations:
            - message: 'spec: set send, receive or both; to allow nothing, delete the grant'
              rule: self.send || self.receive
            - message: 'spec.door: say how the peer gets here, e.g. {type: NodePort}'
              rule: '!self.send || has(self.door)'
        required:
        - spec
        title: LinkGrant
        type: object
    served: true
    storage: true

apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: databaseimages.backlot.dev
spec:
  group: backlot.dev
  names:
    categories:
    - backlot
    kind: DatabaseImage
    plural: databaseimages
    shortNames:
    - dbi
    singular: databaseimage
  scope: Cluster
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.manifest.engine
      name: Engine
      type: string
    - jsonPath: .spec.manifest.version
      name: Version
      type: string
    - jsonPath: .spec.image
      name: Image
      priority: 1
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: DatabaseImage stores the manifest of an inspected database image, including its supported settings. The operator creates it. Do not edit it.
        properties:
          spec:
            description: Result of inspecting an image. The operator recreates a deleted DatabaseImage while members still run the image.
            properties:
              image:
                description: Image reference, pinned by digest.
                type: string
              imagePullSecrets:
                description: Image pull Secrets of the DatabaseClass at the time of the inspection.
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
              manifest:
                description: Manifest of the image, as defined by the Database Image Standard.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              verbs:
                default: []
                description: Verbs (lifecycle hooks) that the image implements.
                items:
                  type: string
                type: array
            required:
            - image
            - manifest
            type: object
        required:
        - spec
        title: DatabaseImage
        type: object
    served: true
    storage: true

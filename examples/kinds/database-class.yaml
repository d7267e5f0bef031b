# Registers a custom engine image. This kind is cluster-scoped.
apiVersion: backlot.dev/v1beta1
kind: DatabaseClass
metadata:
  name: acme
spec:
  versions: # Oldest first. Each tag is resolved once and pinned by digest.
    - {version: "1.0.0", image: "registry.example.com/acme:1.0.0"}
    - {version: "1.0.1", image: "registry.example.com/acme:1.0.1"}
  defaultVersion: "1.0.1" # Changing it does not upgrade existing Databases.

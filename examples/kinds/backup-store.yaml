# Stores backups in an S3 bucket. This kind is cluster-scoped.
apiVersion: backlot.dev/v1beta1
kind: BackupStore
metadata:
  name: vault
spec:
  s3: {bucket: backups, prefix: production, region: eu-central-1}
  # A Secret in the operator's namespace with the keys password, accessKeyId and secretAccessKey.
  # No backup can be restored without the password, so keep a copy outside the cluster.
  secretRef: {name: vault}
  # Grant access with `kubectl label namespace NAMESPACE backups=vault`.
  namespaceSelector: {matchLabels: {backups: vault}}
  # Applies to Databases in those namespaces that do not set spec.backup.
  defaultPolicy: {schedule: "0 2 * * *"}

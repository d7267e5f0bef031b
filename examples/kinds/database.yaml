# Runs a database with settings and scheduled backups. Requires backup-store.yaml.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: invoices
spec:
  className: postgresql
  members: 3
  resources: {limits: {cpu: "1", memory: 2Gi}} # Per member.
  storage: {size: 20Gi}
  durability: Quorum # Writes are replicated before they are acknowledged.
  config: # List the settings with `kubectl backlot explain postgresql`.
    max_connections: 200
  backup:
    storeName: vault
    schedule: "0 2 * * *"
  deletionPolicy: Retain # With Delete, deleting the Database also deletes its volumes.

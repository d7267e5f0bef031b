# Takes an on-demand backup. Requires ../postgresql.yaml and backup-store.yaml.
apiVersion: backlot.dev/v1beta1
kind: DatabaseBackup
metadata:
  name: orders-before-migration
spec:
  databaseName: orders
  storeName: vault # Defaults to the Database's store.

# Requests a planned switchover. Requires ../postgresql.yaml.
apiVersion: backlot.dev/v1beta1
kind: DatabaseOperation
metadata:
  name: orders-switchover
spec:
  databaseName: orders
  switchover: {} # Promotes the most up-to-date replica. Set `to` to select a member.

# An OpenSearch cluster.
# Applications connect with the Secret logs-binding. See docs/engines/opensearch.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: logs
spec:
  className: opensearch
  members: 3 # 1 to 9
  resources: {limits: {memory: 2Gi}} # Use 4Gi or more in production.
  storage: {size: 5Gi}

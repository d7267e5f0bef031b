# An Elasticsearch cluster of master-eligible data nodes.
# Applications connect with the Secret search-binding. See docs/engines/elasticsearch.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: search
spec:
  className: elasticsearch
  members: 3 # 1 to 9
  resources: {limits: {memory: 2Gi}} # Use 4Gi or more in production.
  storage: {size: 5Gi}

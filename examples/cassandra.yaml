# A Cassandra ring. Configure drivers to use the consistency level LOCAL_QUORUM.
# Applications connect with the Secret activity-binding. See docs/engines/cassandra.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: activity
spec:
  className: cassandra
  members: 3 # 1 to 999
  resources: {limits: {memory: 1Gi}} # Use 8Gi or more in production.
  storage: {size: 5Gi}

# A Valkey cache. Replication is asynchronous, so a failover can lose acknowledged writes.
# Applications connect with the Secret sessions-binding. See docs/engines/valkey.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: sessions
spec:
  className: valkey
  members: 3 # 1 to 7
  resources: {limits: {memory: 128Mi}} # By default, half is available for data.
  storage: {size: 1Gi}
  config:
    maxmemory-policy: allkeys-lru # Evicts keys instead of rejecting writes when memory is full.

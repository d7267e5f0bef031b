# A Redis database. Replication is asynchronous, so a failover can lose acknowledged writes.
# Applications connect with the Secret cart-binding. See docs/engines/redis.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: cart
spec:
  className: redis
  members: 3 # 1 to 7
  resources: {limits: {memory: 128Mi}} # By default, half is available for data.
  storage: {size: 1Gi}

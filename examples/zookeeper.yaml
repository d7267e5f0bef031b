# A ZooKeeper ensemble. Clients must authenticate with SASL.
# Applications connect with the Secret locks-binding. See docs/engines/zookeeper.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: locks
spec:
  className: zookeeper
  members: 3 # 1, 3, 5, 7 or 9
  resources: {limits: {memory: 256Mi}} # All data must fit in the Java heap.
  storage: {size: 1Gi}

# A MongoDB replica set.
# Applications connect with the Secret catalog-binding. See docs/engines/mongodb.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: catalog
spec:
  className: mongodb
  members: 3 # 1, 3, 5 or 7
  resources: {limits: {memory: 768Mi}} # This is the minimum.
  storage: {size: 5Gi}

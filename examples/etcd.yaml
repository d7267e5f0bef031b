# An etcd cluster. The volume should be twice the setting quota-backend-bytes, plus 1Gi.
# Applications connect with the Secret config-binding. See docs/engines/etcd.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: config
spec:
  className: etcd
  members: 3 # 1, 3, 5 or 7
  resources: {limits: {memory: 160Mi}} # The minimum is 128Mi.
  storage: {size: 5Gi}

# A Couchbase cluster. The image has only run against a simulated server and is not part of the
# installation. Build it and create its DatabaseClass first.
# Applications connect with the Secret profiles-binding. See docs/engines/couchbase.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: profiles
spec:
  className: couchbase
  members: 3 # 1 to 30
  resources: {limits: {memory: 4Gi}} # The minimum is 2560Mi.
  storage: {size: 10Gi}

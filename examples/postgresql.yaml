# A PostgreSQL database with automatic failover.
# Applications connect with the Secret orders-binding. See docs/engines/postgresql.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: orders
spec:
  className: postgresql
  members: 3 # One primary and two replicas.
  resources: {limits: {memory: 300Mi}} # Per member.
  storage: {size: 1Gi}

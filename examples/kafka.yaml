# A Kafka cluster without dedicated controllers.
# Applications connect with the Secret events-binding. See docs/engines/kafka.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: events
spec:
  className: kafka
  members: 3 # 1 to 99
  resources: {limits: {memory: 384Mi}} # The minimum is 320Mi.
  storage: {size: 5Gi}

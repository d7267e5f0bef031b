# A RabbitMQ cluster. Durable queues are quorum queues by default.
# Applications connect with the Secret messages-binding. See docs/engines/rabbitmq.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: messages
spec:
  className: rabbitmq
  members: 3 # 1, 3, 5, 7 or 9
  resources: {limits: {memory: 448Mi}} # The minimum is 384Mi.
  storage: {size: 5Gi}

# A RabbitMQ cluster. Only quorum queues and streams are replicated.
# Applications connect with the Secret messages-binding. See docs/engines/rabbitmq.md.
apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: messages
spec:
  className: rabbitmq
  members: 3 # 1, 3, 5, 7 or 9
  resources: {limits: {memory: 512Mi}} # the minimum
  storage: {size: 5Gi}

# Creates a Kafka topic. Requires ../kafka.yaml.
apiVersion: backlot.dev/v1beta1
kind: DatabaseObject
metadata:
  name: payments
spec:
  databaseName: events
  type: topic # List the types with `kubectl backlot explain kafka`.
  config:
    partitions: 12 # Can only be increased.
    replicationFactor: 3
    retention.ms: 604800000 # Records older than seven days are deleted.
  deletionPolicy: Retain # With Delete, deleting this resource drops the topic and its data.

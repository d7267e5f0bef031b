apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: locks
spec:
  className: zookeeper
  members: 3
  resources: {limits: {memory: 256Mi}}
  storage: {size: 1Gi}

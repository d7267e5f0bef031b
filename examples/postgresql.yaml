apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: orders
spec:
  className: postgresql
  members: 3
  resources: {limits: {memory: 300Mi}}
  storage: {size: 1Gi}

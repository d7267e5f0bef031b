apiVersion: backlot.dev/v1beta1
kind: Database
metadata:
  name: cart
spec:
  className: redis
  members: 3
  resources: {limits: {memory: 128Mi}}
  storage: {size: 1Gi}

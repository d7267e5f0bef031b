# Limits the total size of the Databases in a namespace.
apiVersion: backlot.dev/v1beta1
kind: DatabaseQuota
metadata:
  name: team
spec:
  members: 12
  memory: 48Gi
  storage: 1Ti # A volume with autoGrow counts at its maxSize.
  classNames: [postgresql, redis] # By default, all classes are allowed.

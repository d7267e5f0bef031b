apiVersion: backlot.dev/v1beta1
kind: Database
metadata: {name: orders, namespace: default}
spec: {className: acme, members: 3}

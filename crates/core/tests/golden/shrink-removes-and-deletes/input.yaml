apiVersion: backlot.dev/v1beta1
kind: Database
metadata: {name: orders, namespace: default, finalizers: [backlot.dev/cleanup]}
spec: {className: acme, members: 2, deletionPolicy: Delete}

apiVersion: backlot.dev/v1beta1
kind: Database
metadata: {name: orders, namespace: default, finalizers: [backlot.dev/cleanup], deletionTimestamp: '2026-01-01T00:00:00Z'}
spec: {className: acme, members: 1, deletionPolicy: Delete}

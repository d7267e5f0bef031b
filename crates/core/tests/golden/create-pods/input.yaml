apiVersion: backlot.dev/v1beta1
kind: Database
metadata: {name: orders, namespace: default}
spec: {className: acme, members: 3, config: {max-connections: 200}, resources: {limits: {cpu: 500m, memory: 256Mi}}, placement: {nodeSelector: {disk: fast}}}

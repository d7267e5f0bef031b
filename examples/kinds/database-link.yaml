# Replicates a Database to a standby at another site. Apply it in the hub cluster. Both Databases
# need a grant such as link-grant.yaml.
apiVersion: backlot.dev/v1beta1
kind: DatabaseLink
metadata:
  name: orders
spec:
  topology: Mirror
  source: {site: east, namespace: shop, name: orders}
  target: {site: west, namespace: shop, name: orders} # Must be empty and run the same engine.
  writer: Source # Change it to Target for a planned switchover.

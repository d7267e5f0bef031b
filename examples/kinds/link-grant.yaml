# Allows replication with a Database at another site. Apply it at the site east. The site west needs
# the same grant with `site: east`.
apiVersion: backlot.dev/v1beta1
kind: LinkGrant
metadata:
  name: orders
  namespace: shop
spec:
  databaseName: orders
  peer: {site: west, namespace: shop, name: orders}
  send: true # The peer may copy all data, which can include password hashes.
  receive: true # The link may block writes and replace this Database's data with the peer's.
  endpoint: {type: LoadBalancer, sourceRanges: [10.0.0.0/8]} # Required with `send`.

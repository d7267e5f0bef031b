# Creates a database user. The username is web_shop, and the credentials are in the Secret
# web-shop-account. Requires ../postgresql.yaml.
apiVersion: backlot.dev/v1beta1
kind: DatabaseAccount
metadata:
  name: web-shop
spec:
  databaseName: orders
  grants: # Removing an entry revokes the privilege.
    - {kind: database, name: shop, access: Own}
  rotation: {interval: 30d} # By default, the password is not rotated.

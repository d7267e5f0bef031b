plugins.security:
  allow_default_init_securityindex: true
  # Otherwise no user can restore templates, pipelines and scripts. Only `admin` can use snapshots.
  unsupported.restore.securityindex.enabled: true
  nodes_dn: [CN=peer]
  restapi.roles_enabled: [admin]
  ssl.transport:
    enforce_hostname_verification: false
    resolve_hostname: false
    keystore_type: PKCS12
    keystore_filepath: peer.p12
    truststore_type: PKCS12
    truststore_filepath: trust.p12

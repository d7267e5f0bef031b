plugins.security:
  allow_default_init_securityindex: true
  nodes_dn: [CN=peer]
  restapi.roles_enabled: [admin]
  ssl.transport:
    enforce_hostname_verification: false
    resolve_hostname: false
    pemkey_filepath: peer.pem
    pemcert_filepath: peer.crt
    pemtrustedcas_filepath: peer.crt

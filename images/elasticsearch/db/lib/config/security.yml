xpack.security:
  enabled: true
  autoconfiguration.enabled: false
  authc.reserved_realm.enabled: false
  authc.realms.native.native.enabled: false
  authc.realms.file.file.order: 0
  transport.ssl:
    enabled: true
    verification_mode: certificate
    client_authentication: required
    keystore.path: peer.p12
    certificate_authorities: peer.crt

path.data: /data/db
network.host: 0.0.0.0
# Clients connect through the proxy.
http.bind_host: 127.0.0.1
http.port: 9201
http.publish_port: 9200
transport.port: 9300
discovery.seed_providers: file
discovery.initial_state_timeout: 5s
# An unreachable node never responds, and by default each of three checks waits ten seconds.
cluster.fault_detection.leader_check.timeout: 3s
cluster.fault_detection.follower_check.timeout: 3s
resource.reload.interval.high: 1s  # of users and roles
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
    key: peer.pem
    certificate: peer.crt
    certificate_authorities: peer.crt

path.data: /data/db
path.logs: /tmp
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
# Otherwise a minority partition exposes writes that are later rolled back.
cluster.no_cluster_manager_block: write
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

# Configuration for all servers. It has no bootstrap option: only `found` creates a cluster.
server = true
data_dir = "/data/consul"
client_addr = "{{ if GetAllInterfaces | include \"type\" \"IPv6\" }}::{{ else }}0.0.0.0{{ end }}"
ports = { dns = -1, grpc = -1, grpc_tls = -1, https = -1, serf_wan = -1 }
connect = { enabled = false }
disable_update_check = true
retry_interval = "3s"

# Only verbs remove members. The leader must not remove an unreachable server, and a server must not
# refuse to rejoin after a long outage.
autopilot = {
  cleanup_dead_servers = false
  last_contact_threshold = "1s"
  server_stabilization_time = "2s"
}
leave_on_terminate = false
skip_leave_on_interrupt = true
reconnect_timeout = "87600h"
server_rejoin_age_max = "87600h" # The build removes this line if Consul has no such limit.

# Keep the gossip key in the in-memory configuration, not on the volume.
disable_keyring_file = true
acl = { enabled = true, default_policy = "deny" }
telemetry = { disable_hostname = true, prometheus_retention_time = "5m" }

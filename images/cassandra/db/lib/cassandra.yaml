# `render` fills in the placeholders and appends the user's settings.
cluster_name: %(cluster)s
listen_address: "%(address)s"
broadcast_rpc_address: "%(address)s"
rpc_address: 0.0.0.0
seed_provider:
  - class_name: org.apache.cassandra.locator.SimpleSeedProvider
    parameters: [{seeds: "%(seeds)s"}]
partitioner: org.apache.cassandra.dht.Murmur3Partitioner
endpoint_snitch: GossipingPropertyFileSnitch
allocate_tokens_for_local_replication_factor: %(spread)s
# The client port stays closed until `found` has disabled the default login.
start_native_transport: %(open)s
authenticator: PasswordAuthenticator
authorizer: CassandraAuthorizer
server_encryption_options:
  internode_encryption: all
  optional: false
  require_client_auth: true
  ssl_context_factory: {class_name: org.apache.cassandra.security.PEMBasedSslContextFactory}
  keystore: /run/db/peer.pem
  truststore: /run/db/peer.pem
client_encryption_options:
  enabled: %(enabled)s
  optional: %(optional)s
  ssl_context_factory: {class_name: org.apache.cassandra.security.PEMBasedSslContextFactory}
  keystore: %(tls)s/server.pem
# Cassandra would let a table reuse the ID of a system table. Superusers are exempt.
table_properties_disallowed: [id]
compact_tables_enabled: false # one such table would stop all backups
disk_failure_policy: die
commit_failure_policy: die
commitlog_sync_period: %(period)s
commitlog_sync_group_window: 15ms
# Accidentally truncated or dropped tables can be recovered for a week.
auto_snapshot_ttl: 7d
# Reject writes before the disk is full. A full member exits, and all members fill up together.
data_disk_usage_percentage_warn_threshold: 80
data_disk_usage_percentage_fail_threshold: 90
memtable_allocation_type: offheap_buffers
memtable_heap_space: %(cache)sMiB
memtable_offheap_space: %(cache)sMiB
file_cache_size: %(cache)sMiB
networking_cache_size: %(cache)sMiB
audit_logging_options:
  enabled: %(audit)s
  logger: [{class_name: FileAuditLogger}]
  included_categories: AUTH,DCL,DDL

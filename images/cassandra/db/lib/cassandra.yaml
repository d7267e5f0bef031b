# Settings that are the same on every member. config.py adds the others and the user's.
rpc_address: 0.0.0.0
partitioner: org.apache.cassandra.dht.Murmur3Partitioner
endpoint_snitch: GossipingPropertyFileSnitch
authenticator: PasswordAuthenticator
authorizer: CassandraAuthorizer
server_encryption_options:
  internode_encryption: all
  optional: false
  require_client_auth: true
  ssl_context_factory: {class_name: org.apache.cassandra.security.PEMBasedSslContextFactory}
  keystore: /run/db/peer.pem
  truststore: /run/db/peer.pem
# Cassandra would let a table reuse the ID of a system table. Superusers are exempt.
table_properties_disallowed: [id]
compact_tables_enabled: false # such tables cannot be restored from their CQL description
disk_failure_policy: die
commit_failure_policy: die
commitlog_sync: periodic
# Accidentally truncated or dropped tables can be recovered for a week.
auto_snapshot_ttl: 7d
# Reject writes before the disk is full. A full member exits, and all members fill up together.
data_disk_usage_percentage_warn_threshold: 80
data_disk_usage_percentage_fail_threshold: 90
memtable_allocation_type: offheap_buffers
audit_logging_options:
  logger: [{class_name: FileAuditLogger}]

includeObjectNames: ["org.apache.cassandra.metrics:type=Client,*",
  "org.apache.cassandra.metrics:type=ClientRequest,scope=Read,*",
  "org.apache.cassandra.metrics:type=ClientRequest,scope=Write,*",
  "org.apache.cassandra.metrics:type=Compaction,*", "org.apache.cassandra.metrics:type=Storage,*",
  "org.apache.cassandra.metrics:type=DroppedMessage,scope=MUTATION_REQ,*"]
# Cassandra distinguishes metrics by labels, but the manifest's panels need distinct names.
rules:
  - {name: cassandra_reads_total, type: COUNTER,
     pattern: "<type=ClientRequest, scope=Read, name=Latency><>Count"}
  - {name: cassandra_writes_total, type: COUNTER,
     pattern: "<type=ClientRequest, scope=Write, name=Latency><>Count"}
  - {name: cassandra_connections, type: GAUGE,
     pattern: "<type=Client, name=ConnectedNativeClients><>Value"}
  - {name: cassandra_stored_bytes, type: GAUGE, pattern: "<type=Storage, name=Load><>Count"}
  - {name: cassandra_pending_compactions, type: GAUGE,
     pattern: "<type=Compaction, name=PendingTasks><>Value"}
  - {pattern: ".*"}

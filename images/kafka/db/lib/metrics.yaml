includeObjectNames: ["kafka.controller:*", "kafka.server:type=BrokerTopicMetrics,*",
  "kafka.server:type=ReplicaManager,*",
  "kafka.network:type=RequestMetrics,name=TotalTimeMs,request=Produce",
  "kafka.network:type=RequestMetrics,name=TotalTimeMs,request=FetchConsumer"]
# Kafka distinguishes its metrics by labels. The manifest's panels need distinct metric names.
rules:
  - {name: kafka_written_records_total, type: COUNTER,
     pattern: "^kafka.server<type=BrokerTopicMetrics, name=MessagesInPerSec><>Count"}
  - {name: kafka_written_bytes_total, type: COUNTER,
     pattern: "^kafka.server<type=BrokerTopicMetrics, name=BytesInPerSec><>Count"}
  - {name: kafka_read_bytes_total, type: COUNTER,
     pattern: "^kafka.server<type=BrokerTopicMetrics, name=BytesOutPerSec><>Count"}
  - {name: kafka_under_replicated_partitions, type: GAUGE,
     pattern: "^kafka.server<type=ReplicaManager, name=UnderReplicatedPartitions><>Value"}
  - {pattern: ".*"}

includeObjectNames: ["kafka.controller:*", "kafka.server:type=BrokerTopicMetrics,*",
  "kafka.server:type=ReplicaManager,*", "kafka.server:type=KafkaRequestHandlerPool,*",
  "kafka.server:type=raft-metrics", "kafka.log:type=Log,name=Size,*",
  "kafka.log:type=LogCleaner,*", "kafka.log:type=LogCleanerManager,*",
  "kafka.network:type=SocketServer,name=NetworkProcessorAvgIdlePercent",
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
  - {name: kafka_partition_size_bytes, type: GAUGE, labels: {topic: $1, partition: $2},
     pattern: "^kafka.log<type=Log, name=Size, topic=(.+), partition=(.+)><>Value"}
  - {name: kafka_request_handler_idle_ratio, type: GAUGE,
     pattern: "^kafka.server<.*name=RequestHandlerAvgIdlePercent><>OneMinuteRate"}
  - {pattern: ".*"}

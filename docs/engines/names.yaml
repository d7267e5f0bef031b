# Display name of each image, in the order of the engine matrix. Run `make generate` after a change.
postgresql: PostgreSQL
redis: Redis
valkey: Valkey
cassandra: Cassandra
elasticsearch: Elasticsearch
etcd: etcd
kafka: Kafka
mongodb: MongoDB
opensearch: OpenSearch
rabbitmq: RabbitMQ
zookeeper: ZooKeeper
consul: Consul
couchbase: Couchbase

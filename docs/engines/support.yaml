# Display name and support tier of each image, in the order of the engine matrix.
# README.md defines the tiers. Run `make generate` after a change.
postgresql: {name: PostgreSQL, tier: Core}
redis: {name: Redis, tier: Core}
cassandra: {name: Cassandra, tier: Preview}
elasticsearch: {name: Elasticsearch, tier: Preview}
etcd: {name: etcd, tier: Preview}
kafka: {name: Kafka, tier: Preview}
mongodb: {name: MongoDB, tier: Preview}
opensearch: {name: OpenSearch, tier: Preview}
rabbitmq: {name: RabbitMQ, tier: Preview}
zookeeper: {name: ZooKeeper, tier: Preview}
consul: {name: Consul, tier: Experimental}
couchbase: {name: Couchbase, tier: Experimental}

"""Stress workloads for Kafka, with confluent-kafka. See docs/project/soak.md."""

import hashlib
import os
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

BINDING = Path("/bindings/db")
TRANSACTIONAL = {"transactional.id": "stress"}


def settings():
    keys = "security.protocol", "sasl.mechanism", "sasl.username", "sasl.password"
    service = ":".join((BINDING / key).read_text() for key in ("host", "port"))
    bound = {key: (BINDING / key).read_text() for key in keys}
    return bound | {"bootstrap.servers": service, "ssl.ca.location": str(BINDING / "ca.crt")}


def connect():
    return Producer(settings())


def is_closed(_producer):
    """The driver reconnects by itself."""
    return False


def send(producer, topic, value):
    errors = []
    producer.produce(topic, value, value[:20], on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    if errors[0]:
        raise KafkaException(errors[0])


def write(producer, number):
    send(producer, "workload", f"record {number}".encode())


def digest():
    """Hashes the committed records of every partition."""
    # Aborts the transaction that a workload has left open.
    Producer(settings() | TRANSACTIONAL).init_transactions(60)
    reading = {"group.id": "digest", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer(settings() | reading)
    topics = consumer.list_topics(timeout=60).topics
    hashes = {
        (name, index): hashlib.sha256()
        for name, topic in topics.items()
        if not name.startswith("__")
        for index in topic.partitions
    }
    consumer.assign([TopicPartition(*partition, 0) for partition in hashes])
    unfinished = set(hashes)
    while unfinished:
        message = consumer.poll(60)
        if message is None:
            raise TimeoutError(f"partitions {unfinished} were not read to their end")
        partition = message.topic(), message.partition()
        if not message.error():
            hashes[partition].update(message.value())
        elif message.error().code() == KafkaError._PARTITION_EOF:
            unfinished.discard(partition)
    return [(partition, value.hexdigest()) for partition, value in hashes.items()]


def create_topic(name, replication_factor=-1):
    admin = AdminClient(settings())
    if name not in admin.list_topics(timeout=60).topics:
        admin.create_topics([NewTopic(name, 3, replication_factor)])[name].result()


def transactions():
    """Large transactions that stay open for 20 seconds, and abort or commit in turn."""
    create_topic("transactions")
    producer = Producer(settings() | TRANSACTIONAL)
    producer.init_transactions(60)
    while True:
        for finish in producer.abort_transaction, producer.commit_transaction:
            producer.begin_transaction()
            send(producer, "transactions", os.urandom(500_000))
            for _ in range(20):
                yield
            finish(60)


def unreplicated():
    """Topics with fewer replicas than the cluster's default."""
    create_topic("one-replica", 1)
    create_topic("two-replicas", 2)
    producer = connect()
    while True:
        send(producer, "one-replica", os.urandom(100))
        send(producer, "two-replicas", os.urandom(100))
        yield

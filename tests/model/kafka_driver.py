"""Clients of librdkafka. Most are used once, so that none remembers a topic that was deleted."""

import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from cluster import PEERS, Cluster
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient
from http_driver import padded, unpadded
from model import Record
from outcomes import Unavailable, expect

TIMEOUT = 60
TRANSACTION_SECONDS = 900
# librdkafka logs the fencing of a producer at any level.
SILENT = logging.getLogger("librdkafka")
SILENT.disabled = True
TEMPORARY = {
    "_TIMED_OUT", "_TRANSPORT", "_WAIT_COORD", "REQUEST_TIMED_OUT", "NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE",
    "COORDINATOR_LOAD_IN_PROGRESS", "LEADER_NOT_AVAILABLE", "NOT_LEADER_FOR_PARTITION",
}


def record_of(message: Any) -> Record:
    if message.error():
        raise KafkaException(message.error())
    key = message.key() and message.key().decode()
    value = message.value() and unpadded(message.value().decode())
    return Record(message.partition(), message.offset(), key, value)


def checked(partitions: Any) -> Any:
    for partition in partitions:
        if partition.error:
            raise KafkaException(partition.error)
    return partitions


def send(producer: Producer, topic: str, partition: int, pairs: list[tuple[str | None, str | None]]) -> list[Record]:
    """With the partition -1, librdkafka's partitioner chooses."""
    reports: list[Any] = []
    producer.list_topics(topic, TIMEOUT)
    for key, value in pairs:
        producer.produce(topic, value and padded(value), key, partition, on_delivery=lambda _, message: reports.append(message))
    if producer.flush(TIMEOUT):
        raise Unavailable(f"no acknowledgement from {topic}")
    return sorted(map(record_of, reports))


class Kafka:
    def __init__(self, cluster: Cluster, sender: str = "") -> None:
        self.settings: dict[str, Any] = {
            "bootstrap.servers": ",".join(f"127.0.0.1:{port}" for port in cluster.ports[:PEERS]),
            "allow.auto.create.topics": False,
            "reconnect.backoff.max.ms": 1000,
            "log_level": 0,
            "logger": SILENT,
        }
        if cluster.has_tls:
            self.settings |= {
                "security.protocol": "SASL_SSL",
                "ssl.ca.location": str(cluster.local / "ca.crt"),
                "sasl.mechanism": "PLAIN",
                "sasl.username": "model",
                "sasl.password": cluster.token(sender),
            }

    def admin(self, method: str, request: object) -> list[Any]:
        client = AdminClient(self.settings)
        futures = getattr(client, method)(request, request_timeout=TIMEOUT)
        return [future.result() for future in (futures.values() if isinstance(futures, dict) else [futures])]

    def log_in(self, mechanism: str, user: str, password: str) -> None:
        errors: list[KafkaError] = []
        login: dict[str, Any] = {"sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": password, "error_cb": errors.append}
        client = AdminClient(self.settings | login)
        future = client.describe_cluster(request_timeout=TIMEOUT)
        while not future.done():
            client.poll(0.05)
            expect("refused logins", [error.str() for error in errors if error.name() == "_AUTHENTICATION"], [])
        future.result()

    def producer(self, compression: str) -> Producer:
        return Producer(self.settings | {"enable.idempotence": True, "compression.type": compression})

    def begin(self, transactional_id: str) -> Producer:
        producer = Producer(self.settings | {"transactional.id": transactional_id, "transaction.timeout.ms": 1000 * TRANSACTION_SECONDS})
        producer.init_transactions(TIMEOUT)
        producer.begin_transaction()
        return producer

    @contextmanager
    def consumer(self, group: str, settings: dict[str, Any] | None = None) -> Iterator[Consumer]:
        usual = {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 50}
        consumer = Consumer(self.settings | usual | (settings or {}))
        try:
            yield consumer
        finally:
            consumer.close()

    def read(self, topic: str, partitions: int, isolation: str) -> list[Record]:
        found = []
        unfinished = set(range(partitions))
        deadline = time.monotonic() + TIMEOUT
        with self.consumer("reader", {"isolation.level": isolation, "enable.partition.eof": True}) as consumer:
            consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unfinished])
            while unfinished:
                message: Any = consumer.poll(max(0, deadline - time.monotonic()))
                if message is None:
                    raise Unavailable(f"{isolation} does not reach the end of the partitions {unfinished} of {topic}")
                if message.error() and message.error().code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(message.partition())
                else:
                    found.append(record_of(message))
        return sorted(found, key=lambda record: record.partition)

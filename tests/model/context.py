"""The model and the clients of one sequence. Its names have a prefix, so that many sequences can share a hypercube."""

import random
import shutil
import time
import uuid
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

from cluster import Cluster
from confluent_kafka import KafkaException, Producer
from http_driver import Http
from kafka_driver import Kafka
from model import Model, Record, Topic, Transaction
from outcomes import Mismatch, Unavailable, expect, require
from watch import Watch

UNAVAILABLE_SECONDS_MAX = 120
Result = TypeVar("Result")


class Context:
    def __init__(self, cluster: Cluster, views: list[str], patience: float, change_cluster: Callable[[str], None]) -> None:
        self.cluster = cluster
        self.views = views
        self.patience = patience
        self.change_cluster = change_cluster
        self.prefix = f"m{uuid.uuid4().hex[:8]}-"
        self.directory = cluster.directory / self.name("backups")
        self.model = Model()
        self.http = Http(cluster)
        self.kafka = Kafka(cluster)
        self.producers: dict[str, Producer] = {}
        self.watches: dict[str, Watch] = {}
        self.leases: dict[tuple[Topic, str], list[str]] = {}
        # The last backup, and each content that timing allows.
        self.backup: tuple[Path, list[dict[str, Topic]]] | None = None
        self.uses: Counter[str] = Counter()

    def name(self, short: str) -> str:
        return self.prefix + short

    def topic(self, short: str) -> tuple[str, Topic]:
        require(short in self.model.topics)
        return self.name(short), self.model.topics[short]

    def limit(self, kind: str, count: int) -> None:
        """Limits the slow steps of a sequence."""
        require(self.uses[kind] < count)
        self.uses[kind] += 1

    def command(self, *arguments: object, stdin: str = "", accepted: int = 0, sender: str = "") -> list[Any]:
        return self.cluster.command(*arguments, port=random.choice(self.cluster.ports), stdin=stdin, accepted=accepted, sender=sender)

    def eventually(self, attempt: Callable[[], Result], delay: float = 0) -> Result:
        """Repeats a read until it agrees with the model. `delay` is the time in seconds that the hypercube's own timers need."""
        start = time.monotonic()
        while True:
            waited = time.monotonic() - start
            try:
                return attempt()
            except Mismatch:
                if waited > self.patience + delay:
                    raise
            except (Unavailable, KafkaException) as error:
                if waited > UNAVAILABLE_SECONDS_MAX + delay:
                    raise Mismatch("availability", str(error)) from error
            time.sleep(min(0.05 + waited / 2, 1.5))

    def acknowledged(self, topic: Topic, records: list[Record], transaction: Transaction | None = None) -> None:
        for record in records:
            expect("acknowledged partition", record.partition, range(topic.partitions))
            expect("acknowledged offset", record.offset, range(topic.ends.get(record.partition, 0), 2**63))
            self.model.publish(topic, record, transaction)

    def unknown_records(self, name: str, topic: Topic) -> list[Record]:
        """The messages after those of the model, for operations that do not report what they write."""
        stored = self.kafka.read(name, topic.partitions, "read_uncommitted")
        return [record for record in stored if record.offset >= topic.ends.get(record.partition, 0)]

    def await_topic(self, short: str, holds: Callable[[Any], bool] = lambda _: True) -> None:
        """Waits until all peers know of a change."""
        topic = self.model.topics.get(short)

        def compare() -> None:
            for port in self.cluster.ports:
                found = self.http.call("describeTopic", self.name(short), port=port, accepted="unknown-topic")
                expect("partitions", found and len(found["partitions"]), topic and topic.partitions)
                if not holds(found):
                    raise Mismatch("settings", str(found))

        self.eventually(compare)

    def await_transactions(self) -> None:
        """Waits for the markers of transactions that have ended."""

        def compare() -> None:
            listed = self.http.call("listTransactions")
            expect("silent slots", listed.get("silent_slots") or None, None)
            found = {it["id"].partition(self.prefix)[2]: it["phase"] for it in listed["transactions"] if self.prefix in it["id"]}
            expect("transactions", found, dict.fromkeys(self.model.transactions, "open"))

        self.eventually(compare)

    def close(self) -> None:
        for watch in self.watches.values():
            watch.close()
        with suppress(KafkaException, Mismatch, Unavailable):
            while self.producers:
                self.producers.popitem()[1].abort_transaction(10)
            for short in self.model.topics:
                self.http.call("deleteTopic", self.name(short))
        self.http.close()
        shutil.rmtree(self.directory, ignore_errors=True)

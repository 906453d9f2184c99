"""Kafka's programs find their data in topics that three peers have compacted."""

import re
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from clusters import eventually, hcube, java, run, running
from confluent_kafka import Producer, TopicPartition
from connect import TOPICS, Connect
from faults import Faults
from tools import consumer

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
# With the defaults, topics as small as these are compacted much later.
EAGER = {"max.compaction.lag.ms": "1000"}
PARTITIONS = 3
CHANGELOG = "sums-store-changelog"


class Compaction(unittest.TestCase):
    def setUp(self) -> None:
        self.cube = self.enterContext(hcube(3))
        self.faults = Faults(self.cube, 0)
        self.labels = [peer["label"] for peer in self.faults.peers()]

    def keys(self, topic: str) -> list[bytes | None]:
        return [message.key() for message in self.cube.messages(topic)]

    def compact(self, topic: str) -> None:
        """Waits until a topic with repeated keys has each key once."""
        before = self.keys(topic)
        self.assertGreater(len(before), len(set(before)), topic)
        self.cube.alter(topic, EAGER)
        eventually(f"{topic} is compacted", lambda: len(self.keys(topic)) == len(set(before)))
        print(f"{topic}: {len(before)} messages were compacted to {len(set(before))}")

    def kill_each_peer(self) -> None:
        for label in self.labels:
            eventually("all replicas are back", self.faults.is_healthy)
            self.faults.restart(label, "--kill")

    def test_log_compaction_tester_with_every_codec(self) -> None:
        messages = 50_000
        duplicates = 10
        options = f"--messages {messages} --duplicates {duplicates} --percent-deletes 10 --sleep 60".split()
        tester = java("org.apache.kafka.tools.LogCompactionTester", "--bootstrap-server", self.cube.servers, *options)
        admin = self.cube.admin()

        def topics() -> list[str]:
            return [name for name in admin.list_topics().topics if name.startswith("log-cleaner-test-")]

        with ThreadPoolExecutor(len(CODECS)) as pool:
            outputs = pool.map(run, [[*tester, "--compression-type", codec] for codec in CODECS])
            eventually("the testers create their topics", lambda: len(topics()) == len(CODECS))
            for topic in topics():
                self.cube.alter(topic, EAGER)
        for codec, output in zip(CODECS, outputs, strict=True):
            with self.subTest(codec):
                # The tester compares the last values, and would also pass without any compaction.
                consumed = int(re.findall(r"(\d+) rows of data consumed", output)[0])
                print(f"{codec}: {messages} messages were compacted to {consumed}")
                self.assertLessEqual(consumed, messages // duplicates)

    def test_connect_restores_connectors_and_offsets(self) -> None:
        connect = Connect(self.cube)
        with running("connect", connect.worker) as worker:
            for number in range(1, 4):
                connect.configure(batch_size=number)
                connect.copy(f"line {number}\n")
            idle = {"connector.class": "FileStreamSink", "file": "/dev/null", "topics": "lines"}
            connect.request("PUT", "deleted/config", idle)
            connect.request("DELETE", "deleted")
            worker.kill()
        for topic in TOPICS.values():
            self.compact(topic)
        self.kill_each_peer()
        with running("connect-again", connect.worker):
            connect.copy("last line\n")
            self.assertCountEqual(connect.request("GET", ""), ["source", "sink"])
            self.assertEqual(connect.request("GET", "source/config")["batch.size"], "3")
        self.assertEqual(connect.sink.read_text(), connect.source.read_text())

    def publish(self, keys: range, values: list[str]) -> None:
        """Publishes each value for each key, and waits until Streams has committed them."""
        producer = Producer({"bootstrap.servers": self.cube.servers, "enable.idempotence": True, "log_level": 0})
        for value in values:
            for key in keys:
                producer.produce("numbers", value, str(key), key % PARTITIONS)
        self.assertEqual(producer.flush(120), 0)
        count = len(self.keys("numbers"))
        partitions = [TopicPartition("numbers", partition) for partition in range(PARTITIONS)]
        with closing(consumer(self.cube, "sums")) as group:
            eventually("Streams commits", lambda: sum(one.offset for one in group.committed(partitions, 120)) == count)

    @contextmanager
    def streams(self, name: str) -> Iterator[None]:
        """Runs Sums without local state, and kills it afterwards."""
        command = java("tests/kafka/sums/Sums.java", self.cube.servers, str(self.cube.directory / name), jars="streams")
        with running(name, command) as process:
            yield
            process.kill()

    def test_streams_restores_its_store(self) -> None:
        for topic in ["numbers", "sums"]:
            self.cube.create(topic, PARTITIONS)
        deleted = range(100)
        kept = range(100, 300)
        with self.streams("sums"):
            self.publish(range(300), ["1"] * 20)
            # This peer has the values, and misses their tombstones.
            self.faults.local("stop", self.labels[0], "--kill")
            self.publish(deleted, ["delete"])
            self.publish(kept, ["1"] * 20)
        self.compact(CHANGELOG)
        self.cube.alter(CHANGELOG, {"delete.retention.ms": "1000"})
        eventually("the tombstones are gone", lambda: len(self.keys(CHANGELOG)) == len(kept))
        self.faults.local("start", self.labels[0])
        self.kill_each_peer()
        with self.streams("sums-again"):
            self.publish(range(300), ["1000"])
        sums = {int(message.key() or b""): message.value() for message in self.cube.messages("sums")}
        self.assertEqual(sums, dict.fromkeys(deleted, b"1000") | dict.fromkeys(kept, b"1040"))


if __name__ == "__main__":
    unittest.main(verbosity=2)

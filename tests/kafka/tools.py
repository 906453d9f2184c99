"""Kafka's own tools do their jobs on three peers."""

import unittest

from clusters import Cluster, eventually, hcube, java, kafka, run, running
from confluent_kafka import (
    OFFSET_INVALID,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from connect import Connect


def tool(cluster: Cluster, name: str, arguments: str, text: str = "") -> str:
    return run(java(f"org.apache.kafka.tools.{name}", "--bootstrap-server", cluster.servers, *arguments.split()), text)


def consumer(cluster: Cluster, group: str) -> Consumer:
    return Consumer({"bootstrap.servers": cluster.servers, "group.id": group, "enable.auto.commit": False})


def read(cluster: Cluster, topic: str, count: int) -> list[object]:
    reader = consumer(cluster, "reader")
    reader.assign([TopicPartition(topic, 1, 0)])
    messages = reader.consume(count, 120)
    reader.close()
    return [(one.offset(), one.key(), one.value(), one.headers(), one.timestamp()) for one in messages]


def committed(member: Consumer) -> int | None:
    try:
        return member.committed([TopicPartition("orders", 1)], 60)[0].offset
    except KafkaException:
        return None


class Tools(unittest.TestCase):
    def setUp(self) -> None:
        self.cube = self.enterContext(hcube(3))

    def test_command_line(self) -> None:
        cube = self.cube
        tool(cube, "TopicCommand", "--create --topic t --partitions 1 --config cleanup.policy=compact")
        tool(cube, "ConsoleProducer", "--topic t --reader-property parse.key=true", "1\tone\n2\ttwo\n")
        tool(cube, "TopicCommand", "--alter --topic t --partitions 2")
        configs = java("kafka.admin.ConfigCommand", "--bootstrap-server", cube.servers, "--topic", "t")
        run([*configs, "--alter", "--add-config", "retention.ms=3600000"])
        self.assertIn("retention.ms=3600000", run([*configs, "--describe"]))
        self.assertRegex(tool(cube, "TopicCommand", "--describe --topic t"), "PartitionCount: 2.*policy=compact")
        self.assertRegex(tool(cube, "LogDirsCommand", "--describe"), '"partition":"t-0","size":[1-9]')
        groups = "consumer.group.ConsumerGroupCommand"
        for protocol in ["classic", "consumer"]:
            options = f"--group g --from-beginning --max-messages 2 --command-property group.protocol={protocol}"
            self.assertIn("one\ntwo\n", tool(cube, "consumer.ConsoleConsumer", f"--topic t {options}"))
            self.assertRegex(tool(cube, groups, "--describe --group g"), "g +t +0 +2 +2 +0")
            tool(cube, groups, "--reset-offsets --group g --topic t --to-earliest --execute")
        self.assertEqual(tool(cube, groups, "--list"), "g\n")
        tool(cube, groups, "--delete --group g")
        self.assertEqual(tool(cube, groups, "--list"), "")
        tool(cube, "TopicCommand", "--delete --topic t")
        self.assertNotIn("t", cube.admin().list_topics().topics)

    def test_connect_continues_after_a_restart(self) -> None:
        connect = Connect(self.cube)
        with running("connect", connect.worker):
            connect.configure()
            connect.copy("one\ntwo\n")
        with running("connect-again", connect.worker):
            connect.copy("three\n")
        self.assertEqual(connect.sink.read_text(), connect.source.read_text())

    def test_streams_passes_its_smoke_test(self) -> None:
        results = ["echo", "max", "min", "min-suppressed", "min-raw", "dif", "sum", "sws-raw", "sws-suppressed"]
        for topic in ["data", *results, "cnt", "avg", "tagg"]:
            self.cube.create(topic, 3)
        settings = {
            "bootstrap.servers": self.cube.servers,
            "processing.guarantee": "at_least_once",
            "state.dir": self.cube.directory / "state",
            "commit.interval.ms": 1000,
        }
        file = self.cube.properties("streams", settings)
        smoke_test = java("org.apache.kafka.streams.tests.StreamsSmokeTest", file, jars="streams")
        with running("streams", [*smoke_test, "process"]):
            self.assertRegex(run([*smoke_test, "run"]), "(?s)ALL-RECORDS-DELIVERED.*SUCCESS")

    def test_mirror_maker_moves_messages_settings_and_groups(self) -> None:
        self.mirror(self.enterContext(kafka(1)), self.cube)

    def test_mirror_maker_moves_them_back_to_kafka(self) -> None:
        self.mirror(self.cube, self.enterContext(kafka(1)))

    def mirror(self, old: Cluster, new: Cluster) -> None:
        old.create("orders", 2, {"cleanup.policy": "compact"})
        producer = Producer({"bootstrap.servers": old.servers})
        for number in range(100):
            producer.produce("orders", f"order {number}" if number else None, str(number), 1, headers={"a": "b"})
        producer.flush()
        billing = consumer(old, "billing")
        eventually("a coordinator", lambda: committed(billing))
        billing.commit(offsets=[TopicPartition("orders", 1, 100)], asynchronous=False)
        billing.close()
        with open("examples/kafka/mirror-maker.properties") as example:
            settings = example.read().replace("kafka:9092", old.servers).replace("127.0.0.1:8000", new.servers)
        if len(new.ports) == 1:
            for topic in ["", "checkpoints.topic.", "offset-syncs.topic."]:
                settings += f"{topic}replication.factor = 1\n"
            for topic in ["offset", "status", "config"]:
                settings += f"{topic}.storage.replication.factor = 1\n"
        file = old.directory / "mirror-maker.properties"
        file.write_text(settings)
        command = java("org.apache.kafka.connect.mirror.MirrorMaker", str(file), "--clusters", "hcube")
        with running("mirror-maker", command):
            moved = consumer(new, "billing")
            eventually("the group", lambda: committed(moved) == 100)
            moved.close()
        copies = read(new, "orders", 100)
        self.assertEqual((len(copies), copies), (100, read(old, "orders", 100)))
        self.assertRegex(tool(new, "TopicCommand", "--describe --topic orders"), "Count: 2.*policy=compact")


class Transactions(unittest.TestCase):
    """With librdkafka, which has the protocol before KIP-890. Each test has a topic, an id and a group of its name."""

    cube: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.cube = cls.enterClassContext(hcube(3))

    def setUp(self) -> None:
        self.name = self.id().rpartition(".")[2]
        self.cube.create(self.name, 2)

    def producer(self, suffix: str = "", timeout_ms: int = 60_000) -> Producer:
        settings = {"transactional.id": self.name + suffix, "transaction.timeout.ms": timeout_ms, "log_level": 0}
        producer = Producer({"bootstrap.servers": self.cube.servers, **settings})
        producer.init_transactions(60)
        return producer

    def begin(self, producer: Producer, value: str) -> None:
        """Leaves a transaction open, with the value in both partitions."""
        producer.begin_transaction()
        for partition in range(2):
            producer.produce(self.name, value, partition=partition)
        self.assertEqual(producer.flush(60), 0)

    def reader(self, isolation: str = "read_committed") -> Consumer:
        settings = {"isolation.level": isolation, "enable.partition.eof": True, "enable.auto.commit": False}
        reader = Consumer({"bootstrap.servers": self.cube.servers, "group.id": self.name, "fetch.wait.max.ms": 50, **settings})
        self.addCleanup(reader.close)
        return reader

    def expect(self, isolation: str, values: dict[int, str], end: int) -> None:
        """Both partitions have these values at these offsets. `end` is their end offset, and the position of a reader."""
        reader = self.reader(isolation)
        for partition in range(2):
            start = TopicPartition(self.name, partition, 0)
            # Kafka writes markers after its response.
            eventually(f"the end is {end}", lambda: reader.get_watermark_offsets(start, 60)[1] >= end)  # noqa: B023
            self.assertEqual(reader.get_watermark_offsets(start, 60), (0, end))
            reader.assign([start])
            found = {}
            while (message := reader.poll(60)) is not None and not message.error():
                found[message.offset()] = (message.value() or b"").decode()
            assert message is not None, "the partition does not end"
            self.assertEqual((found, message.error(), message.offset()), (values, KafkaError._PARTITION_EOF, end))
            self.assertEqual(reader.position([start])[0].offset, end or OFFSET_INVALID)

    def test_commit_and_abort(self) -> None:
        producer = self.producer()
        self.begin(producer, "first")
        self.expect("read_committed", {}, 0)
        self.expect("read_uncommitted", {0: "first"}, 1)
        producer.commit_transaction(60)
        self.expect("read_committed", {0: "first"}, 2)
        self.begin(producer, "aborted")
        producer.abort_transaction(60)
        self.expect("read_committed", {0: "first"}, 4)
        self.begin(producer, "last")
        producer.commit_transaction(60)
        self.expect("read_committed", {0: "first", 4: "last"}, 6)
        self.expect("read_uncommitted", {0: "first", 2: "aborted", 4: "last"}, 6)

    def test_an_open_transaction_delays_later_ones(self) -> None:
        slow = self.producer("-slow")
        fast = self.producer("-fast")
        self.begin(slow, "slow")
        self.begin(fast, "fast")
        fast.commit_transaction(60)
        self.expect("read_uncommitted", {0: "slow", 1: "fast"}, 3)
        self.expect("read_committed", {}, 0)
        slow.abort_transaction(60)
        self.expect("read_committed", {1: "fast"}, 4)

    def test_a_new_producer_fences_the_old_one(self) -> None:
        old = self.producer()
        self.begin(old, "old")
        new = self.producer()
        self.expect("read_committed", {}, 2)
        self.begin(new, "new")
        with self.assertRaises(KafkaException) as refusal:
            old.commit_transaction(60)
        self.assertEqual(refusal.exception.args[0].code(), KafkaError._FENCED)
        new.commit_transaction(60)
        self.expect("read_committed", {2: "new"}, 4)

    def test_a_timeout_aborts(self) -> None:
        producer = self.producer(timeout_ms=3000)
        self.begin(producer, "late")
        self.expect("read_committed", {}, 2)
        with self.assertRaises(KafkaException) as refusal:
            producer.commit_transaction(60)
        self.assertEqual(refusal.exception.args[0].code(), KafkaError._FENCED)
        self.expect("read_committed", {}, 2)

    def test_a_timeout_above_the_maximum_is_refused(self) -> None:
        with self.assertRaises(KafkaException) as refusal:
            self.producer(timeout_ms=3_600_000)
        self.assertEqual(refusal.exception.args[0].code(), KafkaError.INVALID_TRANSACTION_TIMEOUT)

    def test_offsets_follow_their_transaction(self) -> None:
        producer = self.producer()
        stable = self.reader()
        unstable = self.reader("read_uncommitted")

        def send(offset: int) -> None:
            self.begin(producer, "copy")
            producer.send_offsets_to_transaction([TopicPartition(self.name, 0, offset)], stable.consumer_group_metadata(), 60)

        def offset(reader: Consumer, seconds: int = 60) -> int:
            return reader.committed([TopicPartition(self.name, 0)], seconds)[0].offset

        send(1)
        self.assertEqual(offset(unstable), OFFSET_INVALID)
        producer.commit_transaction(60)
        self.assertEqual(offset(stable), 1)
        send(2)
        self.assertEqual(offset(unstable), 1)
        # librdkafka repeats the request while the response is UNSTABLE_OFFSET_COMMIT.
        with self.assertRaises(KafkaException):
            offset(stable, 2)
        producer.abort_transaction(60)
        self.assertEqual(offset(stable), 1)
        send(3)
        self.producer()
        self.assertEqual(offset(stable), 1)


if __name__ == "__main__":
    unittest.main(verbosity=2)

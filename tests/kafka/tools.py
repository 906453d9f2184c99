"""Kafka's own tools do their jobs on three peers."""

import unittest

from clusters import Cluster, eventually, hcube, java, kafka, run, running
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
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

    def test_transactions_are_refused(self) -> None:
        producer = Producer({"bootstrap.servers": self.cube.servers, "transactional.id": "t", "log_level": 0})
        with self.assertRaises(KafkaException) as refusal:
            producer.init_transactions(20)
        self.assertTrue(refusal.exception.args[0].fatal(), refusal.exception)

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


if __name__ == "__main__":
    unittest.main(verbosity=2)

"""Programs that process exactly once do so while peers are paused, killed, added and removed. None of them may die or hang."""

import itertools
import os
import random
import re
import subprocess
import sys
import threading
import time
import unittest
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from typing import NamedTuple
from unittest.mock import patch

from clusters import (
    SHORT_LIVED,
    TOOLS,
    Cluster,
    eventually,
    free_port,
    hcube,
    java,
    run,
    running,
)
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.cimpl import NewTopic
from connect import Connect
from faults import Faults
from tools import consumer, tool

SEED = int(os.environ.get("SEED") or random.randrange(10**6))
ROUNDS = int(os.environ.get("ROUNDS") or 1)
FAULTS = ["pause", "pause", "kill", "kill", "kill", "scale", "scale"]
PARTITIONS = 6
KEYS = 60
INPUTS_PER_SECOND = 200
# The longest time without output. It includes the replacement of a killed client.
GAP_SECONDS_MAX = 60
JVM = [*SHORT_LIVED, "-Xmx512m", "-Dorg.slf4j.simpleLogger.showDateTime=true", "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS"]


class Output(NamedTuple):
    partition: int
    offset: int
    key: bytes
    number: int

    @staticmethod
    def of(message: Message) -> "Output":
        return Output(message.partition() or 0, message.offset() or 0, message.key() or b"", int(message.value() or b""))


@contextmanager
def repeating(step: Callable[[], object]) -> Iterator[None]:
    stop = threading.Event()

    def repeat() -> None:
        while not stop.is_set():
            step()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


class Reader:
    """Reads the committed messages of a topic during the faults."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.topic = topic
        self.outputs: list[Output] = []
        self.read_at = 0.0
        self.longest_gap = 0.0
        self.consumer = Consumer({"bootstrap.servers": cluster.servers, "group.id": "unused", "enable.auto.commit": False, "log_level": 0})
        self.consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])

    def poll(self) -> None:
        for message in self.consumer.consume(10_000, 0.2):
            if message.error():
                print(f"reader of {self.topic}: {message.error()}")
                continue
            if self.outputs:
                self.longest_gap = max(self.longest_gap, time.monotonic() - self.read_at)
            self.read_at = time.monotonic()
            self.outputs.append(Output.of(message))


class FivePeers(unittest.TestCase):
    peers = 5

    def start_hypercube(self, *options: str) -> Cluster:
        cube = self.enterContext(hcube(self.peers, *options))
        self.faults = Faults(cube, SEED, FAULTS)
        self.addCleanup(lambda: (TOOLS / f"{self.name}-peers.log").write_text(self.faults.local("logs")))
        return cube

    def setUp(self) -> None:
        self.name = self.id().partition(".")[2]
        self.cube = self.start_hypercube()
        self.clients: dict[str, subprocess.Popen[bytes]] = {}
        self.producer = Producer({"bootstrap.servers": self.cube.servers, "enable.idempotence": True, "log_level": 0})
        self.addCleanup(delattr, self, "producer")
        self.inputs = 0

    def create(self, *topics: str) -> None:
        admin = self.cube.admin()
        for creation in admin.create_topics([NewTopic(topic, PARTITIONS) for topic in topics]).values():
            creation.result()

    def start(self, client: str, command: list[str]) -> None:
        self.clients[client] = self.enterContext(running(f"{self.name}-{client}", command))

    def log(self, client: str) -> str:
        return (TOOLS / f"{self.name}-{client}.log").read_text()

    def kill(self, client: str) -> None:
        process = self.clients.pop(client)
        process.kill()
        process.wait()

    def wait(self, what: str, holds: Callable[[], object]) -> None:
        def holds_with_all_clients() -> object:
            for client, process in self.clients.items():
                if process.poll() is not None:
                    self.fail(f"{client} ended with status {process.returncode}: {self.log(client)[-3000:]}")
            return holds()

        try:
            eventually(what, holds_with_all_clients)
        except TimeoutError as error:
            raise TimeoutError(self.progress()) from error

    def progress(self) -> str:
        """Shows whether the inputs, a transaction, a group or the reader is stuck."""
        endpoint = self.faults.peers()[0]["endpoint"]
        lists = [self.faults.command(endpoint, kind, "list", "-o", "json") for kind in ["transaction", "group"]]
        return f"{self.producer.flush(0)} of {self.inputs} inputs are not acknowledged\ntransactions: {lists[0]}\ngroups: {lists[1]}"

    def read(self, topic: str) -> Reader:
        reader = Reader(self.cube, topic)
        self.addCleanup(reader.consumer.close)
        self.enterContext(repeating(reader.poll))
        return reader

    def feeding(self, publish: Callable[[int], object]) -> Callable[[], None]:
        """A step that publishes the next numbers, for `repeating`."""

        def step() -> None:
            for _ in range(INPUTS_PER_SECOND // 20):
                publish(self.inputs)
                self.inputs += 1
            time.sleep(1 / 20)

        return step

    def publish(self, number: int) -> None:
        self.producer.produce("numbers", str(number), str(number))

    def catch_up(self, reader: Reader) -> None:
        count = max(self.inputs, 1)
        self.wait(f"{reader.topic} has {count} messages", lambda: len(reader.outputs) >= count)

    def inject_faults(self) -> None:
        print(f"\n{time.strftime('%T')}: faults with SEED={SEED}")
        count = itertools.count()
        self.faults.inject(lambda: next(count) == ROUNDS * len(FAULTS))

    def inject(self, reader: Reader) -> None:
        self.catch_up(reader)
        self.inject_faults()
        self.catch_up(reader)

    def outputs(self, reader: Reader) -> list[Output]:
        """The whole topic. The reader must have seen the same during the faults."""
        stored = sorted(Output.of(message) for message in self.cube.messages(reader.topic))
        self.wait(f"the reader of {reader.topic} reaches the end", lambda: len(reader.outputs) >= len(stored))
        print(f"{reader.topic}: {len(stored)} messages, and none for at most {reader.longest_gap:.1f} s")
        self.assert_once(reader.outputs, stored)
        self.assertLess(reader.longest_gap, GAP_SECONDS_MAX)
        return stored

    def assert_once(self, found: Iterable[object], expected: Iterable[object]) -> None:
        difference = Counter(found)
        difference.subtract(expected)
        surplus = list(+difference)
        missing = list(-difference)
        if surplus or missing:
            self.fail(f"{len(surplus)} are surplus: {surplus[:20]}; {len(missing)} are missing: {missing[:20]}")

    def assert_copied(self, reader: Reader) -> None:
        self.catch_up(reader)
        self.assert_once((output.number for output in self.outputs(reader)), range(self.inputs))

    def test_librdkafka_copiers(self) -> None:
        self.create("numbers", "copies")
        copier = [sys.executable, "-Bu", "tests/kafka/copier.py", self.cube.servers, "numbers", "copies"]
        for name in ["first", "second", "third"]:
            self.start(name, [*copier, name])
        reader = self.read("copies")
        with repeating(self.feeding(self.publish)):
            self.inject(reader)
            self.kill("first")
            self.start("successor", [*copier, "first"])
            time.sleep(1)
        self.assert_copied(reader)

    def copies(self, client: str) -> None:
        """Waits for another commit of a TransactionalMessageCopier."""

        def total() -> int:
            return max(map(int, re.findall(r'"totalProcessed":(\d+)', self.log(client))), default=0)

        before = total()
        self.wait(f"{client} commits", lambda: total() > before)

    def test_java_copiers(self) -> None:
        self.create("numbers", "copies")
        # This copier ends at the end offsets that it found at its start. It gets more than it can copy.
        for number in range(600_000 * ROUNDS):
            while number % 1000 == 0 and len(self.producer) > 50_000:
                self.producer.poll(0.01)
            self.producer.produce("numbers", str(number), partition=number % PARTITIONS)
        self.assertEqual(self.producer.flush(120), 0)
        options = "--input-topic numbers --input-partition 0 --output-topic copies --consumer-group copiers --transaction-size 20"
        options += f" --group-mode --use-group-metadata --enable-random-aborts --broker-list {self.cube.servers} --transactional-id"
        copier = java("org.apache.kafka.tools.TransactionalMessageCopier", *options.split(), options=JVM)
        for name in ["first", "second"]:
            self.start(name, [*copier, name])
        reader = self.read("copies")
        self.inject(reader)
        for name in self.clients:
            self.copies(name)
        self.kill("first")
        self.start("successor", [*copier, "first"])
        self.copies("successor")
        for name in list(self.clients):
            self.kill(name)
        for name in ["first", "second"]:
            Producer({"bootstrap.servers": self.cube.servers, "transactional.id": name, "log_level": 0}).init_transactions(60)
        with closing(consumer(self.cube, "copiers")) as group:
            ends = group.committed([TopicPartition("numbers", partition) for partition in range(PARTITIONS)], 60)
        # Each partition has a copy of each input below its committed offset, in the same order.
        outputs = self.outputs(reader)
        numbers = [offset * PARTITIONS + end.partition for end in ends for offset in range(end.offset)]
        self.assert_once((output.number for output in outputs), numbers)
        self.assertTrue([output.number for output in outputs] == numbers, "the copies are in another order")

    def test_streams(self) -> None:
        self.create("numbers", "sums")

        def start(name: str) -> None:
            state = str(self.cube.directory / name)
            self.start(name, java("tests/kafka/sums/Sums.java", self.cube.servers, state, "exactly_once_v2", jars="streams", options=JVM))

        start("first")
        reader = self.read("sums")
        with repeating(self.feeding(lambda number: self.producer.produce("numbers", "1", str(number % KEYS)))):
            self.inject(reader)
            # The successor has another transactional id, so the open transaction must time out. It restores the sums from the changelog.
            self.kill("first")
            start("successor")
            time.sleep(1)
        self.catch_up(reader)
        sums = [(b"%d" % (number % KEYS), number // KEYS + 1) for number in range(self.inputs)]
        self.assert_once(((output.key, output.number) for output in self.outputs(reader)), sums)

    def test_streams_passes_its_exactly_once_test(self) -> None:
        self.create("data", "echo", "min", "sum", "repartition", "max", "cnt")

        def command(name: str, mode: str) -> list[str]:
            settings = {"bootstrap.servers": self.cube.servers, "processing.guarantee": "exactly_once_v2", "session.timeout.ms": 10_000}
            file = self.cube.properties(name, {**settings, "state.dir": self.cube.directory / name})
            return java("org.apache.kafka.streams.tests.StreamsEosTest", file, mode, jars="streams", options=JVM)

        def count(topic: str) -> int:
            return sum(1 for _ in self.cube.messages(topic))

        def stop(*names: str) -> None:
            for name in names:
                process = self.clients.pop(name)
                process.terminate()
                process.wait(120)

        self.start("driver", command("driver", "run"))
        for name in ["first", "second"]:
            self.start(name, command(name, "process-complex"))
        self.wait("the first commit", lambda: count("cnt"))
        self.inject_faults()
        self.kill("first")
        self.start("successor", command("successor", "process-complex"))
        stop("driver")
        # The verifier ignores the inputs after the committed offsets.
        inputs = count("data")
        self.wait(f"cnt has {inputs} messages", lambda: count("cnt") >= inputs)
        stop("second", "successor")
        self.assertIn("ALL-RECORDS-DELIVERED", run(command("verifier", "verify-complex")))
        for name in ["first", "second", "successor"]:
            # The program would have started Streams again.
            self.assertNotIn("EOS-TEST-CLIENT-EXCEPTION", self.log(name))
        print(f"{inputs} inputs")

    def flink(self, naming: str) -> None:
        self.create("numbers", "copies")
        # Flink loads the classes of a job by name, so Java cannot run the source file.
        classes = str(self.cube.directory / "classes")
        run(["javac", "-proc:none", "-cp", f"{TOOLS}/flink/*", "-d", classes, "tests/kafka/flink/Failing.java"])
        options = [*JVM, f"-Djava.io.tmpdir={self.cube.directory}"]
        job = ["-cp", f"{TOOLS}/flink/*:{classes}", "Failing", self.cube.servers, "numbers", "copies", naming]
        self.start("job", java(*job, options=options))
        reader = self.read("copies")
        with repeating(self.feeding(self.publish)):
            self.inject(reader)
        self.assert_copied(reader)
        failures = re.findall(r"to FAILED with failure cause:\n(.*(?:\n(?:\t|Caused by).*)*)", self.log("job"))
        print(f"the job's tasks failed {len(failures)} times")
        self.assertTrue(failures)
        self.assertEqual([failure for failure in failures if "deliberate failure" not in failure], [])

    def test_flink_with_a_new_id_for_each_checkpoint(self) -> None:
        self.flink("INCREMENTING")

    def test_flink_with_a_pool_of_ids(self) -> None:
        self.flink("POOLING")

    def test_connect(self) -> None:
        self.create("lines")
        connect = Connect(self.cube, exactly_once=True)
        self.start("first", connect.worker)
        source = {"connector.class": "FileStreamSource", "file": str(connect.source), "topic": "lines"}
        connect.request("PUT", "source/config", {**source, "exactly.once.support": "required"})
        reader = self.read("lines")
        with connect.source.open("a", buffering=1) as file, repeating(self.feeding(lambda number: file.write(f"{number}\n"))):
            self.inject(reader)
            self.kill("first")
            self.start("successor", connect.worker)
            time.sleep(1)
        self.assert_copied(reader)


class SevenPeers(FivePeers):
    peers = 7


class OneAddress(FivePeers):
    def start_hypercube(self, *options: str) -> Cluster:
        port = free_port()
        self.enterContext(patch.dict(os.environ, HCUBE_SHARED_HOSTS=f"127.0.0.1:{port}"))
        cube = super().start_hypercube("--tls", *options)
        token = cube.directory / "token"
        rights = ["--can", "create,publish,subscribe", "--topics", "*"]
        token.write_text(self.faults.command(self.faults.peers()[0]["endpoint"], "token", "create", "test", *rights))
        # The last port is that of an added peer.
        arguments = map(str, [cube.directory / "hypercube/ca.crt", token, port, *cube.ports, cube.ports[-1] + 1])
        self.enterContext(running("balancer", [sys.executable, "-B", "tests/kafka/balancer.py", *arguments]))
        balanced = replace(cube, ports=[port])
        self.assertEqual({broker.port for broker in balanced.admin().list_topics(timeout=60).brokers.values()}, {port})
        return balanced


class Command(unittest.TestCase):
    def table(self, arguments: str) -> list[dict[str, str]]:
        head, *rows = (line.split("\t") for line in tool(self.cube, "TransactionsCommand", arguments).splitlines())
        return [{name.strip(): cell.strip() for name, cell in zip(head, row, strict=True)} for row in rows]

    def states(self, arguments: str = "") -> dict[str, str]:
        return {row["TransactionalId"]: row["TransactionState"] for row in self.table(f"list {arguments}")}

    def test_lists_describes_and_terminates(self) -> None:
        self.cube = self.enterContext(hcube(3))
        self.cube.create("t", 1)
        settings = {"bootstrap.servers": self.cube.servers, "transaction.timeout.ms": 600_000, "log_level": 0}
        producers = {name: Producer({**settings, "transactional.id": name}) for name in ["committed", "aborted", "open", "empty"]}
        for name, producer in producers.items():
            producer.init_transactions(60)
            if name != "empty":
                producer.begin_transaction()
                producer.produce("t", name)
                self.assertEqual(producer.flush(60), 0)
        producers["committed"].commit_transaction(60)
        producers["aborted"].abort_transaction(60)
        self.assertEqual(self.states(), {"committed": "CompleteCommit", "aborted": "CompleteAbort", "open": "Ongoing", "empty": "Empty"})
        self.assertEqual(self.states("--transactional-id-pattern op.*"), {"open": "Ongoing"})
        self.assertNotIn("open", self.states("--duration-filter 600000"))

        [described] = self.table("describe --transactional-id open")
        expected = {"TransactionState": "Ongoing", "TransactionTimeoutMs": "600000", "TopicPartitions": "t-0"}
        self.assertEqual({name: described[name] for name in expected}, expected)
        self.assertAlmostEqual(int(described["CurrentTransactionStartTimeMs"]) / 1000, time.time(), delta=300)
        with self.assertRaises(RuntimeError):
            self.table("describe --transactional-id unknown")

        writers = {row["ProducerId"]: row for row in self.table("describe-producers --topic t --partition 0")}
        self.assertCountEqual([row["CurrentTransactionStartOffset"] for row in writers.values()], ["None", "None", "2"])
        writer = writers[described["ProducerId"]]
        self.assertEqual((writer["ProducerEpoch"], writer["CurrentTransactionStartOffset"]), (described["ProducerEpoch"], "2"))
        self.assertAlmostEqual(int(writer["LastTimestamp"]) / 1000, time.time(), delta=300)

        # With this timeout, the tool compares every open transaction with the state of its coordinator.
        leader = self.cube.admin().list_topics("t", 60).topics["t"].partitions[0].leader
        for scope in ["--topic t", f"--broker-id {leader}"]:
            self.assertEqual(self.table(f"find-hanging --max-transaction-timeout 0 {scope}"), [])

        tool(self.cube, "TransactionsCommand", "forceTerminateTransaction --transactionalId open")
        self.assertNotEqual(self.states()["open"], "Ongoing")
        self.assertEqual([message.value() for message in self.cube.messages("t")], [b"committed"])


if __name__ == "__main__":
    unittest.main(verbosity=2)

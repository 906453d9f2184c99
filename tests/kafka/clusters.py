"""Starts hcube, Kafka and their clients on loopback, and stops them again."""

import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    TopicPartition,
)
from confluent_kafka.admin import (  # type: ignore[attr-defined]
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ResourceType,
)
from confluent_kafka.cimpl import NewTopic

TOOLS = Path(os.environ["KAFKA_TOOLS"])
HCUBE = os.environ.get("HCUBE_BIN", "hcube")
# For JVMs that end before their optimizing compiler would pay off.
SHORT_LIVED = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


def java(*arguments: str, jars: str = "tools", options: list[str] = SHORT_LIVED) -> list[str]:
    path = f"{TOOLS}/{jars}/*:{TOOLS}/classes"
    return ["java", *options, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", path, *arguments]


def run(command: list[str], text: str = "") -> str:
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=600, check=False)
    if done.returncode:
        raise RuntimeError(f"{command}: {done.stdout[-3000:]}{done.stderr[-3000:]}")
    return done.stdout


@contextmanager
def running(name: str, command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program in the background, with its output in the file `name`.log."""
    log = TOOLS / f"{name}.log"
    with log.open("w") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:
        try:
            yield process
        finally:
            process.terminate()
            try:
                process.wait(15)
            except subprocess.TimeoutExpired:
                process.kill()


def eventually(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 240
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(f"{what}; see the logs in {TOOLS}")
        time.sleep(0.2)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


@dataclass
class Cluster:
    name: str
    ports: list[int]
    directory: Path
    # Only for Kafka. The peers of hcube are in `hcube local status`.
    pids: list[int] = field(default_factory=list)
    # The settings of librdkafka with which an administrator connects.
    login: dict[str, str] = field(default_factory=dict)

    @property
    def servers(self) -> str:
        return ",".join(f"127.0.0.1:{port}" for port in self.ports)

    def admin(self) -> AdminClient:
        return AdminClient({"bootstrap.servers": self.servers, "log_level": 0, **self.login})

    def create(self, topic: str, partitions: int, settings: dict[str, str] | None = None) -> None:
        admin = self.admin()
        admin.create_topics([NewTopic(topic, partitions, len(self.ports), config=settings or {})])[topic].result()

    def alter(self, topic: str, settings: Mapping[str, str]) -> None:
        entries = [ConfigEntry(*pair, incremental_operation=AlterConfigOpType.SET) for pair in settings.items()]
        resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=entries)
        admin = self.admin()
        admin.incremental_alter_configs([resource])[resource].result()

    def messages(self, topic: str) -> Iterator[Message]:
        """Reads all partitions from the start to the end."""
        partitions = self.admin().list_topics(topic, 60).topics[topic].partitions
        settings = {"group.id": "unused", "enable.partition.eof": True, "fetch.queue.backoff.ms": 10, "log_level": 0}
        with closing(Consumer({"bootstrap.servers": self.servers, "enable.auto.commit": False, **settings})) as reader:
            reader.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in partitions])
            unfinished: set[int | None] = set(partitions)
            while unfinished:
                message = reader.poll(120)
                if message is None:
                    raise TimeoutError(f"partitions {unfinished} of {topic} do not end")
                error = message.error()
                if error is None:
                    yield message
                elif error.code() == KafkaError._PARTITION_EOF:
                    unfinished.discard(message.partition())
                else:
                    raise KafkaException(error)

    def properties(self, name: str, settings: Mapping[str, object]) -> str:
        """Writes a file with settings, and returns its path."""
        path = self.directory / f"{name}.properties"
        path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return str(path)


@contextmanager
def hcube(peers: int, *options: str) -> Iterator[Cluster]:
    port = int(os.environ.get("HCUBE_BASE_PORT", 20000 + os.getpid() % 30 * 300))
    with tempfile.TemporaryDirectory() as directory:
        place = ["--dir", f"{directory}/hypercube"]
        run([HCUBE, "local", "up", "--peers", str(peers), "--base-port", str(port), *place, *options])
        try:
            yield Cluster("hcube", list(range(port, port + peers)), Path(directory))
        finally:
            run([HCUBE, "local", "down", *place])


@contextmanager
def kafka(
    brokers: int, options: list[str] = SHORT_LIVED, adjust: Callable[[Cluster, dict[str, object]], None] = lambda *_: None
) -> Iterator[Cluster]:
    """`adjust` can change the settings of each broker."""
    with tempfile.TemporaryDirectory() as directory, ExitStack() as processes:
        cluster = Cluster("Kafka", [free_port() for _ in range(brokers)], Path(directory))
        controllers = [f"127.0.0.1:{free_port()}" for _ in range(brokers)]
        for number, port in enumerate(cluster.ports):
            settings = {
                "process.roles": "broker,controller",
                "node.id": number,
                "controller.quorum.voters": ",".join(f"{id}@{at}" for id, at in enumerate(controllers)),
                "controller.listener.names": "CONTROLLER",
                "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://{controllers[number]}",
                "log.dirs": f"{directory}/{number}",
                "min.insync.replicas": brokers // 2 + 1,
                "offsets.topic.replication.factor": brokers,
                "transaction.state.log.replication.factor": brokers,
                "transaction.state.log.min.isr": brokers // 2 + 1,
            }
            adjust(cluster, settings)
            file = cluster.properties(f"broker-{number}", settings)
            run(java("kafka.tools.StorageTool", "format", "-t", "aGN1YmUtYmVuY2gtMDAwMQ", "-c", file))
            broker = processes.enter_context(running(f"broker-{number}", java("kafka.Kafka", file, options=options)))
            cluster.pids.append(broker.pid)
        eventually("Kafka starts", lambda: len(cluster.admin().list_topics(timeout=200).brokers) == brokers)
        yield cluster

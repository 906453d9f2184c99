"""Measures how work in the background delays a publisher, on one server: a read of cold data, the check of all files, a compaction,
and a copy to a new peer. Also measures reads by key. Kafka takes part in the read and the compaction.

  tests/bench/run background [OPTION]...

  --mib N              size of the topic, which has one partition; 4096 by default
  --keys N             1000000 by default. Each key is published once, and the other messages have random keys
  --value-bytes N      1024 by default
  --rounds N           3 by default
  --systems NAME...    hcube, kafka or both

The topic is loaded first. Compaction is switched on when the server is idle. The data is in TMPDIR, and needs up to twice the
size of the topic.
Ctrl-C stops the server and removes its data.
"""

import argparse
import itertools
import os
import random
import re
import socket
import statistics
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path

from clusters import HCUBE, TOOLS, Cluster, hcube, kafka, run
from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from faults import Faults

MIB = 1 << 20
TOPIC = "table"
# As in Kafka's start script.
JVM = ["-Xms1G", "-Xmx1G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"]
# Without the maximum lag, the dirty ratio would prevent the last passes over many keys.
COMPACT = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1000", "file.delete.delay.ms": "0"}
# A server that reads and writes less than this for IDLE_SECONDS is idle. Both systems look for work at least so often.
IDLE_BYTES = 8 * MIB
IDLE_SECONDS = 15
PUBLISHES_PER_SECOND = 200
BASELINE_SECONDS = 10
WAIT_SECONDS_MAX = 3600
READS = 3000
# The values of all rounds, by title and system.
FIGURES: defaultdict[str, defaultdict[str, list[float]]] = defaultdict(lambda: defaultdict(list))


class Server:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.proc = Path(f"/proc/{cluster.pids[0] if cluster.pids else Faults(cluster, 0).peers()[0]['pid']}")

    def report(self, text: str) -> None:
        print(f"{self.cluster.name}: {text}")

    def record(self, title: str, value: float) -> None:
        self.report(f"{title}: {value:.2f}")
        FIGURES[title][self.cluster.name].append(value)

    def command(self, *words: str) -> None:
        run([HCUBE, *words, "--dir", f"{self.cluster.directory}/hypercube"])

    def drop_cache(self) -> None:
        os.sync()
        for path in self.cluster.directory.rglob("*"):
            with suppress(FileNotFoundError, IsADirectoryError), path.open("rb") as file:
                if path.suffix in {".sorted", ".pinned", ".log"}:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def counter(self, file: str, name: str) -> int:
        return int(re.findall(rf"{name}:\s+(\d+)", (self.proc / file).read_text())[0])

    def anonymous_mib(self) -> float:
        return self.counter("status", "RssAnon") / 1024

    def io_bytes(self) -> int:
        return self.counter("io", "rchar") + self.counter("io", "wchar")

    def disk_mib(self) -> int:
        return int(run(["du", "-sm", str(self.cluster.directory)]).split()[0])

    def wait_until_idle(self) -> None:
        while True:
            before = self.io_bytes()
            time.sleep(IDLE_SECONDS)
            if self.io_bytes() - before < IDLE_BYTES:
                return os.sync()


def percentile(seconds: list[float], share: float) -> float:
    """In milliseconds."""
    return 1000 * sorted(seconds)[int(len(seconds) * share)]


def summary(seconds: list[float]) -> str:
    figures = f"p50 {percentile(seconds, 0.5):.3f}, p99 {percentile(seconds, 0.99):.3f}, max {1000 * max(seconds):.1f}"
    return f"{figures} ms of {len(seconds)}"


def load(cluster: Cluster, messages: int, keys: int, value_bytes: int) -> None:
    chance = random.Random(0)
    values = [chance.randbytes(value_bytes).hex()[:value_bytes].encode() for _ in range(1000)]
    producer = Producer({"bootstrap.servers": cluster.servers, "enable.idempotence": True, "linger.ms": 50})
    for number in range(messages):
        while number % 1000 == 0 and len(producer) > 50_000:
            producer.poll(0.005)
        producer.produce(TOPIC, values[number % len(values)], b"%d" % (number if number < keys else chance.randrange(keys)))
    producer.flush()
    # Kafka never compacts its newest segment. With these settings, a late message begins another one.
    cluster.alter(TOPIC, {"segment.ms": "1000"})
    for key in ["probe", "probe", "end"]:
        time.sleep(2 if key == "end" else 0)
        producer.produce(TOPIC, key, key)
        producer.flush()


@contextmanager
def other_publisher(cluster: Cluster) -> Iterator[list[tuple[float, float]]]:
    """Publishes at a fixed rate, without waiting for responses. Yields the times of sending with the latencies."""
    producer = Producer({"bootstrap.servers": cluster.servers, "linger.ms": 0, "socket.nagle.disable": True})
    samples = []
    stop = threading.Event()

    def record(error: KafkaError | None, message: Message) -> None:
        latency = float("inf") if error else message.latency() or 0
        samples.append((time.monotonic() - (message.latency() or 0), latency))

    def publish() -> None:
        for due in itertools.count(time.monotonic(), 1 / PUBLISHES_PER_SECOND):
            while (left := due - time.monotonic()) > 0:
                producer.poll(max(left, 0.001))
            if stop.is_set():
                break
            producer.produce("other", bytes(100), on_delivery=record)
        producer.flush(60)

    thread = threading.Thread(target=publish)
    thread.start()
    try:
        yield samples
    finally:
        stop.set()
        thread.join()


def is_removed(reader: Consumer, offset: int) -> bool:
    reader.assign([TopicPartition(TOPIC, 0, offset)])
    message = reader.poll(10)
    reader.unassign()
    return message is not None and (message.offset() or 0) > offset


@dataclass
class Delay:
    """The publisher's p99 in milliseconds, without and during some work."""

    work: str
    usual: float
    during: float


def beside_publisher(server: Server, name: str, work: Callable[[], float | None], *, compares_later: bool = False) -> Delay:
    """Measures work on files that are not in the page cache. It may return when it has really begun."""
    server.drop_cache()
    with other_publisher(server.cluster) as samples:
        time.sleep(2 if compares_later else 2 + BASELINE_SECONDS)
        called = time.monotonic()
        began = work() or called
        ended = time.monotonic()
        time.sleep(2 + BASELINE_SECONDS if compares_later else 0)
    calm = ended + 2 if compares_later else called - BASELINE_SECONDS
    usual, during = ([latency for sent, latency in samples if start <= sent <= end] for start, end in [(calm, calm + BASELINE_SECONDS), (began, ended)])
    server.report(f"{name}: usually {summary(usual)}; meanwhile {summary(during)}")
    server.record(f"{name}, s", ended - began)
    return Delay(name, percentile(usual, 0.99), percentile(during, 0.99))


def record_delays(server: Server, delays: list[Delay]) -> None:
    """Compares with the calmest time of the round. A stall of the machine in another one would hide the cost of the work."""
    usual = min(delay.usual for delay in delays)
    for delay in delays:
        server.record(f"{delay.work}: p99 of the publisher, ms", delay.during)
        server.record(f"{delay.work}: over its usual p99", delay.during / usual)


def read_all(cluster: Cluster, messages: int) -> None:
    """Another process, because Python would delay the publisher. On a machine of its own, it would take no CPU time from the server."""
    options = ["-C", "-q", "-t", TOPIC, "-o", "beginning", "-c", str(messages), "-f", "", "-X", "queued.max.messages.kbytes=1000000"]
    run(["nice", "-n", "19", "kcat", "-b", cluster.servers, *options, "-X", "queued.min.messages=1000000"])


def compact(server: Server, probe: int) -> float:
    """Both systems rewrite the oldest messages first. They have finished when the last replaced message, `probe`, is gone."""
    cluster = server.cluster
    settings = {"bootstrap.servers": cluster.servers, "group.id": "probe", "enable.auto.commit": False}
    with closing(Consumer({**settings, "fetch.wait.max.ms": 10})) as reader:
        before_mib = peak_mib = server.anonymous_mib()
        before_bytes = server.io_bytes()
        switched = began = time.monotonic()
        cluster.alter(TOPIC, COMPACT)
        for step in itertools.count():
            peak_mib = max(peak_mib, server.anonymous_mib())
            if server.io_bytes() - before_bytes < IDLE_BYTES:
                began = time.monotonic()
            if step % 5 == 0 and is_removed(reader, probe):
                break
            if time.monotonic() - switched > WAIT_SECONDS_MAX:
                raise TimeoutError(f"offset {probe} is still there after {WAIT_SECONDS_MAX} s")
            time.sleep(0.05)
    server.record("compaction: additional memory, MiB", peak_mib - before_mib)
    return began


def get(connection: socket.socket, path: str) -> tuple[float, bytes]:
    """The seconds of a request, and its response. Python's HTTP client would take longer than the server."""
    began = time.perf_counter()
    connection.sendall(f"GET /v1/topics/{TOPIC}/{path} HTTP/1.1\r\nhost: localhost\r\n\r\n".encode())
    response = b""
    while piece := connection.recv(65536):
        response += piece
        head, _, body = response.partition(b"\r\n\r\n")
        if body and len(body) == int(head.partition(b"content-length: ")[2].split()[0]):
            break
    seconds = time.perf_counter() - began
    if not response.startswith(b"HTTP/1.1 200"):
        raise RuntimeError(f"{path}: {response!r}")
    return seconds, body


def read_first_key(server: Server) -> bool:
    """The first read builds the index of the keys. Returns whether that succeeds."""
    before_mib = server.anonymous_mib()
    began = time.monotonic()
    status = HTTPStatus.SERVICE_UNAVAILABLE.value
    while status == HTTPStatus.SERVICE_UNAVAILABLE and time.monotonic() - began < WAIT_SECONDS_MAX:
        with closing(HTTPConnection("127.0.0.1", server.cluster.ports[0], timeout=60)) as connection:
            connection.request("GET", f"/v1/topics/{TOPIC}/keys/0")
            response = connection.getresponse()
            status = response.status
            body = response.read().decode()
    seconds = time.monotonic() - began
    server.report(f"first read by key: {seconds:.2f} s, {server.anonymous_mib() - before_mib:.0f} MiB more memory")
    if status != HTTPStatus.OK:
        server.report(f"reads by key are refused: {body}")
    return status == HTTPStatus.OK


def read(server: Server, offsets: dict[int, int]) -> None:
    chance = random.Random(1)
    by_key: list[float] = []
    by_offset: list[float] = []
    with socket.create_connection(("127.0.0.1", server.cluster.ports[0]), timeout=60) as connection:
        for _ in range(READS):
            # Different keys, so that neither read warms a cache for the other.
            key = chance.randrange(len(offsets))
            offset = offsets[chance.randrange(len(offsets))]
            for times, path, expected in [
                (by_key, f"keys/{key}", offsets[key]),
                (by_offset, f"messages?partition=0&from={offset}&limit=1", offset),
            ]:
                seconds, body = get(connection, path)
                if b'"offset":%d,' % expected not in body:
                    raise RuntimeError(f"{path} lacks offset {expected}: {body!r}")
                times.append(seconds)
    server.record("read by key, p50 in ms", percentile(by_key, 0.5))
    server.record("read by offset, p50 in ms", percentile(by_offset, 0.5))


def measure(cluster: Cluster, messages: int, keys: int, value_bytes: int) -> None:
    for topic in [TOPIC, "other"]:
        cluster.create(topic, 1)
    load(cluster, messages, keys, value_bytes)
    server = Server(cluster)
    server.wait_until_idle()
    delays = [beside_publisher(server, "cold read", lambda: read_all(cluster, messages))]
    if cluster.name == "hcube":
        delays.append(beside_publisher(server, "check of all files", lambda: server.command("cluster", "scrub")))
        # Otherwise the compaction could reuse memory that is left from loading. Kafka's heap has a fixed size.
        faults = Faults(cluster, 0)
        faults.restart(faults.peers()[0]["label"])
        server = Server(cluster)
    server.report(f"loaded, {server.disk_mib()} MiB on disk")
    delays.append(beside_publisher(server, "compaction", lambda: compact(server, probe=messages)))
    server.wait_until_idle()
    left = [(message.key() or b"", message.offset() or 0) for message in cluster.messages(TOPIC)]
    offsets = {int(key): offset for key, offset in left[:-2]}
    server.report(f"{len(left)} messages are left, {server.disk_mib()} MiB on disk")
    if not len(offsets) == len(left) - 2 == keys:
        raise RuntimeError(f"expected one message for each of {keys} keys, and two at the end")
    if cluster.name == "hcube" and read_first_key(server):
        read(server, offsets)
    if cluster.name == "hcube":
        # From its first moments on, each publish waits for both peers.
        delays.append(beside_publisher(server, "copy to a new peer", lambda: server.command("local", "add"), compares_later=True))
    record_delays(server, delays)


def cell(values: list[float]) -> str:
    return f"{statistics.median(values):.3g} ({min(values):.3g} to {max(values):.3g})" if values else ""


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/bench/run background", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--mib", type=int, default=4096)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=1024)
    parser.add_argument("--systems", nargs="+", choices=["kafka", "hcube"], default=["kafka", "hcube"])
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    messages = options.mib * MIB // options.value_bytes
    if messages < options.keys:
        parser.error(f"{messages} messages are too few for {options.keys} keys; raise --mib or lower --value-bytes")
    print(f"{run([HCUBE, '--version']).strip()}, {next(TOOLS.glob('tools/kafka_*.jar')).stem}")
    print(f"{messages} messages of {options.value_bytes} bytes with {options.keys} keys")
    for system in options.systems * options.rounds:
        with hcube(1) if system == "hcube" else kafka(1, JVM) as cluster:
            measure(cluster, messages, options.keys, options.value_bytes)
    print("| | hcube | Kafka |\n|---|---|---|")
    for title, values in FIGURES.items():
        print(f"| {title} | {cell(values['hcube'])} | {cell(values['Kafka'])} |")


if __name__ == "__main__":
    main()

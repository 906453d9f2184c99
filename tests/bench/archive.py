"""Measures the goals of the archive, with SeaweedFS as its S3 server.

  tests/bench/run archive [PART...] [--peers N] [--gib GIB...] [--seconds S] [--rounds N] [--interval S] [--rate MESSAGES]

  latency    p99 of publishing with and without the archive, in turns, with the store in /dev/shm
  loss       the acknowledged messages that a total loss costs, shortly before the next checkpoint
  stored     for each size: further memory of a peer, and the time of a restore beside that of a download
  growth     the size of the store under a steady load with retention. Its interval is 1 s, and its window 10 s

Messages have 1 KiB. The rate is a tenth of the measured peak, unless --rate sets it. `stored` needs five times its size in TMPDIR.
"""

import argparse
import json
import os
import re
import signal
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import quote

from background import MIB, percentile
from clusters import HCUBE, Cluster, eventually, hcube, run, running
from confluent_kafka import KafkaError, Message, Producer

TOPIC = "t"
PARTITIONS = 12
VALUE_BYTES = 1024
VALUES = [os.urandom(VALUE_BYTES) for _ in range(4096)]
PRODUCER = {"enable.idempotence": True, "socket.nagle.disable": True, "queue.buffering.max.messages": 0}
S3_PORT = int(os.environ.get("HCUBE_BASE_PORT", "19000")) + 80


def get(port: int, path: str) -> str:
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        if response.status != HTTPStatus.OK:
            raise RuntimeError(f"{path}: {response.read()!r}")
        return response.read().decode()


@contextmanager
def store(parent: str | None = None, port: int = S3_PORT) -> Iterator[list[str]]:
    """Runs an empty S3 server. Yields the options of `hcube local up` for it, or for a proxy at this port."""
    # A real store takes no CPU time from the peers.
    program = ["nice", "-n", "19", "tests/seaweedfs"]
    with tempfile.TemporaryDirectory(dir=parent) as directory, running("seaweedfs", [*program, directory, str(S3_PORT)]) as server:
        try:
            eventually("SeaweedFS starts", Path(directory, "ready").exists)
            yield ["--archive=s3://archive/bench", f"--store-endpoint=http://127.0.0.1:{port}", f"--credentials={directory}/credentials"]
        finally:
            server.kill()


def objects() -> dict[str, int]:
    """The size of each object."""
    sizes: dict[str, int] = {}
    following = [""]
    while following:
        page = get(S3_PORT, "/archive?list-type=2&prefix=bench/" + (following[0] and f"&continuation-token={quote(following[0])}"))
        sizes |= {key: int(size) for key, size in re.findall(r"<Key>(.*?)</Key>.*?<Size>(\d+)", page)}
        following = re.findall(r"<NextContinuationToken>(.+?)</", page)
    return sizes


def command(cluster: Cluster, *words: str) -> Any:
    return json.loads(run([HCUBE, *words, "--dir", f"{cluster.directory}/hypercube", "-o", "json"]))


def ends(cluster: Cluster) -> list[int]:
    """Waits for all leaders, and returns the offset after each partition."""
    while True:
        found = [it["high_watermark"] for it in json.loads(get(cluster.ports[0], f"/v1/topics/{TOPIC}"))["partitions"]]
        if None not in found:
            return found
        time.sleep(0.02)


def fill(cluster: Cluster, gib: float) -> float:
    """Publishes as fast as possible, and returns the messages a second."""
    count = int(gib * 1024 * MIB / VALUE_BYTES)
    producer = Producer({"bootstrap.servers": cluster.servers, **PRODUCER})
    producer.list_topics(TOPIC, 60)
    start = time.monotonic()
    for number in range(count):
        while number % 1000 == 0 and len(producer) > 50_000:
            producer.poll(0.005)
        producer.produce(TOPIC, VALUES[number % len(VALUES)], partition=number // 100 % PARTITIONS)
    if producer.flush(300) or sum(ends(cluster)) != count:
        raise RuntimeError("messages were not stored")
    return count / (time.monotonic() - start)


@dataclass(slots=True)
class Ack:
    partition: int
    offset: int
    time: float
    latency: float


def publish(cluster: Cluster, rate: float, seconds: float) -> list[Ack]:
    """Publishes at a fixed rate, without waiting for responses."""
    acks = []

    def record(error: KafkaError | None, message: Message) -> None:
        if error:
            raise RuntimeError(str(error))
        acks.append(Ack(message.partition() or 0, message.offset() or 0, time.monotonic(), message.latency() or 0))

    producer = Producer({"bootstrap.servers": cluster.servers, **PRODUCER})
    for partition in range(PARTITIONS):
        producer.produce(TOPIC, "connects", partition=partition)
    producer.flush(60)
    start = time.monotonic()
    for number in range(int(rate * seconds)):
        while time.monotonic() < start + number / rate:
            producer.poll(0.001)
        producer.produce(TOPIC, VALUES[number % len(VALUES)], partition=number // 100 % PARTITIONS, on_delivery=record)
    if producer.flush(60):
        raise RuntimeError("messages were not stored")
    return acks


@contextmanager
def sampled(measure: Callable[[], float], pause: float) -> Iterator[list[float]]:
    samples = [measure()]
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(pause):
            samples.append(measure())

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield samples
        if not thread.is_alive():
            raise RuntimeError("the measurement has failed")
    finally:
        stop.set()
        thread.join()


def memory_of(cluster: Cluster) -> Callable[[], float]:
    """Measures the largest peer, in MiB."""
    files = [Path(f"/proc/{peer['pid']}/status") for peer in command(cluster, "local", "status")["peers"]]
    return lambda: max(int(re.findall(r"RssAnon:\s+(\d+)", file.read_text())[0]) for file in files) / 1024


@contextmanager
def with_topic(peers: int, *options: str) -> Iterator[Cluster]:
    with hcube(peers, *options) as cluster:
        run([HCUBE, "topic", "create", TOPIC, f"--partitions={PARTITIONS}", f"--endpoint=http://127.0.0.1:{cluster.ports[0]}"])
        yield cluster


def latency(options: argparse.Namespace) -> None:
    ratios = []
    for number in range(options.rounds):
        p99 = {}
        for case in sorted(["with", "without"], reverse=bool(number % 2)):
            os.sync()
            with store("/dev/shm") as archive, with_topic(options.peers, *(archive + options.schedule if case == "with" else [])) as cluster:
                # The uploads reach their full size only after an interval.
                publish(cluster, options.rate, options.interval)
                seconds = [ack.latency for ack in publish(cluster, options.rate, options.seconds)]
                uploaded = sum(objects().values()) / MIB
            p99[case] = percentile(seconds, 0.99)
            print(f"  {case}: p50 {percentile(seconds, 0.5):.2f}, p99 {p99[case]:.2f}, max {1000 * max(seconds):.0f} ms; {uploaded:.0f} MiB uploaded")
        ratios.append(p99["with"] / p99["without"])
    print(f"p99 with the archive over without: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}); goal 1.1")


def loss(options: argparse.Namespace) -> None:
    with store() as archive:
        with with_topic(options.peers, *archive, *options.schedule) as cluster:
            with sampled(lambda: json.loads(get(cluster.ports[0], "/v1/archive"))["age_ms"] / 1000, 0.1) as ages:
                acks = publish(cluster, options.rate, 2.9 * options.interval)
            command(cluster, "local", "down", "--kill")
        with hcube(options.peers, *archive, "--restore", "--read-only") as cluster:
            restored = ends(cluster)
    first = min((ack.time for ack in acks if ack.offset >= restored[ack.partition]), default=acks[-1].time)
    print(f"a total loss has cost the last {acks[-1].time - first:.1f} s, and could have cost {max(ages):.1f} s; goal 60")


def download(replicas: int, port: int = S3_PORT) -> float:
    """Saves all objects once for each replica, durably, with four connections each. Returns the seconds."""
    with tempfile.TemporaryDirectory() as directory:
        keys = enumerate(list(objects()) * replicas)
        transfers = "".join(f"url = http://127.0.0.1:{port}/archive/{key}\noutput = {directory}/{number}\n" for number, key in keys)
        os.sync()
        start = time.monotonic()
        run(["curl", "-sSf", "--fail-early", "--noproxy", "*", "-Z", "--parallel-immediate", "--parallel-max", str(4 * replicas), "-K-"], transfers)
        os.sync()
        return time.monotonic() - start


def stored(options: argparse.Namespace) -> None:
    for gib in options.gib:
        with store() as archive:
            with with_topic(options.peers) as cluster:
                fill(cluster, gib)
                # The allocator would keep the memory of that load, and give it to the archive.
                command(cluster, "local", "down")
                command(cluster, "local", "up")
                with sampled(memory_of(cluster), 0.05) as without:
                    publish(cluster, options.rate, 1.2 * options.interval)
                with sampled(memory_of(cluster), 0.05) as beside:
                    start = time.monotonic()
                    command(cluster, "local", "up", *archive, *options.schedule)
                    print(f"  the first upload takes {time.monotonic() - start:.1f} s")
                    publish(cluster, options.rate, 1.2 * options.interval)
                    size = command(cluster, "archive", "checkpoint")["bytes"]
                expected = ends(cluster)
            print(f"{gib} GiB: a peer needs {max(beside) - max(without):.0f} MiB more than its {max(without):.0f}; goal 100")
            # The store can also have objects that this restore point does not need.
            plain = download(min(3, options.peers)) * size / sum(objects().values())
            os.sync()
            start = time.monotonic()
            with hcube(options.peers, *archive, "--restore", "--read-only") as cluster:
                if ends(cluster) != expected:
                    raise RuntimeError("the restore has other offsets")
                took = time.monotonic() - start
            print(f"{gib} GiB: restore of {size / MIB:.0f} MiB in {took:.1f} s, over download in {plain:.1f} s: {took / plain:.2f}; goal 1.5")


def growth(options: argparse.Namespace) -> None:
    with store() as archive, with_topic(options.peers, *archive, "--interval=1s", "--window=10s") as cluster:
        cluster.alter(TOPIC, {"retention.ms": "10000"})
        with sampled(lambda: sum(objects().values()) / MIB, 2) as sizes:
            published = len(publish(cluster, options.rate / 10, 5 * options.seconds)) * VALUE_BYTES / MIB
    peaks = [max(sizes[len(sizes) * part // 5 : len(sizes) * (part + 1) // 5], default=0) for part in range(5)]
    print(f"the store has at most {', '.join(f'{peak:.0f}' for peak in peaks)} MiB in each fifth of {published:.0f} MiB; goal: it stops growing")


def main() -> None:
    parts = {part.__name__: part for part in [latency, loss, stored, growth]}
    parser = argparse.ArgumentParser(prog="tests/bench/run archive", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=list(parts))
    parser.add_argument("--gib", type=float, nargs="+", default=[1, 10])
    for name, default in {"peers": 3, "seconds": 60, "rounds": 5, "interval": 30, "rate": 0}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    if set(options.parts) - set(parts) or min(options.peers, options.seconds, options.rounds, options.interval, options.rate + 1, *options.gib) <= 0:
        parser.error(f"the parts are {', '.join(parts)}, and all numbers must be above 0")
    options.schedule = [f"--interval={options.interval}s"]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    if not options.rate:
        with with_topic(options.peers) as cluster:
            options.rate = fill(cluster, min(1, *options.gib)) / 10
        print(f"a tenth of the peak is {options.rate:.0f} messages a second")
    for name in options.parts:
        parts[name](options)


if __name__ == "__main__":
    main()

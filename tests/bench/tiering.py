"""Measures the goals of tiering, with SeaweedFS as its S3 server.

  tests/bench/run tiering [PART...] [--gib GIB] [--rounds N]

  scaling    3 to 5 and 5 to 3 peers under a light load, with a history and without one, in turns
  restore    a takeover until all partitions have leaders, with the history and with a tenth of it
  cold       one consumer of the archive beside a plain download, and a publisher beside 20 and 100 such consumers. Each
             request to the store takes 50 ms more

It needs five times --gib in TMPDIR.
"""

import argparse
import json
import os
import signal
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from archive import (
    PARTITIONS,
    S3_PORT,
    TOPIC,
    command,
    download,
    ends,
    fill,
    get,
    memory_of,
    publish,
    sampled,
    store,
    with_topic,
)
from background import percentile
from clusters import Cluster, hcube
from distant import distant

TIERING = ["--interval=5s", "--local-retention=5s"]
LIGHT_RATE = 200
REQUEST_SECONDS = 0.05


@contextmanager
def with_history(archive: list[str], gib: float) -> Iterator[Cluster]:
    with with_topic(3, *archive, *TIERING) as cluster:
        if gib:
            fill(cluster, gib)
        command(cluster, "archive", "checkpoint")
        # The eviction and its merges end.
        time.sleep(15)
        os.sync()
        yield cluster


@contextmanager
def light_load(cluster: Cluster) -> Iterator[None]:
    stop = threading.Event()

    def repeat() -> None:
        while not stop.is_set():
            publish(cluster, LIGHT_RATE, 2)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
        if not thread.is_alive():
            raise RuntimeError("the light load has failed")
    finally:
        stop.set()
        thread.join()


def timed(cluster: Cluster, *words: str) -> float:
    start = time.monotonic()
    command(cluster, *words)
    return time.monotonic() - start


def scaling(options: argparse.Namespace) -> None:
    seconds: dict[tuple[str, float], list[float]] = {}
    for number in range(options.rounds):
        for gib in sorted([0, options.gib], reverse=bool(number % 2)):
            with store() as archive, with_history(archive, gib) as cluster, light_load(cluster):
                for change in ["add", "remove"]:
                    seconds.setdefault((change, gib), []).append(timed(cluster, "local", change, "--count=2"))
                    print(f"  {change} two peers with {gib} GiB: {seconds[change, gib][-1]:.1f} s")
    for change in ["add", "remove"]:
        full, empty = (statistics.median(seconds[change, gib]) for gib in [options.gib, 0])
        print(f"{change}: {full:.1f} s with the history, over {empty:.1f} s without: {full / empty:.2f}; goal 1.5")


def restore(options: argparse.Namespace) -> None:
    medians = []
    for gib in [options.gib, options.gib / 10]:
        with store() as archive:
            with with_history(archive, gib) as cluster:
                expected = ends(cluster)
            seconds = []
            for _ in range(options.rounds):
                start = time.monotonic()
                with hcube(3, *archive, "--restore", "--skip-wait") as cluster:
                    if ends(cluster) != expected:
                        raise RuntimeError("the restore has other offsets")
                    seconds.append(time.monotonic() - start)
        medians.append(statistics.median(seconds))
    print(f"restore: {medians[0]:.1f} s, over {medians[1]:.1f} s with a tenth: {medians[0] / medians[1]:.2f}; goal 1.5")


def consumer(cluster: Cluster, *options: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen(["kcat", "-C", "-q", "-e", "-b", cluster.servers, "-t", TOPIC, "-f", "", *options])


def cold(options: argparse.Namespace) -> None:
    with distant(S3_PORT, REQUEST_SECONDS) as port, store(port=port) as archive, with_history(archive, options.gib) as cluster:
        size = json.loads(get(cluster.ports[0], f"/v1/topics/{TOPIC}/size"))
        print(f"  {100 * sum(size['archive_only_bytes']) / sum(size['partition_bytes']):.0f} % are in the archive only")
        plain, start = download(1, port), time.monotonic()
        # librdkafka pauses for a second when its queue is full.
        if consumer(cluster, "-X", "queued.min.messages=1000000", "-X", "queued.max.messages.kbytes=1000000").wait():
            raise RuntimeError("the consumer has failed")
        print(f"rate of one consumer over that of a download to the disk: {plain / (time.monotonic() - start):.2f}; goal 0.7")
        end = min(ends(cluster))
        usual = percentile([ack.latency for ack in publish(cluster, LIGHT_RATE, 15)], 0.99)
        for count in [20, 100]:
            with ExitStack() as readers, sampled(memory_of(cluster), 0.05) as memory:
                for number in range(count):
                    reader = readers.enter_context(consumer(cluster, "-p", str(number % PARTITIONS), "-o", str(end * number // count // 2)))
                    readers.callback(reader.kill)
                p99 = percentile([ack.latency for ack in publish(cluster, LIGHT_RATE, 15)], 0.99)
            print(f"{count} consumers: p99 of a publisher {p99:.1f} ms, over {usual:.1f} ms: {p99 / usual:.1f}; goal 3 with 20. {max(memory):.0f} MiB in a peer")


def main() -> None:
    parts = {part.__name__: part for part in [scaling, restore, cold]}
    parser = argparse.ArgumentParser(prog="tests/bench/run tiering", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=list(parts))
    parser.add_argument("--gib", type=float, default=10)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if set(options.parts) - set(parts) or min(options.gib, options.rounds) <= 0:
        parser.error(f"the parts are {', '.join(parts)}, and all numbers must be above 0")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    for name in options.parts:
        parts[name](options)


if __name__ == "__main__":
    main()

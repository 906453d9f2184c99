"""Benchmarks of three peers and three brokers with the same clients, in turns. Prints the figures of docs/benchmarks.md."""

import os
import re
import subprocess
import sys
import time
import uuid
from base64 import b64encode
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median

from clusters import (
    BROKER,
    TOOLS,
    Cluster,
    eventually,
    hcube,
    java,
    kafka,
    run,
    running,
)

ROUNDS = 3
MEMBERS = 20
PARTITIONS = 100
# The JVMs are warm when their compilers together use at most this share of one core.
COMPILER_SHARE_MAX = 0.05
WARM_UP_S_MAX = 900


@dataclass(frozen=True)
class Load:
    title: str
    partitions: int
    message_bytes: int
    messages: int
    # Each message is a request, and waits for the previous one.
    one_in_flight: bool = False


LOADS = [
    Load("100 B, one in flight", 1, 100, 5000, one_in_flight=True),
    Load("100 B, 1 partition", 1, 100, 1_000_000),
    Load("100 B, 100 partitions", 100, 100, 1_000_000),
    Load("1 KiB, 1 partition", 1, 1024, 100_000),
    Load("1 KiB, 100 partitions", 100, 1024, 200_000),
    Load("16 KiB, 1 partition", 1, 16384, 6000),
    Load("16 KiB, 100 partitions", 100, 16384, 12_000),
]
# Light loads, because compilers get hardly any CPU time under a full one.
WARM_UP = [LOADS[0], Load("warm-up", 100, 100, 3000, one_in_flight=True), Load("warm-up", 100, 100, 100_000)]

# Returns messages per second, and the 99th percentile of the latency in milliseconds.
Producer = Callable[[Load, Cluster], list[float]]


def compare(title: str, systems: list[Cluster], measure: Callable[[Cluster], list[float]]) -> None:
    """Prints a row with the median of each figure for each system."""
    rounds = [[measure(system) for system in systems] for _ in range(ROUNDS)]
    print(title, rounds, file=sys.stderr)
    figures = range(len(rounds[0][0]))
    medians = [median(one[system][figure] for one in rounds) for figure in figures for system in range(len(systems))]
    print("|", " | ".join([title, *(f"{value:,.0f}" if value >= 10 else f"{value:.2g}" for value in medians)]), "|")


def prepare(load: Load, system: Cluster) -> Path:
    """Returns a file with the payload. Otherwise Kafka's tool spends most of its time on random letters."""
    payload = system.directory / "payload"
    payload.write_bytes(b64encode(os.urandom(load.message_bytes))[: load.message_bytes])
    # Kafka leaves this work to the time of the next measurement.
    os.sync()
    return payload


def publish_with_java(tool: subprocess.Popen[str], load: Load, system: Cluster) -> list[float]:
    assert tool.stdin and tool.stdout
    options = f"--topic p{load.partitions} --num-records {load.messages} --payload-file {prepare(load, system)}"
    options += f" --throughput -1 --bootstrap-server {system.servers} --command-property acks=all"
    if load.one_in_flight:
        options += " batch.size=0 linger.ms=0 max.in.flight.requests.per.connection=1 buffer.memory=256"
    print(options, file=tool.stdin)
    for line in tool.stdout:
        if found := re.match(r"(\d+) records sent, ([\d.]+) records/sec.* (\d+) ms 99th", line):
            assert int(found[1]) == load.messages, line
            return [float(found[2]), float(found[3])]
    raise RuntimeError("kafka-producer-perf-test has ended")


def publish_with_librdkafka(load: Load, system: Cluster) -> list[float]:
    arguments = [f"p{load.partitions}", load.partitions, load.messages, prepare(load, system)]
    # The buffer has the size of Java's.
    settings = [f"bootstrap.servers={system.servers}", "acks=all", "queue.buffering.max.kbytes=32768"]
    if load.one_in_flight:
        settings += ["linger.ms=0", "queue.buffering.max.messages=1"]
    return [float(figure) for figure in run([f"{TOOLS}/bin/producer", *map(str, arguments), *settings]).split()]


def compiler_seconds() -> float:
    """The CPU time of the JIT compilers in all JVMs that this program runs."""
    ticks = 0
    for child in Path("/proc/thread-self/children").read_text().split():
        for thread in Path(f"/proc/{child}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                name, fields = (thread / "stat").read_text().rsplit(") ", 1)
                if " CompilerThre" in name:
                    ticks += sum(map(int, fields.split()[11:13]))
    return ticks / os.sysconf("SC_CLK_TCK")


def warm_up(system: Cluster, producer: Producer) -> None:
    """Repeats light loads until the compilers of brokers and client are almost idle."""
    deadline = time.monotonic() + WARM_UP_S_MAX
    while (began := time.monotonic()) < deadline:
        before = compiler_seconds()
        rates = [round(producer(load, system)[0]) for load in WARM_UP]
        share = (compiler_seconds() - before) / (time.monotonic() - began)
        print(f"warming up {system.name}: {rates} messages/s, compilers use {share:.2f} cores", file=sys.stderr)
        if share <= COMPILER_SHARE_MAX:
            return
    raise TimeoutError(f"the JVMs still compile after {WARM_UP_S_MAX} s")


def producers(systems: list[Cluster]) -> None:
    command = java("WarmProducer", options=[])
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as tool:
        clients: dict[str, Producer] = {"Java": partial(publish_with_java, tool), "librdkafka": publish_with_librdkafka}
        for system in systems:
            for partitions in [1, 100]:
                system.create(f"p{partitions}", partitions)
        for name, producer in clients.items():
            for system in systems:
                warm_up(system, producer)
            print(f"| {name} | hcube, messages/s | Kafka | hcube, p99 in ms | Kafka |\n|---|---|---|---|---|")
            for load in LOADS:
                compare(load.title, systems, partial(producer, load))


def time_until_stable(output: str) -> list[float]:
    """The milliseconds after which all members had equal shares. Empty if they never had."""
    shares = [0] * MEMBERS
    for event, member, partitions, elapsed_ms in re.findall(r"(?m)^(assigned|revoked) (\d+) (\d+) (\d+)\n", output):
        shares[int(member)] += int(partitions) if event == "assigned" else -int(partitions)
        if shares == [PARTITIONS // MEMBERS] * MEMBERS:
            return [float(elapsed_ms)]
    return []


def form_group(command: list[str], protocol: str, system: Cluster) -> list[float]:
    settings = {"bootstrap.servers": system.servers, "group.id": uuid.uuid4(), "group.protocol": protocol}
    with running("members", [*command, system.properties("members", settings), "shared", str(MEMBERS)]) as log:
        eventually("a stable group", lambda: time_until_stable(log.read_text()))
        return time_until_stable(log.read_text())


def groups(systems: list[Cluster]) -> None:
    python = [sys.executable, "tests/kafka/members/members.py"]
    for system in systems:
        system.create("shared", PARTITIONS)
        form_group(python, "classic", system)
    print("| | hcube, ms | Kafka |\n|---|---|---|")
    for client, command, protocols in [
        ("Java", java("Members"), ["classic", "consumer"]),
        ("confluent-kafka", python, ["classic", "consumer"]),
        ("franz-go", [f"{TOOLS}/bin/members"], ["classic"]),
    ]:
        for protocol in protocols:
            compare(f"{client}, `{protocol}`", systems, partial(form_group, command, protocol))


if __name__ == "__main__":
    known = {"producers": producers, "groups": groups}
    parts = [known[name] for name in sys.argv[1:] or known]
    with hcube(3) as ours, kafka(3, BROKER) as theirs:
        for part in parts:
            part([ours, theirs])

"""Benchmarks of three peers and three brokers with the same clients, in turns. Prints the tables of docs/benchmarks.md."""

import os
import re
import subprocess
import sys
import uuid
from base64 import b64encode
from collections.abc import Callable
from functools import partial
from statistics import median

from clusters import BROKER, TOOLS, Cluster, eventually, hcube, java, kafka, running

ROUNDS = 3
MEMBERS = 20
PARTITIONS = 100
# Each message is a request, and waits for the previous one.
ONE_IN_FLIGHT = "batch.size=0 linger.ms=0 max.in.flight.requests.per.connection=1 buffer.memory=256"
# Title, partitions, bytes of a message, messages, and settings other than the defaults.
LOADS = [
    ("100 B, one in flight", 1, 100, 4000, ONE_IN_FLIGHT),
    ("100 B, 1 partition", 1, 100, 1_000_000, ""),
    ("100 B, 100 partitions", 100, 100, 1_000_000, ""),
    ("1 KiB, 1 partition", 1, 1024, 100_000, ""),
    ("1 KiB, 100 partitions", 100, 1024, 200_000, ""),
    ("16 KiB, 1 partition", 1, 16384, 6000, ""),
    ("16 KiB, 100 partitions", 100, 16384, 12_000, ""),
]


def compare(title: str, systems: list[Cluster], measure: Callable[[Cluster], list[float]]) -> None:
    """Prints a row with the median of each figure for each system."""
    rounds = [[measure(system) for system in systems] for _ in range(ROUNDS)]
    print(title, rounds, file=sys.stderr)
    figures = range(len(rounds[0][0]))
    medians = [median(one[system][figure] for one in rounds) for figure in figures for system in range(len(systems))]
    print("|", " | ".join([title, *(f"{value:,.0f}" for value in medians)]), "|")


def publish(tool: subprocess.Popen[str], load: tuple[str, int, int, int, str], system: Cluster) -> list[float]:
    """Returns messages per second, and the 99th percentile of the latency in milliseconds."""
    assert tool.stdin and tool.stdout
    _, partitions, size, count, settings = load
    # Otherwise the tool spends most of its time on random letters.
    payload = system.directory / "payload"
    payload.write_bytes(b64encode(os.urandom(size))[:size])
    # Kafka leaves this work to the time of the next measurement.
    os.sync()
    options = f"--topic p{partitions} --num-records {count} --payload-file {payload} --throughput -1"
    print(options, "--bootstrap-server", system.servers, "--command-property acks=all", settings, file=tool.stdin)
    for line in tool.stdout:
        if found := re.match(r"(\d+) records sent, ([\d.]+) records/sec.* (\d+) ms 99th", line):
            assert int(found[1]) == count, line
            return [float(found[2]), float(found[3])]
    raise RuntimeError("kafka-producer-perf-test has ended")


def producers(systems: list[Cluster]) -> None:
    command = java("WarmProducer", options=[])
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as tool:
        for system in systems:
            for partitions in [1, 100]:
                system.create(f"p{partitions}", partitions)
            warm_up = LOADS + [("warm-up", 1, 100, 10_000, ONE_IN_FLIGHT)] * 8 + LOADS
            for load in warm_up if system.name == "Kafka" else LOADS:
                print("warming", system.name, load[0], publish(tool, load, system), file=sys.stderr)
        print("| | hcube, messages/s | Kafka | hcube, p99 in ms | Kafka |\n|---|---|---|---|---|")
        for load in LOADS:
            compare(load[0], systems, partial(publish, tool, load))


def time_until_stable(output: str) -> list[float]:
    """The milliseconds after which all members had equal shares. Empty if they never had."""
    shares = [0] * MEMBERS
    for event, member, partitions, time in re.findall(r"(?m)^(assigned|revoked) (\d+) (\d+) (\d+)\n", output):
        shares[int(member)] += int(partitions) if event == "assigned" else -int(partitions)
        if shares == [PARTITIONS // MEMBERS] * MEMBERS:
            return [float(time)]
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

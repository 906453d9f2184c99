"""Publishes with librdkafka, Java and franz-go during faults. No producer may die, and no message be lost, doubled or reordered.

With --bootstrap, the caller makes the faults after the line `all producers publish`. SIGTERM ends the time for faults early.
"""

import argparse
import random
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from tempfile import mkdtemp

from clusters import TOOLS, hcube
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from faults import PEERS_MIN, Faults
from history import Fault, History, Stored, now
from producers import BURST, PARTITIONS, Producer, Target, producing
from promises import Finding, check

TIMEOUT_SECONDS = 120
# Of each kind and producer. The file `findings` has all.
FINDINGS_SHOWN = 3


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/kafka/run order", description=__doc__)
    parser.add_argument("--peers", type=int, default=5, help="size of the local hypercube")
    parser.add_argument("--seconds", type=float, default=600, help="time for faults")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="chooses faults and partitions")
    parser.add_argument("--rate", type=int, default=100, help="messages a second of each producer")
    parser.add_argument("--bootstrap", help="servers to use in place of a local hypercube")
    parser.add_argument("--ca", type=Path, help="file of their certificate authority")
    parser.add_argument("--token", type=Path, help="file with a token that may create, publish to and read the topics order-*")
    options = parser.parse_args()
    if options.peers < PEERS_MIN:
        parser.error(f"faults need at least {PEERS_MIN} peers")
    if (options.ca or options.token) and not (options.ca and options.token and options.bootstrap):
        parser.error("SASL_SSL needs --bootstrap, --ca and --token")
    return options


def wait_for_progress(producers: list[Producer]) -> list[Producer]:
    """Waits until each producer has a new acknowledgement from each partition. Returns those that have none."""
    since = now()
    while (stalled := [producer for producer in producers if producer.is_stalled(since)]) and now() < since + TIMEOUT_SECONDS:
        time.sleep(0.1)
    return stalled


def read(target: Target, topic: str) -> list[Stored]:
    consumer = Consumer({**target.settings(), "group.id": topic, "enable.auto.commit": False, "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    unfinished = set(range(PARTITIONS))
    stored = []
    deadline = now() + TIMEOUT_SECONDS
    while unfinished:
        if now() > deadline:
            raise TimeoutError(f"reading the partitions {unfinished} of {topic}")
        for record in consumer.consume(10_000, 0.2):
            partition = record.partition() or 0
            if not (error := record.error()):
                stored.append(Stored((record.key() or b"").decode(), int(record.value() or b""), partition, record.offset() or 0))
            elif error.code() == KafkaError._PARTITION_EOF:
                unfinished.discard(partition)
            else:
                print(f"reader: {error}", file=sys.stderr)
    consumer.close()
    return stored


def report(history: History, findings: list[Finding], logs: Path) -> None:
    acknowledged = [message for message in history.messages if message.offset is not None]
    # The first messages wait for the start of the process.
    slowest = max(((message.finished_at or 0) - message.sent_at for message in acknowledged if message.number >= BURST), default=0)
    errors = Counter(message.error for message in history.messages if message.error)
    print(f"{history.producer}: {len(acknowledged)} of {len(history.messages)} acknowledged, the slowest in {slowest:.1f} s")
    for error, count in errors.items():
        print(f"  {count} failed: {error}")
    for (kind, is_violation), count in Counter((finding.kind, finding.is_violation) for finding in findings).items():
        print(f"  {'VIOLATION' if is_violation else 'notice'}: {kind}: {count}")
        for finding in [finding for finding in findings if finding.kind == kind][:FINDINGS_SHOWN]:
            print(f"    - {finding.detail}")
    with (logs / "findings").open("a") as file:
        file.writelines(f"{history.producer}: {finding.kind}: {finding.detail}\n" for finding in findings)


def holds(target: Target, options: argparse.Namespace, logs: Path, inject: Callable[[Callable[[], bool]], list[Fault]]) -> bool:
    """Whether all promises hold. `inject` makes faults until its argument is true."""
    terminated = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: terminated.set())
    topic = f"order-{time.time_ns() // 10**6}"
    admin = AdminClient({**target.settings()})
    admin.create_topics([NewTopic(topic, PARTITIONS)])[topic].result(TIMEOUT_SECONDS)
    del admin
    with producing(target, topic, logs, options.rate, options.seed) as producers:
        if stalled := wait_for_progress(producers):
            raise TimeoutError(f"{[producer.history.producer for producer in stalled]} cannot publish before the first fault")
        print(f"{now():.2f} s: all producers publish")
        end = now() + options.seconds
        faults = inject(lambda: terminated.is_set() or now() > end)
        for producer in wait_for_progress(producers):
            producer.history.failure = f"a partition acknowledged nothing for {TIMEOUT_SECONDS} s after the last fault"
    stored = read(target, topic)
    violations = 0
    for producer in producers:
        findings = check(producer.history, stored, faults)
        report(producer.history, findings, logs)
        violations += sum(finding.is_violation for finding in findings)
    print(f"{violations} violations in {len(stored)} stored messages")
    return violations == 0


def leave_faults_to_caller(is_over: Callable[[], bool]) -> list[Fault]:
    while not is_over():
        time.sleep(0.1)
    return []


def main() -> bool:
    options = parse_options()
    logs = Path(mkdtemp(prefix="order-", dir=TOOLS))
    print(f"seed {options.seed}, 0 s is the Unix time {time.time() - now():.3f}, logs in {logs}")
    if options.bootstrap:
        token = options.token.read_text().strip() if options.token else ""
        return holds(Target(options.bootstrap, options.ca, token), options, logs, leave_faults_to_caller)
    with hcube(options.peers) as cluster:
        faults = Faults(cluster, options.seed)
        try:
            return holds(Target(cluster.servers), options, logs, faults.inject)
        finally:
            (logs / "peers.log").write_text(faults.local("logs"))


if __name__ == "__main__":
    sys.exit(not main())

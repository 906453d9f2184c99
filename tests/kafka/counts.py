"""Streams counts exactly once at given servers, while the caller makes faults. SIGTERM ends the input."""

import signal
import sys
import threading
from pathlib import Path
from tempfile import TemporaryDirectory

from clusters import SHORT_LIVED, eventually, java, running
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from producers import Target

PARTITIONS = 6
KEYS = 60
INPUTS_PER_SECOND = 50


def main(target: Target, state: str) -> None:
    terminated = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: terminated.set())
    admin = AdminClient({**target.settings()})
    for creation in admin.create_topics([NewTopic(topic, PARTITIONS) for topic in ["numbers", "sums"]]).values():
        creation.result()
    producer = Producer({**target.settings(), "enable.idempotence": True})
    reader = Consumer({**target.settings(), "group.id": "unused", "enable.auto.commit": False})
    reader.assign([TopicPartition("sums", partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    settings = [f"{name}={value}" for name, value in target.settings("java").items()]
    arguments = [target.servers, state, "exactly_once_v2", *settings]
    sums: list[tuple[int, int]] = []
    inputs = 1
    with running("counts", java("tests/kafka/sums/Sums.java", *arguments, jars="streams", options=SHORT_LIVED)) as streams:

        def has_all() -> bool:
            if streams.poll() is not None:
                sys.exit(f"Streams ended with status {streams.returncode}")
            sums.extend((int(one.key() or b""), int(one.value() or b"")) for one in reader.consume(10_000, 1) if not one.error())
            return len(sums) >= inputs

        producer.produce("numbers", "1", "0")
        eventually("the first sum", has_all)
        print("Streams counts")
        while not terminated.wait(1 / INPUTS_PER_SECOND):
            producer.produce("numbers", "1", str(inputs % KEYS))
            inputs += 1
        eventually(f"{inputs} sums", has_all)
        # Surplus sums would follow.
        has_all()
    reader.close()
    if wrong := set(sums) ^ {(number % KEYS, number // KEYS + 1) for number in range(inputs)} or len(sums) != inputs:
        sys.exit(f"{len(sums)} sums for {inputs} inputs; wrong or missing: {wrong}")
    print(f"{inputs} inputs were counted once")


if __name__ == "__main__":
    with TemporaryDirectory() as directory:
        main(Target(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]).read_text().strip()), directory)

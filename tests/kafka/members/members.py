"""Members of a consumer group that commit what they read: members.py PROPERTIES TOPIC COUNT

Prints `assigned MEMBER PARTITIONS MILLISECONDS`, the same with `revoked`, and `record PARTITION OFFSET`.
"""

import os
import sys
import threading
import time
from functools import partial
from pathlib import Path

from confluent_kafka import Consumer, KafkaException, TopicPartition

BEGAN = time.monotonic()


def report(*words: object) -> None:
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def work(member: int) -> None:
    def changed(event: str, _: Consumer, partitions: list[TopicPartition]) -> None:
        report(event, member, len(partitions), round(1000 * (time.monotonic() - BEGAN)))

    lines = Path(sys.argv[1]).read_text().splitlines()
    settings = dict(line.split("=", 1) for line in lines if not line.startswith("#"))
    consumer = Consumer({**settings, "enable.auto.commit": False, "auto.offset.reset": "earliest"})
    consumer.subscribe([sys.argv[2]], on_assign=partial(changed, "assigned"), on_revoke=partial(changed, "revoked"))
    has_uncommitted = False
    while True:
        for message in consumer.consume(500, 0.2):
            if message.error():
                report("error", message.error())
            else:
                report("record", message.partition(), message.offset())
                has_uncommitted = True
        try:
            if has_uncommitted:
                consumer.commit(asynchronous=False)
                has_uncommitted = False
        except KafkaException as error:
            report("error", error)


for number in range(int(sys.argv[3])):
    threading.Thread(target=work, args=[number]).start()

"""Publishes the numbers of its input with librdkafka: numbered.py PROPERTIES TOPIC

Each line of the input is `PARTITION NUMBER`. The key of a message is `client.id`, and its value is the number.
Prints `acknowledged NUMBER OFFSET` (-1 if unknown) or `failed NUMBER ERROR`, and `leader PARTITION BROKER` when the client chooses
a broker, and `epoch 0 REASON` when it gives up its epoch. Exits with 1 after a fatal error, and with 0 when the input has ended
and all messages have an outcome.
"""

import logging
import os
import re
import sys
import threading
from functools import partial
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer


def report(*words: object) -> None:
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


class ClientDecisions(logging.Handler):
    """Only the debug log shows which broker librdkafka uses, and why it takes a new epoch."""

    def emit(self, record: logging.LogRecord) -> None:
        if change := re.search(r"\[(\d+)\]: delegating to broker \S+/(\d+) ", record.getMessage()):
            report("leader", *change.groups())
        elif "epoch bump for" in record.getMessage():
            report("epoch", 0, record.getMessage().rpartition("requests: ")[2])
        elif record.levelno > logging.DEBUG:
            print(record.getMessage(), file=sys.stderr)


def exit_if_fatal(error: KafkaError) -> None:
    if error.fatal():
        print(error, file=sys.stderr, flush=True)
        os._exit(1)


def delivered(number: str, error: KafkaError | None, message: Message) -> None:
    if error:
        report("failed", number, error.name())
    else:
        offset = message.offset()
        report("acknowledged", number, -1 if offset is None else max(offset, -1))


def publish() -> None:
    for line in sys.stdin:
        partition, number = line.split()
        producer.produce(sys.argv[2], number, settings["client.id"], int(partition), on_delivery=partial(delivered, number))


settings = dict(line.split("=", 1) for line in Path(sys.argv[1]).read_text().splitlines())
logger = logging.getLogger("librdkafka")
logger.setLevel(logging.DEBUG)
logger.addHandler(ClientDecisions())
producer = Producer({**settings, "error_cb": exit_if_fatal, "debug": "topic,eos", "logger": logger})
publisher = threading.Thread(target=publish)
publisher.start()
while publisher.is_alive() or len(producer):
    producer.poll(0.1)

"""copier.py SERVERS INPUT OUTPUT ID [SETTING=VALUE...]: copies numbers exactly once with librdkafka, and aborts a fifth of its transactions.

The name of the input is also that of the group. An error that librdkafka calls neither retriable nor abortable ends the program.
So does a transaction that hangs, because the other copiers of the group would hide that.
"""

import faulthandler
import random
import sys
import time
from collections.abc import Callable
from functools import partial

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)

TRANSACTION_SECONDS = 0.05
TIMEOUT_SECONDS = 20
HANGING_SECONDS = 60


def repeat(call: Callable[[float], object]) -> None:
    while True:
        try:
            call(TIMEOUT_SECONDS)
        except KafkaException as exception:
            if not exception.args[0].retriable():
                raise
            print(f"repeating after {exception}")
        else:
            return


class Copier:
    def __init__(self, servers: str, source: str, target: str, name: str, *lines: str) -> None:
        common = {"bootstrap.servers": servers, **dict(line.split("=", 1) for line in lines)}
        self.target = target
        self.batch: list[Message] = []
        self.producer = Producer({**common, "transactional.id": name, "batch.num.messages": 2})
        repeat(self.producer.init_transactions)
        self.partitions = len(self.producer.list_topics(target, TIMEOUT_SECONDS).topics[target].partitions)
        settings = {"enable.auto.commit": False, "auto.offset.reset": "earliest", "session.timeout.ms": 10000, "fetch.wait.max.ms": 50}
        self.consumer = Consumer({**common, "group.id": source, **settings})
        self.consumer.subscribe([source], on_assign=self.rebalance, on_revoke=self.rebalance)

    def rebalance(self, consumer: Consumer, _: list[TopicPartition]) -> None:
        self.batch.clear()
        self.generation = consumer.consumer_group_metadata()

    def collect(self) -> None:
        end = time.monotonic() + TRANSACTION_SECONDS
        while not self.batch or time.monotonic() < end:
            message = self.consumer.poll(0.01)
            if message is None:
                continue
            if not (error := message.error()):
                self.batch.append(message)
            elif error.fatal():
                raise KafkaException(error)
            else:
                print(f"consumer: {error}")

    def commits(self) -> bool:
        self.producer.begin_transaction()
        offsets = {}
        try:
            for message in self.batch:
                self.producer.produce(self.target, message.value(), message.key(), random.randrange(self.partitions))
                offsets[message.partition()] = TopicPartition(message.topic() or "", message.partition() or 0, (message.offset() or 0) + 1)
            repeat(partial(self.producer.send_offsets_to_transaction, list(offsets.values()), self.generation))
            if random.random() < 0.2:
                # An abort drops queued batches. librdkafka then has a gap in its sequence numbers, which Kafka refuses too.
                self.producer.flush(TIMEOUT_SECONDS)
                return False
            repeat(self.producer.commit_transaction)
        except KafkaException as exception:
            # After an abortable error, `produce` reports only a wrong state.
            if not exception.args[0].txn_requires_abort() and exception.args[0].code() != KafkaError._STATE:
                raise
            print(f"aborting after {exception}")
            return False
        return True

    def run(self) -> None:
        while True:
            self.collect()
            faulthandler.dump_traceback_later(HANGING_SECONDS, exit=True)
            if not self.commits():
                repeat(self.producer.abort_transaction)
                for message in {message.partition(): message for message in reversed(self.batch)}.values():
                    self.consumer.seek(TopicPartition(message.topic() or "", message.partition() or 0, message.offset() or 0))
            faulthandler.cancel_dump_traceback_later()
            self.batch.clear()


if __name__ == "__main__":
    Copier(*sys.argv[1:]).run()

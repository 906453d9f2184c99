"""Transactions of librdkafka neither lose messages nor hang when a paused peer or the network keeps their requests."""

import os
import signal
import socket
import threading
import time
import unittest
from contextlib import closing

from clusters import eventually, hcube
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from faults import Faults, paused
from slow_network import END_TXN, PRODUCE, TXN_OFFSET_COMMIT, SlowNetwork

TIMEOUT_SECONDS = 60
# librdkafka gives up a request after one to two seconds. The abort comes before it would send the batch again.
GIVE_UP_SECONDS = 3
SETTINGS = {"request.timeout.ms": 1000, "socket.timeout.ms": 1000, "retry.backoff.ms": 6000, "retry.backoff.max.ms": 6000, "log_level": 0}


class Aborts(unittest.TestCase):
    """An abort drops the batches without a response, and the next transaction gets their sequences."""

    def begin(self, batch_size: int) -> None:
        self.cube = self.enterContext(hcube(3))
        self.cube.create("t", 1)
        self.faults = Faults(self.cube, seed=0)
        eventually("all replicas are there", self.faults.is_healthy)
        settings = {"transactional.id": "a", "batch.num.messages": batch_size, **SETTINGS}
        self.producer = Producer({"bootstrap.servers": self.cube.servers, **settings})
        self.addCleanup(delattr, self, "producer")
        self.producer.init_transactions(TIMEOUT_SECONDS)
        self.producer.begin_transaction()
        self.write(["aborted"])
        self.assertEqual(self.producer.flush(TIMEOUT_SECONDS), 0)
        pids = {peer["vertex"]: peer["pid"] for peer in self.faults.peers()}
        self.leader = pids.pop(self.producer.list_topics("t", TIMEOUT_SECONDS).topics["t"].partitions[0].leader)
        self.followers = list(pids.values())

    def write(self, values: list[str]) -> None:
        for value in values:
            self.producer.produce("t", value)

    def begin_again(self, values: list[str]) -> None:
        self.producer.abort_transaction(TIMEOUT_SECONDS)
        self.producer.begin_transaction()
        self.write(values)

    def assert_commits(self, values: list[str]) -> None:
        """The open transaction has these values. It may have to be repeated once."""
        try:
            self.producer.commit_transaction(TIMEOUT_SECONDS)
        except KafkaException as exception:
            self.assertTrue(exception.args[0].txn_requires_abort(), exception)
            self.begin_again(values)
            self.producer.commit_transaction(TIMEOUT_SECONDS)
        self.assertEqual([message.value() for message in self.cube.messages("t")], [value.encode() for value in values])

    def abort_a_stored_batch(self, next_values: list[str]) -> None:
        self.begin(batch_size=2)
        with paused(self.followers[0]), paused(self.followers[1]):
            self.write(["stored 1", "stored 2"])
            time.sleep(GIVE_UP_SECONDS)
        eventually("the peers are back", self.faults.is_healthy)
        self.begin_again(next_values)
        self.assert_commits(next_values)

    def test_a_batch_of_the_same_size_is_not_lost(self) -> None:
        self.abort_a_stored_batch(["next 1", "next 2"])

    def test_a_batch_of_another_size_does_not_end_the_producer(self) -> None:
        self.abort_a_stored_batch(["next"])

    def test_a_former_leader_adds_nothing_to_the_next_transaction(self) -> None:
        self.begin(batch_size=1)
        with paused(self.leader):
            self.write(["late 1", "late 2", "late 3"])
            time.sleep(GIVE_UP_SECONDS)
            self.begin_again(["next"])
            self.assertEqual(self.producer.flush(TIMEOUT_SECONDS), 0)
        eventually("the peer is back", self.faults.is_healthy)
        time.sleep(1)
        self.assert_commits(["next"])


class LateRequests(unittest.TestCase):
    """A request of the first transaction arrives in the second one."""

    def setUp(self) -> None:
        server = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        address = f"127.0.0.1:{server.getsockname()[1]}"
        self.cube = self.enterContext(hcube(1))
        self.network = SlowNetwork(server, self.cube.ports[0])
        self.cube.create("t", 1)
        settings = {"bootstrap.servers": address, "log_level": 0, "retry.backoff.ms": 1000}
        self.group = self.enterContext(closing(Consumer({**settings, "group.id": "g"})))
        self.producer = Producer({**settings, "transactional.id": "a"})
        self.addCleanup(delattr, self, "producer")
        self.producer.init_transactions(TIMEOUT_SECONDS)
        self.producer.begin_transaction()

    def write(self, value: str) -> None:
        self.producer.produce("t", value)
        self.assertEqual(self.producer.flush(TIMEOUT_SECONDS), 0)

    def values(self) -> list[bytes | None]:
        return [message.value() for message in self.cube.messages("t")]

    def test_a_batch_of_an_aborted_transaction_is_not_committed(self) -> None:
        with self.network.delaying(PRODUCE):
            self.producer.produce("t", "aborted")
            self.producer.produce("t", "aborted too")
            self.assertTrue(self.network.has_request.wait(TIMEOUT_SECONDS))
            time.sleep(0.3)
            self.producer.abort_transaction(TIMEOUT_SECONDS)
            self.producer.begin_transaction()
            self.producer.produce("t", "committed")
            time.sleep(0.3)
        self.producer.commit_transaction(TIMEOUT_SECONDS)
        self.assertEqual(self.values(), [b"committed"])

    def test_an_abort_does_not_tear_the_next_transaction(self) -> None:
        self.write("aborted")
        with self.network.delaying(END_TXN):
            self.producer.abort_transaction(TIMEOUT_SECONDS)
            self.producer.begin_transaction()
            self.write("debit")
        self.write("credit")
        self.producer.commit_transaction(TIMEOUT_SECONDS)
        self.assertEqual(self.values(), [b"debit", b"credit"])

    def test_a_commit_leaves_the_next_transaction_open(self) -> None:
        self.write("committed")
        with self.network.delaying(END_TXN):
            self.producer.commit_transaction(TIMEOUT_SECONDS)
            self.producer.begin_transaction()
            self.write("aborted")
        self.producer.abort_transaction(TIMEOUT_SECONDS)
        self.assertEqual(self.values(), [b"committed"])

    def test_offsets_do_not_replace_later_ones(self) -> None:
        def send(offset: int) -> None:
            metadata = self.group.consumer_group_metadata()
            self.producer.send_offsets_to_transaction([TopicPartition("t", 0, offset)], metadata, TIMEOUT_SECONDS)

        with self.network.delaying(TXN_OFFSET_COMMIT):
            send(1)
            self.producer.commit_transaction(TIMEOUT_SECONDS)
            self.producer.begin_transaction()
            send(2)
        self.producer.commit_transaction(TIMEOUT_SECONDS)
        self.assertEqual(self.group.committed([TopicPartition("t", 0)], TIMEOUT_SECONDS)[0].offset, 2)


class Offsets(unittest.TestCase):
    def test_a_producer_finds_the_next_coordinator_of_its_group(self) -> None:
        cube = self.enterContext(hcube(3))
        cube.create("t", 1)
        faults = Faults(cube, seed=0)
        eventually("all replicas are there", faults.is_healthy)
        settings = {"bootstrap.servers": cube.servers, "log_level": 0}
        group = self.enterContext(closing(Consumer({**settings, "group.id": "g"})))
        producer = Producer({**settings, "transactional.id": "a", "socket.timeout.ms": 2000})
        producer.init_transactions(TIMEOUT_SECONDS)

        def commit(offset: int) -> None:
            producer.begin_transaction()
            producer.send_offsets_to_transaction([TopicPartition("t", 0, offset)], group.consumer_group_metadata(), TIMEOUT_SECONDS)
            producer.commit_transaction(TIMEOUT_SECONDS)

        commit(1)
        admin = cube.admin()
        coordinator = admin.describe_consumer_groups(["g"])["g"].result().coordinator.id
        with paused(next(peer["pid"] for peer in faults.peers() if peer["vertex"] == coordinator)):
            eventually("the producer forgets the peer", lambda: coordinator not in producer.list_topics("t", TIMEOUT_SECONDS).brokers)
        eventually("the peer is back", faults.is_healthy)
        # Each new connection would wake the producer.
        time.sleep(5)
        # A hanging producer ignores its timeout.
        second = threading.Thread(target=commit, args=[2], daemon=True)
        second.start()
        second.join(TIMEOUT_SECONDS)
        self.assertFalse(second.is_alive(), "the producer hangs")
        self.assertEqual(group.committed([TopicPartition("t", 0)], TIMEOUT_SECONDS)[0].offset, 2)

    def test_producers_go_on_if_a_peer_dies_while_they_wait_to_repeat_their_offsets(self) -> None:
        cube = self.enterContext(hcube(3))
        cube.create("t", 1)
        faults = Faults(cube, seed=0)
        eventually("all replicas are there", faults.is_healthy)
        settings = {"bootstrap.servers": cube.servers, "log_level": 0}
        victim = faults.peers()[1]["pid"]
        # One in nine has both coordinators at that peer.
        producers = 27
        aborted = threading.Barrier(producers + 1, timeout=TIMEOUT_SECONDS)

        def work(name: str) -> None:
            with closing(Consumer({**settings, "group.id": name})) as group:
                metadata = group.consumer_group_metadata()
            producer = Producer({**settings, "transactional.id": name})
            producer.init_transactions(TIMEOUT_SECONDS)
            producer.begin_transaction()
            producer.send_offsets_to_transaction([TopicPartition("t", 0, 1)], metadata, TIMEOUT_SECONDS)
            producer.abort_transaction(TIMEOUT_SECONDS)
            aborted.wait()
            producer.begin_transaction()
            # After an abort, this gets a temporary error, and is repeated half a second later.
            producer.send_offsets_to_transaction([TopicPartition("t", 0, 2)], metadata, TIMEOUT_SECONDS)
            producer.commit_transaction(TIMEOUT_SECONDS)
            committed.append(name)

        committed: list[str] = []
        for number in range(producers):
            threading.Thread(target=work, args=[f"p{number}"], daemon=True).start()
        aborted.wait()
        time.sleep(0.05)
        os.kill(victim, signal.SIGKILL)
        eventually("all producers commit", lambda: len(committed) == producers)


if __name__ == "__main__":
    unittest.main(verbosity=2)

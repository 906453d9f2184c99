"""Operations that write messages, with and without transactions."""

from typing import Any

from confluent_kafka import KafkaException, TopicPartition
from context import Context
from http_driver import line_of
from kafka_driver import TIMEOUT, send
from model import Commit, Record, Topic, Transaction
from outcomes import Mismatch, Unavailable, expect, require
from steps import KAFKA_GROUPS, POSITIONS, PRODUCERS, TOPICS, VIAS, operation
from views import KEYS

# A letter for each message. A capital is a tombstone, and `_` has no key.
BATCHES = ("x", "y", "z", "X", "Y", "xy", "xyz", "xx", "zXy", "yxzx", "_", "x__")
# With -1, the partitioner of the client chooses.
PARTITIONS = (-1, -1, -1, 0, 1, 2)
Pairs = list[tuple[str | None, str | None]]


def batch(c: Context, topic: Topic, keys: str, partition: int, via: str, suffix: str = "") -> tuple[Pairs, int]:
    """Returns keys with new values, and an existing partition or -1."""
    require("_" not in keys or not topic.is_compacted)
    # Over HTTP, a compacted topic may refuse a key in another partition than its own.
    require(partition < 0 or via.startswith("kafka") or not topic.is_compacted)
    pairs = [(None if key == "_" else key.lower(), None if key.isupper() else f"v{c.model.tick()}{suffix}") for key in keys]
    return pairs, partition % topic.partitions if partition >= 0 or "_" in keys else -1


def lines(pairs: Pairs, partition: int, **fields: object) -> str:
    return "".join(line_of(key, value, **fields, **({"partition": partition} if partition >= 0 else {})) for key, value in pairs)


def route(c: Context, name: str, key: str | None, partition: int) -> int:
    return partition if partition >= 0 else int(c.eventually(lambda: c.http.call("findRoute", name, query={"key": key}))["partition"])


def placed(c: Context, name: str, pairs: Pairs, partition: int, acks: list[Any]) -> list[Record]:
    """Assigns the acknowledged offsets to the messages."""
    places = sorted((ack["partition"], ack["offset"] + index) for ack in acks for index in range(ack.get("count", 1)))
    routed = sorted(((route(c, name, pair[0], partition), pair) for pair in pairs), key=lambda it: it[0])
    expect("acknowledged partitions", [it[0] for it in places], [it[0] for it in routed])
    return [Record(*place, *pair) for place, (_, pair) in zip(places, routed, strict=True)]


@operation(10, topic=TOPICS, keys=BATCHES, partition=PARTITIONS, via=(*VIAS, "kafka-zstd"), size=("small",) * 40 + ("large",))
def publish(c: Context, topic: str, keys: str, partition: int, via: str, size: str) -> None:
    name, state = c.topic(topic)
    pairs, partition = batch(c, state, keys, partition, via, "+" if size == "large" else "")
    if via == "http":
        written = placed(c, name, pairs, partition, c.http.call("publish", name, body=lines(pairs, partition))["acks"])
    elif via == "command":
        written = placed(c, name, pairs, partition, c.command("publish", name, "--format", "ndjson", stdin=lines(pairs, partition)))
    else:
        written = send(c.kafka.producer("zstd" if via == "kafka-zstd" else "none"), name, partition, pairs)
    c.acknowledged(state, written)


@operation(0.7, topic=TOPICS, keys=BATCHES, partition=(0, 1, 2))
def publish_twice(c: Context, topic: str, keys: str, partition: int) -> None:
    """A registered publisher repeats a request, which stores nothing."""
    name, state = c.topic(topic)
    pairs, partition = batch(c, state, keys, partition, "http")
    publisher = c.name(f"publisher{c.model.tick()}")
    ids = c.http.call("registerPublisher", body={"name": publisher})
    fields = {"producer-id": ids["producer_id"], "producer-epoch": ids["epoch"], "sequence": 0, "partition": partition}
    for _ in range(2):
        response = c.http.call("publish", name, body=lines(pairs, -1), headers={f"hcube-{key}": str(it) for key, it in fields.items()})
    c.http.call("removePublisher", publisher)
    c.acknowledged(state, placed(c, name, pairs, partition, response["acks"]))


@operation(3, topics=("a", "a", "b", "ab"), keys=BATCHES, partition=PARTITIONS, via=("http", "command"))
def publish_atomic(c: Context, topics: str, keys: str, partition: int, via: str) -> None:
    parts = [(name, state, *batch(c, state, keys, partition, via)) for name, state in map(c.topic, topics)]
    body = "".join(lines(pairs, chosen, topic=name) for name, _, pairs, chosen in parts)
    query = {"publisher": c.name("atomic"), "sequence": c.model.tick()}
    if via == "http":
        response = c.http.call("publishAtomically", body=body, query=query)
    else:
        [response] = c.command("publish", parts[0][0], "--atomic", "--format=ndjson", *(f"--{k}={v}" for k, v in query.items()), stdin=body)
    if response["duplicate"]:
        raise Unavailable("the command has repeated its request, so the offsets are unknown")
    expect("duplicate", c.http.call("publishAtomically", body=body, query=query)["duplicate"], True)
    for name, state, pairs, chosen in parts:
        c.acknowledged(state, placed(c, name, pairs, chosen, [ack for ack in response["acks"] if ack["topic"] == name]))
        state.has_holes = True
    c.await_transactions()


@operation(2, topic=TOPICS, key=KEYS, via=("http", "command"))
def set_key(c: Context, topic: str, key: str, via: str) -> None:
    name, state = c.topic(topic)
    value = f"v{c.model.tick()}"
    if via == "http":
        ack = c.http.call("setKey", name, key, body=value, headers={"content-type": "text/plain"})
    else:
        [ack] = c.command("set", name, key, value)
    c.acknowledged(state, [Record(ack["partition"], ack["offset"], key, value)])


@operation(2, topic=TOPICS, key=KEYS, via=("http", "command"))
def unset_key(c: Context, topic: str, key: str, via: str) -> None:
    """Each partition with a value needs a tombstone. Otherwise the value returns when compaction removes the other tombstones."""
    name, state = c.topic(topic)
    last = {m.record.partition: m for m in state.committed() if m.record.key == key}
    ack = c.http.call("deleteKey", name, key) if via == "http" else c.command("unset", name, key)[0]
    needed = {ack["partition"]} | {partition for partition, m in last.items() if m.record.value is not None}

    def tombstones() -> list[Record]:
        written = c.unknown_records(name, state)
        expect("messages of unset", {(record.key, record.value) for record in written}, {(key, None)})
        expect("partitions that keep a deleted key", needed - {record.partition for record in written}, set())
        return written

    c.acknowledged(state, c.eventually(tombstones))


def transaction_in(c: Context, producer: str, name: str, topic: Topic) -> Transaction:
    if producer not in c.producers:
        c.producers[producer] = c.kafka.begin(c.name(producer))
    transaction = c.model.transactions.setdefault(producer, Transaction())
    # As with Kafka, a producer cannot continue in a topic that was created again.
    require(transaction.topics.setdefault(name, topic) is topic)
    return transaction


@operation(5, producer=PRODUCERS, topic=TOPICS, keys=BATCHES, partition=PARTITIONS)
def transact(c: Context, producer: str, topic: str, keys: str, partition: int) -> None:
    """Adds messages to a transaction, which stays open."""
    name, state = c.topic(topic)
    pairs, partition = batch(c, state, keys, partition, "kafka")
    transaction = transaction_in(c, producer, name, state)
    c.acknowledged(state, send(c.producers[producer], name, partition, pairs), transaction)


@operation(3, producer=PRODUCERS, topic=TOPICS, group=KAFKA_GROUPS, to=POSITIONS)
def transact_offsets(c: Context, producer: str, topic: str, group: str, to: str) -> None:
    name, state = c.topic(topic)
    transaction = transaction_in(c, producer, name, state)
    offsets = [TopicPartition(name, partition, state.offset(partition, to)) for partition in range(state.partitions)]
    with c.kafka.consumer(c.name(group)) as consumer:
        c.producers[producer].send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), TIMEOUT)
    transaction.commits += [(state, group, it.partition, Commit(c.model.tick(), it.offset)) for it in offsets]


@operation(7, producer=PRODUCERS, how=("commit", "commit", "abort"))
def end(c: Context, producer: str, how: str) -> None:
    require(producer in c.producers)
    client = c.producers.pop(producer)
    (client.commit_transaction if how == "commit" else client.abort_transaction)(TIMEOUT)
    c.model.end(producer, how == "commit")
    c.await_transactions()


@operation(1.5, producer=PRODUCERS, via=VIAS)
def fence(c: Context, producer: str, via: str) -> None:
    """An administrator or a second producer aborts a transaction. Its own producer can no longer commit it."""
    require(producer in c.producers)
    if via == "http":
        c.http.call("abortTransaction", body={"id": c.name(producer)})
    elif via == "command":
        c.command("transaction", "abort", c.name(producer))
    else:
        c.kafka.begin(c.name(producer))
    expect_aborted(c, producer)
    c.await_transactions()


def expect_aborted(c: Context, producer: str) -> None:
    c.model.end(producer, commits=False)
    try:
        c.producers.pop(producer).commit_transaction(TIMEOUT)
    except KafkaException:
        return
    raise Mismatch("fencing", "the commit of an aborted transaction succeeded")

"""Operations on both kinds of consumer groups."""

import time
from typing import Any

import kafka_driver
from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from context import Context
from http_driver import record_of
from model import Commit, Group, Progress, Record, Topic, records
from outcomes import Mismatch, expect, require
from steps import KAFKA_GROUPS, POSITIONS, TOPICS, VIAS, operation

GROUPS = ("ordered", "ordered", "queue")
OWN_VIAS = ("http", "command")
PROGRESS: dict[str, Progress] = {"done": "done", "dead": "dead", "retry": "pending", "release": "pending", "renew": "leased"}


def existing(c: Context, topic: str, group: str) -> tuple[str, Topic]:
    name, state = c.topic(topic)
    require(group in state.groups)
    return name, state


def options(fields: dict[str, Any]) -> list[str]:
    """The options of the command for the fields of a request."""

    def option(name: str, value: Any) -> str:
        if not name.endswith("_ms"):
            return f"--{name}={value}"
        times = value if isinstance(value, list) else [value]
        return f"--{name.removesuffix('_ms')}={','.join(f'{ms}ms' for ms in times)}"

    return [option(*field) for field in fields.items()]


def put(c: Context, name: str, group: str, fields: dict[str, Any], via: str) -> None:
    if via == "http":
        c.http.call("putGroup", name, group, body=fields)
    else:
        c.command("group", "create", name, group, *options(fields))


@operation(2, topic=TOPICS, group=GROUPS, start=("earliest", "latest"), via=OWN_VIAS)
def create_group(c: Context, topic: str, group: str, start: str, via: str) -> None:
    name, state = c.topic(topic)
    require(group not in state.groups)
    settings: dict[str, object] = {"order": "partition" if group == "ordered" else "none", "lease_ms": 3_600_000, "attempts": 1000, "backoff_ms": [1]}
    put(c, name, group, settings | {"from": start}, via)
    state.groups[group] = Group(settings)
    for message in state.visible() if start == "latest" else []:
        message.groups[group] = "done"


@operation(0.5, topic=TOPICS, group=GROUPS, via=OWN_VIAS)
def delete_group(c: Context, topic: str, group: str, via: str) -> None:
    name, state = existing(c, topic, group)
    if via == "http":
        c.http.call("deleteGroup", name, group)
    else:
        c.command("group", "delete", name, group)
    del state.groups[group]
    c.leases.pop((state, group), None)
    for message in state.messages + state.compacted:
        message.groups.pop(group, None)


def pull(c: Context, name: str, topic: Topic, group: str, count: int) -> list[Any]:
    deadline = time.monotonic() + c.patience
    pending = records(topic.having(group, "pending"))
    while True:
        messages: list[Any] = c.http.call("pullGroup", name, group, body={"max": count, "wait": 1000 if pending else 0})["messages"]
        if messages or not pending:
            break
        if time.monotonic() > deadline:
            raise Mismatch("missing deliveries", str(pending))
    found = [record_of(message) for message in messages]
    if group == "ordered" and found:
        expect("deliveries", found, [record for record in pending if record.partition == found[0].partition][: len(found)])
    expect("deliveries", sorted(found), [record for record in pending if record in found])
    return messages


@operation(6, topic=TOPICS, group=GROUPS, outcome=("all", "all", "all", *PROGRESS), count=(10, 1, 2))
def consume(c: Context, topic: str, group: str, outcome: str, count: int) -> None:
    """Finishes the leases of an earlier `renew`. Then finishes `all` messages, or reports an outcome for those of one pull."""
    name, state = c.topic(topic)
    if group not in state.groups:
        create_group(c, topic, group, "earliest", "http")
    if leases := c.leases.pop((state, group), None):
        c.http.call("acknowledgeGroup", name, group, body={"done": leases})
        for message in state.having(group, "leased"):
            message.groups[group] = "done"
    reported = "done" if outcome == "all" else outcome
    while messages := pull(c, name, state, group, count):
        leases = [message["lease"] for message in messages]
        body = {reported: [{"lease": lease} for lease in leases] if reported == "dead" else leases}
        lost = c.http.call("acknowledgeGroup", name, group, body=body)["lost"]
        if PROGRESS[reported] != "pending":
            expect("lost leases", lost, [])
        for message in state.visible():
            if message.record in map(record_of, messages):
                message.groups[group] = PROGRESS[reported]
        if outcome == "renew":
            c.leases[state, group] = leases
        if outcome != "all":
            break


@operation(4, topic=TOPICS, group=GROUPS, how=("retry", "discard"), via=OWN_VIAS)
def settle_dead(c: Context, topic: str, group: str, how: str, via: str) -> None:
    name, state = existing(c, topic, group)
    require(state.having(group, "dead"))
    if via == "http":
        c.http.call("retryDead" if how == "retry" else "discardDead", name, group, body={"all": True})
    else:
        c.command("group", how, name, group, "--all")
    for message in state.having(group, "dead"):
        message.groups[group] = "pending" if how == "retry" else "done"


def reset(c: Context, topic: str, group: str, to: str, via: str, operation_id: str) -> dict[int, int]:
    """Resets a group of either kind, and returns its new offsets. `middle` moves it in the first partition with messages."""
    name, state = c.topic(topic)
    offsets = {partition: state.offset(partition, to) for partition in range(state.partitions)}
    request: dict[str, object] = {"to": to}
    if to == "middle":
        filled = [partition for partition in offsets if state.stored(partition)]
        require(filled)
        offsets = {filled[0]: offsets[filled[0]]}
        request = {"to": str(offsets[filled[0]]), "partition": filled[0]}
    if via == "http":
        c.http.call(operation_id, name, group, body=request)
    else:
        c.command("group", "reset", name, group, *(f"--{key}={value}" for key, value in request.items()))
    return offsets


@operation(2, topic=TOPICS, group=GROUPS, to=POSITIONS, via=OWN_VIAS)
def reset_group(c: Context, topic: str, group: str, to: str, via: str) -> None:
    _, state = existing(c, topic, group)
    for partition, offset in reset(c, topic, group, to, via, "resetGroup").items():
        state.reset(group, partition, offset)


@operation(3, topic=TOPICS, group=KAFKA_GROUPS, to=POSITIONS, via=("http", "kafka"))
def commit_offsets(c: Context, topic: str, group: str, to: str, via: str) -> None:
    name, state = c.topic(topic)
    offsets = [TopicPartition(name, partition, state.offset(partition, to)) for partition in range(state.partitions)]
    if via == "http":
        commits = [{"partition": it.partition, "offset": it.offset} for it in offsets]
        c.http.call("storeKafkaCommits", name, body={"name": c.name(group), "commits": commits})
    else:
        [result] = c.kafka.admin("alter_consumer_group_offsets", [ConsumerGroupTopicPartitions(c.name(group), offsets)])
        kafka_driver.checked(result.topic_partitions)
    for it in offsets:
        state.commit(group, it.partition, Commit(c.model.tick(), it.offset))


@operation(3, topic=TOPICS, group=KAFKA_GROUPS, to=POSITIONS, via=OWN_VIAS)
def reset_kafka_group(c: Context, topic: str, group: str, to: str, via: str) -> None:
    _, state = c.topic(topic)
    require(group in state.kafka_lags())
    for partition, offset in reset(c, topic, c.name(group), to, via, "resetKafkaGroup").items():
        state.commit(group, partition, Commit(c.model.tick(), offset))


@operation(2, topic=TOPICS, group=KAFKA_GROUPS, via=VIAS)
def delete_kafka_group(c: Context, topic: str, group: str, via: str) -> None:
    """Kafka's request deletes the offsets in all topics."""
    name, state = c.topic(topic)
    require(group in state.kafka_lags())
    if via == "http":
        c.http.call("deleteKafkaGroup", name, c.name(group))
    elif via == "command":
        c.command("group", "delete", name, c.name(group))
    else:
        c.kafka.admin("delete_consumer_groups", [c.name(group)])
    for affected in c.model.topics.values() if via == "kafka" else [state]:
        for partition in range(affected.partitions):
            affected.commit(group, partition, Commit(c.model.tick(), None))


@operation(1.5, topic=TOPICS, group=KAFKA_GROUPS, protocol=("consumer", "classic"))
def consume_kafka(c: Context, topic: str, group: str, protocol: str) -> None:
    """A member joins, reads all that is visible, commits and leaves."""
    name, state = c.topic(topic)
    right = [it for it in records(state.visible(for_kafka=True)) if it.offset >= state.positions().get((group, it.partition), 0)]
    # A consumer waits for a transaction that has offsets of its group.
    require(right and all(held[1] != group for it in c.model.transactions.values() for held in it.commits))
    found: list[Record] = []
    with c.kafka.consumer(c.name(group), {"group.protocol": protocol}) as consumer:
        consumer.subscribe([name])
        while len(found) < len(right) and (message := consumer.poll(kafka_driver.TIMEOUT)) is not None:
            found.append(kafka_driver.record_of(message))
        expect("messages of a Kafka group", sorted(found, key=lambda record: record.partition), right)
        offsets = {record.partition: record.offset + 1 for record in found}
        kafka_driver.checked(consumer.commit(offsets=[TopicPartition(name, *it) for it in offsets.items()], asynchronous=False))
    for partition, offset in offsets.items():
        state.commit(group, partition, Commit(c.model.tick(), offset))
    # If the request to leave is lost, the member stays until its timeout.
    c.eventually(lambda: expect("members", c.kafka.admin("describe_consumer_groups", [c.name(group)])[0].members, []), delay=45)

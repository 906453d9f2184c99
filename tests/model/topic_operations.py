"""Operations on whole topics, and on the peers."""

from confluent_kafka import OFFSET_END, KafkaException, TopicPartition
from confluent_kafka.admin import (  # type: ignore[attr-defined]  # documented, but not in __all__
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ResourceType,
)
from confluent_kafka.cimpl import NewPartitions, NewTopic
from context import Context
from http_driver import settings_of
from message_operations import expect_aborted
from model import Topic, records
from outcomes import expect, require
from steps import TOPICS, VIAS, operation

DAY = "86400000"
# Nothing is removed between the steps `compact` and `expire`, so all other steps have one right result.
AT_REST = {"min.compaction.lag.ms": DAY, "max.compaction.lag.ms": DAY, "delete.retention.ms": DAY}
CLEANUP_SECONDS = 10


def options(settings: dict[str, str]) -> list[str]:
    return [f"--config={name}={value}" for name, value in settings.items()]


def configure(c: Context, topic: str, via: str, settings: dict[str, str]) -> None:
    name = c.name(topic)
    if via == "http":
        c.http.call("alterTopic", name, body={"settings": settings})
    elif via == "command":
        c.command("topic", "alter", name, *options(settings))
    else:
        entries = [ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in settings.items()]
        c.kafka.admin("incremental_alter_configs", [ConfigResource(ResourceType.TOPIC, name, incremental_configs=entries)])

    c.model.topics[topic].settings |= settings
    c.await_topic(topic, lambda found: settings.items() <= settings_of(found).items())


def declare(c: Context, name: str, topic: Topic, via: str, may_be_refused: bool = False) -> bool:
    """Returns false if it is refused because the topic exists. Kafka always refuses that."""
    if via == "http":
        body = {"partitions": topic.partitions, "settings": topic.settings}
        return bool(c.http.call("createTopic", name, body=body, accepted="topic-exists" if may_be_refused else ""))
    if via == "command":
        return bool(c.command("topic", "create", name, "--partitions", topic.partitions, *options(topic.settings), accepted=int(may_be_refused)))
    try:
        c.kafka.admin("create_topics", [NewTopic(name, topic.partitions, topic.factor or -1, config=topic.settings)])
    except KafkaException as error:
        if error.args[0].name() != "TOPIC_ALREADY_EXISTS":
            raise
        return False
    return True


@operation(6, topic=TOPICS, partitions=(1, 2, 3), policy=("delete", "compact"), via=VIAS, factor=(0, 1, 2, 3, 5))
def create(c: Context, topic: str, partitions: int, policy: str, via: str, factor: int) -> None:
    """Only Kafka's protocol has a replication factor, and 0 stands for its default."""
    require(topic not in c.model.topics)
    state = Topic(partitions, policy == "compact", settings=AT_REST | {"cleanup.policy": policy})
    if via == "kafka":
        state.factor = factor
        state.partitioner = "murmur2"
    expect("new topic", declare(c, c.name(topic), state, via), True)
    c.model.topics[topic] = state
    c.await_topic(topic)


@operation(0.7, topic=("a", "b"), via=VIAS)
def delete(c: Context, topic: str, via: str) -> None:
    name, _ = c.topic(topic)
    if via == "http":
        c.http.call("deleteTopic", name)
    elif via == "command":
        c.command("topic", "delete", name)
    else:
        c.kafka.admin("delete_topics", [name])
    del c.model.topics[topic]
    c.await_topic(topic)


@operation(1.5, topic=TOPICS, via=VIAS)
def grow(c: Context, topic: str, via: str) -> None:
    name, state = c.topic(topic)
    require(state.partitions < 4)
    state.partitions += 1
    if via == "http":
        c.http.call("alterTopic", name, body={"partitions": state.partitions})
    elif via == "command":
        c.command("topic", "alter", name, "--partitions", state.partitions)
    else:
        c.kafka.admin("create_partitions", [NewPartitions(name, state.partitions)])
    c.await_topic(topic)


@operation(0.5, topic=TOPICS, to=("crc32", "murmur2", "fnv1a"))
def change_partitioner(c: Context, topic: str, to: str) -> None:
    c.http.call("alterTopic", c.topic(topic)[0], body={"partitioner": to})
    c.model.topics[topic].partitioner = to
    c.await_topic(topic, lambda found: found.get("partitioner") == to)


@operation(2.5, topic=TOPICS, before=("latest", "middle", "middle"), partition=(0, 1, 2), via=VIAS)
def purge(c: Context, topic: str, before: str, partition: int, via: str) -> None:
    """Deletes everything, or half of one partition."""
    name, state = c.topic(topic)
    require(state.messages)
    partition %= state.partitions
    is_whole = before == "latest"
    offsets = {it: state.offset(it, before) for it in (range(state.partitions) if is_whole else [partition])}
    if via == "http":
        c.http.call("purgeTopic", name, body={} if is_whole else {"partition": partition, "before": str(offsets[partition])})
    elif via == "command":
        c.command("topic", "purge", name, *([] if is_whole else ["--partition", partition, "--before", offsets[partition]]))
    else:
        # Kafka refuses this for the policy `compact`.
        require(not state.is_compacted)
        c.kafka.admin("delete_records", [TopicPartition(name, it, OFFSET_END if is_whole else offset) for it, offset in offsets.items()])
    for it, offset in offsets.items():
        state.truncate(it, offset)


@operation(1, topic=TOPICS, via=VIAS)
def expire(c: Context, topic: str, via: str) -> None:
    """Retention deletes all visible messages. It may also delete those in and behind an open transaction."""
    name, state = c.topic(topic)
    require(state.visible())
    c.limit("cleanup", 2)

    def starts() -> list[int]:
        found = [it.get("start_offset") for it in c.http.call("describeTopic", name)["partitions"]]
        expect("partitions without a start", found.count(None), 0)
        expect("messages beyond their retention", [it for it in records(state.visible()) if it.offset >= found[it.partition]], [])
        return found

    configure(c, topic, via, {"retention.ms": "1000"} | ({"cleanup.policy": "compact,delete"} if state.is_compacted else {}))
    c.eventually(starts, 2 * CLEANUP_SECONDS)
    configure(c, topic, via, {"retention.ms": "-1"})
    for partition, start in enumerate(c.eventually(starts)):
        state.truncate(partition, start)


@operation(2.5, topic=TOPICS, tombstones=("stay", "go"), via=VIAS)
def compact(c: Context, topic: str, tombstones: str, via: str) -> None:
    """Turns compaction on, and waits for it. A tombstone at the end of a partition may stay."""
    name, state = c.topic(topic)
    replaced = state.replaced()
    require(replaced)
    c.limit("cleanup", 2)
    state.compact(replaced)
    state.is_compacted = state.has_holes = True
    last = {m.record.partition: m for m in state.visible()}
    removable = [m for m in state.visible() if m.record.value is None and tombstones == "go"]
    state.compact([m for m in removable if m not in last.values()])
    state.has_deletions |= tombstones == "go"

    def compare() -> None:
        found = c.http.read(name)
        state.compact([m for m in removable if m.record not in found])
        expect("messages after a compaction", found, records(state.visible()))

    eager = {"min.compaction.lag.ms": "0", "max.compaction.lag.ms": "1000", "delete.retention.ms": "1" if tombstones == "go" else DAY}
    configure(c, topic, via, eager | {"cleanup.policy": "compact"})
    c.eventually(compare, 4 * CLEANUP_SECONDS)
    configure(c, topic, via, AT_REST)
    c.eventually(compare)


@operation(1.2, how=("stop", "kill"))
def restart(c: Context, how: str) -> None:
    """Restarts all peers."""
    require(any(topic.ends for topic in c.model.topics.values()))
    c.limit(how if how in {"evict", "backfill"} else "peers", 1)
    c.change_cluster(how)
    if how in {"restore", "evict"}:
        for producer in list(c.producers):
            expect_aborted(c, producer)
    c.http.close()
    c.await_transactions()


@operation(0.5)
def scale(c: Context) -> None:
    """Adds a sixth peer, or removes it."""
    restart(c, "scale")


@operation(0.7)
def restore_archive(c: Context) -> None:
    """All disks are lost after a restore point. Open transactions are aborted, and nothing else changes."""
    restart(c, "restore")
    expect("archive", c.http.call("describeArchive")["enabled"], True)


@operation(0)
def evict(c: Context) -> None:
    """The messages are in the archive only. No view changes. That affects all sequences of the run, so no random one has this step."""
    restart(c, "evict")


@operation(0)
def backfill(c: Context) -> None:
    """Turns the local retention off, so that the messages return to the disks during the later steps."""
    restart(c, "backfill")

"""Each view compares one way to look at a topic with the model."""

import re
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, NamedTuple

from cluster import EXIT_NOT_FOUND, FIRST, REPLICAS
from confluent_kafka import ConsumerGroupTopicPartitions, TopicCollection
from confluent_kafka.admin import (  # type: ignore[attr-defined]  # documented, but not in __all__
    ConfigResource,
    ConfigSource,
    ResourceType,
)
from context import Context
from http_driver import authorization, record_of, settings_of
from kafka_driver import checked
from model import Topic, records, values
from outcomes import Mismatch, Unavailable, expect
from steps import KAFKA_GROUPS, TOPICS, operation
from watch import Watch

KEYS = "xyz"
EACH_STEP, ON_REQUEST, AT_END = range(3)


def reads(c: Context, name: str, topic: Topic) -> None:
    expect("messages", c.http.read(name), records(topic.visible()))


def kafka_reads(c: Context, name: str, topic: Topic) -> None:
    expect("read_committed", c.kafka.read(name, topic.partitions, "read_committed"), records(topic.visible(for_kafka=True)))
    # Aborted messages may be cleared at any time.
    aborted = records(m for m in topic.messages if m.state == "aborted")
    found = [record for record in c.kafka.read(name, topic.partitions, "read_uncommitted") if record not in aborted]
    expect("read_uncommitted", found, records(m for m in topic.messages if m.state != "aborted"))


def command_reads(c: Context, name: str, topic: Topic) -> None:
    found = sorted(map(record_of, c.command("pull", name)), key=lambda record: record.partition)
    expect("hcube pull", found, records(topic.visible()))
    last = [record_of(message) for message in c.command("pull", name, "--partition", 0, "--last", 2)]
    expect("hcube pull --last", last, [record for record in found if record.partition == 0][-2:])


def pairs(messages: Iterable[Any]) -> list[tuple[str | None, str | None]]:
    return sorted(((record.key, record.value) for record in map(record_of, messages)), key=str)


def keys(c: Context, name: str, topic: Topic) -> None:
    """A read of one key also finds what waits behind a transaction. Lists and watches read in order."""
    right = sorted(values(topic.committed()).items())
    expect("values by key", pairs(filter(None, (c.http.call("getKey", name, key, accepted="not-found") for key in KEYS))), right)
    pages = [c.http.call("listKeys", name, query={"limit": 2})]
    while pages[-1].get("next"):
        pages.append(c.http.call("listKeys", name, query={"limit": 2, "from": pages[-1]["next"]}))
    expect("list of keys", pairs(message for page in pages for message in page["messages"]), sorted(values(topic.visible()).items()))


def command_keys(c: Context, name: str, topic: Topic) -> None:
    right = sorted(values(topic.committed()).items())
    expect("hcube get", pairs(c.command("get", name)), sorted(values(topic.visible()).items()))
    expect("hcube get KEY", pairs(c.command("get", name, "x", accepted=EXIT_NOT_FOUND)), [pair for pair in right if pair[0] == "x"])


def watches(c: Context, name: str, topic: Topic) -> None:
    watch = c.watches.get(name)
    if not watch or watch.is_paused:
        return
    if watch.problem:
        if watch.topic is topic and not (topic.has_deletions and watch.problem.get("reason") == "deletions-missed"):
            raise Mismatch("end of a watch", str(watch.problem))
        watch.close()
        watch = c.watches[name] = Watch(c.cluster, name, topic)
    watch.resume()
    expect("watch has caught up", watch.is_caught_up, True)
    expect("table of a watch", {key: value for key, value in watch.table.copy().items() if value is not None}, values(topic.visible()))


def counts(c: Context, name: str, topic: Topic) -> None:
    described = c.http.call("describeTopic", name)
    counted = described.get("compaction", {}).get("partitions") or [
        None if it.get("high_watermark") is None else {"messages": it["high_watermark"] - it["start_offset"]} for it in described["partitions"]
    ]
    if None in counted:
        raise Unavailable(f"a partition of {name} has no count")
    committed = len(topic.committed())
    right = {"messages": committed, "waiting": committed - len(topic.visible()), "open": sum(m.state == "open" for m in topic.messages)}
    expect("counts", {field: sum(it.get(field, 0) for it in counted) for field in right}, right)


def lists(c: Context, name: str, topic: Topic) -> None:
    listed = {it["name"] for it in c.http.call("listTopics")["topics"] if it["name"].startswith(c.prefix)}
    expect("list of topics", listed, set(map(c.name, c.model.topics)))
    found = [(it["partitions"], it.get("messages"), it.get("compacted", False)) for it in c.command("topic", "list")[0]["topics"] if it["name"] == name]
    expect("hcube topic list", found, [(topic.partitions, len(topic.committed()), topic.is_compacted)])


def described(topic: Topic, found: Any, groups: list[Any]) -> None:
    """hcube's own clients see what was declared, with the real replicas and the retention that is in effect."""
    forever = {"retention.ms": "-1", "retention.bytes": "-1"}
    expect("settings", settings_of(found), forever | topic.settings | (forever if topic.settings["cleanup.policy"] == "compact" else {}))
    expect("partitioner", found.get("partitioner", "xxh3"), topic.partitioner)
    expect("replicas", {sum(it["votes"] for it in partition["replicas"]) for partition in found["partitions"]}, {REPLICAS})
    for it in groups:
        right = topic.groups[it["group"]].settings
        expect("settings of a group", {setting: it[setting] for setting in right}, right)


def settings(c: Context, name: str, topic: Topic) -> None:
    described(topic, c.http.call("describeTopic", name), [c.http.call("describeGroup", name, group) for group in topic.groups])


def command_settings(c: Context, name: str, topic: Topic) -> None:
    described(topic, c.command("topic", "describe", name)[0], [c.command("group", "show", name, group)[0] for group in topic.groups])


def kafka_settings(c: Context, name: str, topic: Topic) -> None:
    """Terraform and Strimzi compare these with their files."""
    [entries] = c.kafka.admin("describe_configs", [ConfigResource(ResourceType.TOPIC, name)])
    own = {key: it.value for key, it in entries.items() if it.source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value}
    expect("settings of Kafka's protocol", own, topic.settings)
    [found] = c.kafka.admin("describe_topics", TopicCollection([name]))
    expect("replication factor", {len(partition.replicas) for partition in found.partitions}, {topic.factor or REPLICAS})


def estimate(topic: Topic, low: int, high: int) -> range:
    """Some counts are documented as estimates among holes. Even these must tell none from some."""
    return range(min(low, 1), 2**63) if topic.has_holes and high else range(low, high + 1)


def lag(c: Context, name: str, topic: Topic) -> None:
    listed = c.http.call("listGroups", name)["groups"]
    expect("lag", {it["group"]: it["lag"] for it in listed}, {group: topic.lag(group) for group in topic.groups})
    expect("seconds without lag", sum(it["lag_seconds"] for it in listed if not it["lag"]), 0)


def groups(c: Context, name: str, topic: Topic) -> None:
    for group, state in topic.groups.items():
        found = c.http.call("describeGroup", name, group)
        expect("expired" if state.expired_max else "expired without a loss", found["expired"], estimate(topic, state.expired_min, state.expired_max))
        expect("in flight", found["in_flight"], len(topic.having(group, "leased")))
        dead = records(topic.having(group, "dead"))
        expect("dead", found["dead"], len(dead))
        if dead:
            listed = c.http.call("listDead", name, group)["messages"]
            expect("dead messages", sorted((it["partition"], it["offset"]) for it in listed), [record[:2] for record in dead])


def kafka_lag(c: Context, name: str, topic: Topic) -> None:
    listed = c.http.call("listKafkaGroups", query={"topic": name})["groups"]
    expect("lag of Kafka groups", {it["group"].removeprefix(c.prefix): it["lag"] for it in listed}, topic.kafka_lags())
    for group, right in topic.kafka_lags().items():
        expect("lag of a Kafka group", c.http.call("describeKafkaGroup", name, c.name(group))["lag"], right)


def remaining(topic: Topic, positions: dict[tuple[str, int], int]) -> dict[tuple[str, int], int]:
    """Two offsets are the same position if no message is between them."""
    return {(group, partition): len(topic.stored(partition, offset)) for (group, partition), offset in positions.items()}


def commits(c: Context, name: str, topic: Topic) -> None:
    listed = c.http.call("listKafkaCommits", query={"topic": name})["topics"].get(name, [])
    found = {(group["name"].removeprefix(c.prefix), it["partition"]): it["offset"] for group in listed for it in group["commits"]}
    expect("messages after the commits", remaining(topic, found), remaining(topic, topic.positions()))


def kafka_commits(c: Context, name: str, topic: Topic) -> None:
    found: dict[tuple[str, int], int] = {}
    for group in set(KAFKA_GROUPS):
        [fetched] = c.kafka.admin("list_consumer_group_offsets", [ConsumerGroupTopicPartitions(c.name(group))])
        found |= {(group, it.partition): it.offset for it in checked(fetched.topic_partitions) if it.topic == name and it.offset >= 0}
    expect("messages after the fetched offsets", remaining(topic, found), remaining(topic, topic.positions()))


def owners(c: Context, name: str, topic: Topic) -> None:
    """The second tenant sees only its own groups, which have read nothing. The observer sees those of both."""
    if not c.cluster.has_tenants:
        return

    def lags(sender: str) -> dict[str, int]:
        headers = authorization(c.cluster, sender)
        lists = c.http.call("listGroups", name, headers=headers), c.http.call("listKafkaGroups", query={"topic": name}, headers=headers)
        return {it["group"].replace(c.prefix, ""): it["lag"] for listed in lists for it in listed["groups"]}

    second = {"ordered": topic.lag("unused"), "k": sum(len(topic.stored(it)) for it in range(topic.shared_partitions))}
    second = second if topic.shared_partitions else {}
    expect("groups of the second tenant", lags("second"), second)
    first = {group: topic.lag(group) for group in topic.groups} | topic.kafka_lags()
    both = {scope + group: lag for scope, own in [(FIRST, first), ("TOKEN6.second..", second)] for group, lag in own.items()}
    expect("observed groups", lags("observer"), both)


def metrics(c: Context, name: str, topic: Topic) -> None:
    if not topic.groups and not topic.commits:
        return
    sums: Counter[tuple[str, str]] = Counter()
    for port in c.cluster.ports:
        for metric, group, value in re.findall(rf'\nhcube_(\w+){{topic="{name}",group="(.*?)"}} (\S+)', c.http.call("metrics", port=port)):
            sums[metric, group.removeprefix(FIRST).removeprefix(c.prefix)] += int(float(value))
    for group, state in topic.groups.items():
        expect("metric of lag", sums["group_lag_messages", group], estimate(topic, topic.lag(group), topic.lag(group)))
        expect("metric of expired", sums["group_expired_messages", group], estimate(topic, state.expired_min, state.expired_max))
        expect("metric of dead", sums["group_dead_messages", group], len(topic.having(group, "dead")))
        if not topic.lag(group):
            expect("metric of seconds without lag", sums["group_lag_seconds", group], 0)
    for group in set(KAFKA_GROUPS):
        expect("metric of Kafka's lag", sums["kafka_group_lag_messages", group], topic.kafka_lags().get(group, 0))


class View(NamedTuple):
    compare: Callable[[Context, str, Topic], None]
    when: int = EACH_STEP
    # By how many seconds it may be out of date.
    delay: float = 0


VIEWS = {
    "reads": View(reads),
    "counts": View(counts),
    "keys": View(keys),
    "watches": View(watches, delay=10),
    "lag": View(lag),
    "groups": View(groups),
    "commits": View(commits),
    "kafka-lag": View(kafka_lag),
    "owners": View(owners),
    "settings": View(settings),
    "command-settings": View(command_settings, ON_REQUEST),
    "kafka-settings": View(kafka_settings, ON_REQUEST),
    "kafka-reads": View(kafka_reads, ON_REQUEST),
    "kafka-commits": View(kafka_commits, ON_REQUEST),
    "command-reads": View(command_reads, ON_REQUEST),
    "command-keys": View(command_keys, ON_REQUEST),
    "lists": View(lists, ON_REQUEST),
    "metrics": View(metrics, AT_END, delay=20),
}


def compare(c: Context, topics: Iterable[str], when: int) -> None:
    for short in topics:
        for view in (VIEWS[name] for name in c.views):
            if view.when <= when:
                c.eventually(partial(view.compare, c, *c.topic(short)), view.delay)


@operation(1, topic=TOPICS)
def look(c: Context, topic: str) -> None:
    """Also compares the views that start a client."""
    compare(c, [topic], ON_REQUEST)


@operation(3, topic=TOPICS, then=("stay", "disconnect"))
def watch(c: Context, topic: str, then: str) -> None:
    """Begins or resumes a watch."""
    name, state = c.topic(topic)
    c.watches.setdefault(name, Watch(c.cluster, name, state)).is_paused = False
    compare(c, [topic], EACH_STEP)
    if then == "disconnect":
        c.watches[name].close()
        c.watches[name].is_paused = True

"""Declares topics, groups and the archive again, and changes single settings. The views then find any further effect."""

from dataclasses import replace

import group_operations
from context import Context
from group_operations import GROUPS, OWN_VIAS, existing, put
from outcomes import expect, require
from steps import TOPICS, VIAS, operation
from topic_operations import configure, declare

# No value changes what the other steps see. hcube only stores the last two settings.
TOPIC_VALUES = {
    "retention.bytes": ("1000000000000", "2000000000000"),
    "max.message.bytes": ("8000000", "9000000"),
    "min.cleanable.dirty.ratio": ("0.25", "0.75"),
    "min.insync.replicas": ("2", "1"),
    "compression.type": ("zstd", "producer"),
}
GROUP_VALUES: dict[str, tuple[object, object]] = {"attempts": (900, 1000), "lease_ms": (3_000_000, 3_600_000), "backoff_ms": ([1, 2], [1])}


def other(values: tuple[object, object], present: object) -> object:
    return values[values[0] == present]


@operation(2, topic=TOPICS, via=VIAS)
def declare_topic(c: Context, topic: str, via: str) -> None:
    name, state = c.topic(topic)
    expect("topic that is declared again", declare(c, name, state, via), via != "kafka")


@operation(0.7, topic=TOPICS, setting=tuple(TOPIC_VALUES), via=VIAS)
def declare_other_topic(c: Context, topic: str, setting: str, via: str) -> None:
    """A declaration with another setting is refused."""
    name, state = c.topic(topic)
    value = str(other(TOPIC_VALUES[setting], state.settings.get(setting)))
    is_accepted = declare(c, name, replace(state, settings=state.settings | {setting: value}), via, may_be_refused=True)
    expect("acceptance of a topic with other settings", is_accepted, False)


@operation(2, topic=TOPICS, setting=tuple(TOPIC_VALUES), via=VIAS)
def alter_topic(c: Context, topic: str, setting: str, via: str) -> None:
    _, state = c.topic(topic)
    # A retention extends the policy `compact`.
    require(setting != "retention.bytes" or not state.is_compacted)
    configure(c, topic, via, {setting: str(other(TOPIC_VALUES[setting], state.settings.get(setting)))})


@operation(3, topic=TOPICS, group=GROUPS, start=("latest", "latest", "earliest"), settings=("all", "none"), via=OWN_VIAS)
def declare_group(c: Context, topic: str, group: str, start: str, settings: str, via: str) -> None:
    """As a worker does at each start."""
    name, state = existing(c, topic, group)
    put(c, name, group, (state.groups[group].settings if settings == "all" else {}) | {"from": start}, via)


@operation(2, topic=TOPICS, group=GROUPS, setting=tuple(GROUP_VALUES), how=("create", "alter"), via=OWN_VIAS)
def alter_group(c: Context, topic: str, group: str, setting: str, how: str, via: str) -> None:
    name, state = existing(c, topic, group)
    change = {setting: other(GROUP_VALUES[setting], state.groups[group].settings[setting])}
    if how == "create":
        put(c, name, group, change, via)
    elif via == "http":
        c.http.call("alterGroup", name, group, body=change)
    else:
        c.command("group", "alter", name, group, *group_operations.options(change))
    state.groups[group].settings |= change


@operation(0.7, change=("nothing", "interval_ms", "window_ms"), via=OWN_VIAS)
def declare_archive(c: Context, change: str, via: str) -> None:
    """The archive keeps its other settings and its restore points."""
    with c.cluster.archive_lock:
        before = c.http.administer("GET", "/v1/archive")
        schedule = before["schedule"]
        named = schedule
        if change != "nothing":
            named = {change: other((3000, 2000) if change == "interval_ms" else (40_000, 30_000), schedule[change])}
        if via == "http":
            cluster_id = c.http.administer("GET", "/v1/identity")["cluster_id"]
            c.http.administer("PUT", "/v1/archive", {"cluster_id": cluster_id, "store": before["store"], "schedule": named})
        else:
            c.cluster.command("archive", "enable", before["store"]["url"], *group_operations.options(named))

        def compare() -> None:
            for port in c.cluster.ports:
                found = c.http.call("describeArchive", port=port)
                expect("archive", (found["enabled"], found["schedule"], found["fault"]), (True, schedule | named, None))
            found = c.cluster.command("archive", "status")[0]
            expect("store of the archive", found["store"], before["store"])
            expect("checkpoint", found["checkpoint"], range(before["checkpoint"], 2**63))
            # Older ones may have expired meanwhile.
            expect("oldest restore point", found["oldest_restore_point_ms"], range((before["newest_restore_point_ms"] or 2**63) + 1))

        c.eventually(compare)

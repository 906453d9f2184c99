"""What users see of a hypercube, as lists and maps. Partitions and offsets of new messages are inputs, not predictions."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple

Progress = Literal["pending", "leased", "done", "dead"]


class Record(NamedTuple):
    partition: int
    offset: int
    key: str | None
    value: str | None


@dataclass(eq=False)
class Message:
    record: Record
    time: int
    state: Literal["open", "committed", "aborted"] = "committed"
    groups: dict[str, Progress] = field(default_factory=dict)
    is_compacted: bool = False
    # The offset of the last message of its transaction in this partition.
    continues_to: int = 0

    def progress(self, group: str) -> Progress:
        return self.groups.get(group, "done" if self.is_compacted else "pending")

    def is_unfinished(self, group: str) -> bool:
        return self.state != "aborted" and self.progress(group) in ("pending", "leased")


@dataclass
class Group:
    """A group of hcube. Deleted messages of an open transaction may count as expired or not."""

    settings: dict[str, object]
    expired_min: int = 0
    expired_max: int = 0


class Commit(NamedTuple):
    """The last request for a Kafka group in a partition. A deletion has no offset."""

    time: int
    offset: int | None


@dataclass(eq=False)
class Topic:
    partitions: int
    is_compacted: bool
    messages: list[Message] = field(default_factory=list)
    groups: dict[str, Group] = field(default_factory=dict)
    commits: dict[tuple[str, int], Commit] = field(default_factory=dict)
    # The offset after the last message that each partition has ever had.
    ends: dict[int, int] = field(default_factory=dict)
    # As in Kafka, readers also wait for an open transaction whose messages are deleted.
    deleted_open: list[Message] = field(default_factory=list)
    # A consumer still works on a message that a compaction has removed during its lease.
    compacted: list[Message] = field(default_factory=list)
    has_holes: bool = False
    has_deletions: bool = False
    # In how many partitions the second tenant has committed the offset 0. With 0, it has no groups here.
    shared_partitions: int = 0
    # What was declared, under Kafka's names.
    settings: dict[str, str] = field(default_factory=dict)
    partitioner: str = "xxh3"
    # The replication factor that a Kafka client has declared, or 0. The real one is always 3.
    factor: int = 0

    def append(self, message: Message) -> None:
        self.messages.append(message)
        self.ends[message.record.partition] = message.record.offset + 1

    def stored(self, partition: int, start: int = 0) -> list[Message]:
        """Committed and open messages."""
        return [m for m in self.messages if m.state != "aborted" and m.record.partition == partition and m.record.offset >= start]

    def committed(self) -> list[Message]:
        return [m for m in self.messages if m.state == "committed"]

    def visible(self, for_kafka: bool = False) -> list[Message]:
        """Committed messages that wait behind no open transaction. Only Kafka's consumers stop within a committed one."""
        visible = []
        for partition in range(self.partitions):
            if any(m.state == "open" and m.record.partition == partition for m in self.deleted_open):
                continue
            end = next((m.record.offset for m in self.stored(partition) if m.state == "open"), 2**63)
            before = [m for m in self.stored(partition) if m.record.offset < end]
            while before and before[-1].continues_to > end and not for_kafka:
                before.pop()
            visible += before
        return visible

    def replaced(self) -> list[Message]:
        """The messages that a compaction removes."""
        keyed = [m for m in self.visible() if m.record.key is not None]
        last = {(m.record.partition, m.record.key): m for m in keyed}
        return [m for m in keyed if m not in last.values()]

    def offset(self, partition: int, position: str) -> int:
        """Resolves `earliest`, `middle` or `latest`."""
        if position == "earliest":
            return 0
        stored = self.stored(partition)
        return stored[len(stored) // 2].record.offset if stored and position == "middle" else self.ends.get(partition, 0)

    def remove(self, messages: list[Message]) -> None:
        self.messages = [m for m in self.messages if m not in messages]
        self.compacted = [m for m in self.compacted if m not in messages]

    def compact(self, messages: list[Message]) -> None:
        for message in (m for m in messages if m in self.messages):
            leases: dict[str, Progress] = {name: it for name, it in message.groups.items() if it == "leased"}
            self.compacted += [replace(message, groups=leases, is_compacted=True)] if leases else []
        self.remove(messages)

    def truncate(self, partition: int, before: int) -> None:
        deleted = [m for m in self.messages + self.compacted if m.record.partition == partition and m.record.offset < before]
        for name, group in self.groups.items():
            group.expired_min += sum(m.is_unfinished(name) and m.state == "committed" for m in deleted)
            group.expired_max += sum(m.is_unfinished(name) for m in deleted) + self.may_miscount(name, deleted, before)
        self.remove(deleted)
        self.deleted_open += [m for m in deleted if m.state == "open"]
        self.has_deletions = True

    def may_miscount(self, group: str, deleted: list[Message], before: int) -> bool:
        """Holes between a group's last finished message and its next one can count as expired, if both parts are deleted."""
        finished = [m.record.offset for m in deleted if m.state == "committed" and not m.is_unfinished(group)]
        return self.has_holes and bool(finished) and max(finished) + 1 < before < self.ends[deleted[0].record.partition]

    def having(self, group: str, progress: Progress) -> list[Message]:
        return [m for m in self.visible() + self.compacted if m.progress(group) == progress]

    def lag(self, group: str) -> int:
        return sum(m.is_unfinished(group) for m in self.messages + self.compacted)

    def reset(self, group: str, partition: int, offset: int) -> None:
        for message in (m for m in self.compacted if m.record.partition == partition):
            message.groups.pop(group, None)
        for message in self.stored(partition):
            if message.record.offset >= offset:
                message.groups[group] = "pending"
            elif message.progress(group) != "dead":
                message.groups[group] = "done"

    def commit(self, group: str, partition: int, commit: Commit) -> None:
        """The later request wins, whenever its transaction ends."""
        self.commits[group, partition] = max(commit, self.commits.get((group, partition), commit), key=lambda c: c.time)

    def positions(self) -> dict[tuple[str, int], int]:
        return {place: commit.offset for place, commit in self.commits.items() if commit.offset is not None}

    def kafka_lags(self) -> dict[str, int]:
        lags: dict[str, int] = {}
        for (group, partition), offset in self.positions().items():
            lags[group] = lags.get(group, 0) + len(self.stored(partition, offset))
        return lags

    def copy(self) -> "Topic":
        """The committed messages, numbered from 0. Each group continues with its oldest unfinished message."""
        copy = Topic(self.partitions, self.is_compacted, shared_partitions=self.shared_partitions, partitioner=self.partitioner)
        copy.settings = dict(self.settings)
        copy.factor = self.factor
        copy.groups = {name: Group(dict(group.settings)) for name, group in self.groups.items()}
        for partition in range(self.partitions):
            finished = set(self.groups)
            for offset, message in enumerate(m for m in self.stored(partition) if m.state == "committed"):
                removed = [m for m in self.compacted if m.record.partition == partition and m.record.offset < message.record.offset]
                finished = {name for name in finished if not any(m.is_unfinished(name) for m in [*removed, message])}
                copy.append(Message(message.record._replace(offset=offset), message.time, groups=dict.fromkeys(finished, "done")))
        for (group, partition), offset in self.positions().items():
            earlier = sum(m.state == "committed" and m.record.offset < offset for m in self.stored(partition))
            copy.commit(group, partition, Commit(0, earlier))
        return copy


@dataclass
class Transaction:
    topics: dict[str, Topic] = field(default_factory=dict)
    messages: list[Message] = field(default_factory=list)
    commits: list[tuple[Topic, str, int, Commit]] = field(default_factory=list)


@dataclass
class Token:
    secret: str
    expires_at_ms: int | None
    # Pairs of a right and a topic pattern.
    rights: set[tuple[str, str]]


class Acl(NamedTuple):
    """Of a user, on the topics with a name or a prefix."""

    principal: str
    permission: str
    operation: str
    name: str
    prefixed: bool


@dataclass
class Accounts:
    """All names are those in the hypercube."""

    tokens: dict[str, Token] = field(default_factory=dict)
    # By user and mechanism.
    passwords: dict[str, dict[str, str]] = field(default_factory=dict)
    acls: set[Acl] = field(default_factory=set)
    # By tenant and field.
    quotas: dict[str, dict[str, int]] = field(default_factory=dict)


@dataclass
class Model:
    accounts: Accounts = field(default_factory=Accounts)
    topics: dict[str, Topic] = field(default_factory=dict)
    transactions: dict[str, Transaction] = field(default_factory=dict)
    time: int = 0

    def tick(self) -> int:
        self.time += 1
        return self.time

    def publish(self, topic: Topic, record: Record, transaction: Transaction | None = None) -> None:
        message = Message(record, self.tick(), "open" if transaction else "committed")
        topic.append(message)
        if transaction:
            transaction.messages.append(message)
            for earlier in set(transaction.messages) & set(topic.stored(record.partition)):
                earlier.continues_to = record.offset
            topic.has_holes = True

    def end(self, producer: str, commits: bool) -> None:
        transaction = self.transactions.pop(producer)
        for message in transaction.messages:
            message.state = "committed" if commits else "aborted"
        if commits:
            for topic, group, partition, commit in transaction.commits:
                topic.commit(group, partition, commit)

    def backup(self) -> dict[str, Topic]:
        return {name: topic.copy() for name, topic in self.topics.items()}


def records(messages: Iterable[Message]) -> list[Record]:
    return sorted(message.record for message in messages)


def values(messages: Iterable[Message]) -> dict[str, str]:
    """The newest value of each key, in whichever partition."""
    newest = {m.record.key: m.record.value for m in sorted(messages, key=lambda m: m.time)}
    return {key: value for key, value in newest.items() if key is not None and value is not None}

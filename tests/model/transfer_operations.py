"""Copies, backups and restores."""

import random
import time
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor

from context import Context
from message_operations import end
from model import Record, Topic, records
from outcomes import expect, require
from steps import operation
from topic_operations import delete

DIRECTIONS = ("ab", "ab", "ba")


def histories(written: Iterable[Record]) -> dict[str | None, list[str | None]]:
    """The values of each key, with the latest one last. Between partitions, a copy keeps no order of the replaced ones."""
    values: dict[str | None, list[str | None]] = {}
    for record in written:
        values.setdefault(record.key, []).append(record.value)
    values.get(None, []).sort(key=str)
    return {key: sorted(all_values[:-1], key=str) + all_values[-1:] for key, all_values in values.items()}


@operation(1.2, topics=DIRECTIONS)
def copy(c: Context, topics: str) -> None:
    """Replaces the second topic with a copy of the first one, with its groups."""
    name, source = c.topic(topics[0])
    require(source.ends)
    if topics[1] in c.model.topics:
        delete(c, topics[1], "http")
    c.command("topic", "copy", name, c.name(topics[1]), sender="administrator")
    c.model.topics[topics[1]] = source.copy()
    c.await_topic(topics[1])


@operation(2, topics=DIRECTIONS)
def append_copy(c: Context, topics: str) -> None:
    """Copies messages into an existing topic. With another number of partitions, each key gets one partition."""
    (source_name, source), (name, target) = map(c.topic, topics)
    copied = [m.record for m in sorted(source.committed(), key=lambda m: m.time)]
    require(0 < len(copied) < 40 and (not target.is_compacted or all(record.key for record in copied)))
    c.command("topic", "copy", source_name, name, "--append", "--no-groups")

    def written() -> list[Record]:
        found = c.unknown_records(name, target)
        if source.partitions != target.partitions:
            expect("copied values of each key", histories(found), histories(copied))
            return found
        expect("copied messages", [it._replace(offset=0) for it in found], [it._replace(offset=0) for it in sorted(copied)])
        copies = dict(zip(sorted(copied), found, strict=True))
        return [copies[record] for record in copied]

    c.acknowledged(target, c.eventually(written))


@operation(1.5, committing=("none", "p", "q"))
def backup(c: Context, committing: str) -> None:
    """Saves all topics. A transaction that commits meanwhile is in the backup with all its messages and offsets, or with none."""
    stored = [message for topic in c.model.topics.values() for message in topic.messages]
    transaction = c.model.transactions.get(committing)
    require(stored and (committing == "none" or (transaction and set(transaction.messages) & set(stored))))
    c.directory.mkdir(exist_ok=True)
    directory = c.directory / str(c.model.tick())
    contents = [c.model.backup()]
    with ThreadPoolExecutor() as pool:
        command = pool.submit(c.command, "backup", directory, "--topics", c.name("*"), sender="observer")
        if transaction:
            time.sleep(random.uniform(0, 0.1))
            end(c, committing, "commit")
            contents.append(c.model.backup())
        command.result()
    c.backup = (directory, contents)


@operation(1.5)
def restore(c: Context) -> None:
    """Deletes the topics of the last backup, and restores them. Without an unused backup, it makes one first."""
    if not c.backup:
        backup(c, "none")
    assert c.backup
    directory, contents = c.backup
    c.backup = None
    for short in contents[0].keys() & c.model.topics.keys():
        delete(c, short, "http")
    c.command("restore", directory, sender="administrator")

    def restored() -> dict[str, Topic]:
        # Kafka's clients read at the leaders. Another replica could still lack the last transaction.
        found = {short: c.kafka.read(c.name(short), topic.partitions, "read_committed") for short, topic in contents[0].items()}
        allowed = [{short: records(topic.messages) for short, topic in content.items()} for content in contents]
        if found not in allowed:
            expect("restored messages", found, allowed[0])
        return contents[allowed.index(found)]

    c.model.topics |= c.eventually(restored)
    for short in contents[0]:
        c.await_topic(short)

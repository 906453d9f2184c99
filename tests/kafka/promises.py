"""Compares the history of a producer with what its topic stores."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise

from history import UNKNOWN_OFFSET, Fault, History, Message, Stored

# Faults and changes of the leader explain an inversion that is at most this far away.
CONTEXT_SECONDS = 2
# A client may report a change of its leader or epoch this long after it.
REPORT_SECONDS = 1


@dataclass(frozen=True)
class Finding:
    kind: str
    detail: str
    is_violation: bool = True


def describe(message: Message) -> str:
    text = f"message {message.number} of partition {message.partition}, sent at {message.sent_at:.3f} s"
    if message.finished_at is None:
        return f"{text}, without an outcome"
    outcome = f"failed ({message.error})" if message.offset is None else f"acknowledged with offset {message.offset}"
    return f"{text}, {outcome} at {message.finished_at:.3f} s"


def check_outcomes(history: History) -> Iterator[Finding]:
    if history.failure:
        yield Finding("producer failed", history.failure)
        return
    for at, reason in history.epochs:
        yield Finding("new epoch", f"at {at:.3f} s: {reason}", is_violation=False)
    for message in history.messages:
        if message.finished_at is None:
            yield Finding("no outcome", describe(message))
        elif message.offset is None and history.is_idempotent:
            yield Finding("failed despite idempotence", describe(message))


def check_storage(history: History, stored: list[Stored]) -> Iterator[Finding]:
    places = defaultdict(list)
    for record in stored:
        places[record.number].append((record.partition, record.offset))
    for message in history.messages:
        found = places[message.number]
        end = (message.finished_at or 0) + REPORT_SECONDS
        reasons = [reason for at, reason in history.epochs if message.sent_at <= at <= end]
        if len(found) > 1 and reasons:
            # No broker can recognize a batch that is repeated in another epoch.
            yield Finding("doubled in a new epoch", f"{describe(message)}: {reasons[0]}", is_violation=False)
        elif len(found) > 1:
            yield Finding("doubled", f"{describe(message)}, is at the partitions and offsets {found}")
        elif message.offset is not None and not found:
            yield Finding("lost", describe(message))
        elif message.offset not in (None, UNKNOWN_OFFSET) and found != [(message.partition, message.offset)]:
            yield Finding("misplaced", f"{describe(message)}, is at the partition and offset {found[0]}")


def inversions(records: list[Stored]) -> set[tuple[Stored, Stored]]:
    """Neighbours in a partition, of which the first was sent later."""
    neighbours = pairwise(sorted(records, key=lambda record: (record.partition, record.offset)))
    return {(first, second) for first, second in neighbours if first.partition == second.partition and first.number > second.number}


def explain(history: History, faults: list[Fault], first: Stored, second: Stored) -> str:
    earlier = history.messages[second.number]
    later = history.messages[first.number]
    begin = earlier.sent_at - CONTEXT_SECONDS
    end = max(later.sent_at, later.finished_at or 0, earlier.finished_at or 0)
    changes = [change for change in history.leaders if change.partition == first.partition and change.at <= end]
    changes = [change for change in changes if change.at < begin][-1:] + [change for change in changes if change.at >= begin]
    near = [fault for fault in faults if fault.began_at <= end and fault.ended_at >= begin]
    between = history.messages[earlier.number + 1 : later.number]
    errors = Counter(message.error for message in between if message.partition == first.partition and message.error)
    lines = [
        f"offset {first.offset} has {describe(later)}",
        f"offset {second.offset} has {describe(earlier)}",
        "leader for the client: " + ", ".join(f"broker {change.broker} from {change.at:.3f} s" for change in changes),
        f"errors of the messages in between: {dict(errors) or 'none'}",
        *(f"{fault.title} from {fault.began_at:.2f} to {fault.ended_at:.2f} s" for fault in near),
    ]
    return "\n      ".join(lines)


def changes_broker(history: History, first: Stored, second: Stored) -> bool:
    """Whether the client chose another broker while the two messages were in flight."""
    begin = history.messages[second.number].sent_at
    end = history.messages[first.number].finished_at or begin
    return any(change.partition == first.partition and begin <= change.at <= end + REPORT_SECONDS for change in history.leaders)


def check_order(history: History, stored: list[Stored], faults: list[Fault]) -> Iterator[Finding]:
    acknowledged = inversions([record for record in stored if history.messages[record.number].offset is not None])
    for pair in sorted(acknowledged | inversions(stored), key=lambda pair: pair[1].number):
        detail = explain(history, faults, *pair)
        if pair in acknowledged and not history.is_idempotent and changes_broker(history, *pair):
            # Only sequences order the messages of two connections. Kafka would have refused the earlier one.
            yield Finding("inversion between two connections", detail, is_violation=False)
        elif pair in acknowledged:
            yield Finding("inversion of acknowledged messages", detail)
        else:
            # On Kafka too, a request on a connection that the client has closed may be stored late.
            yield Finding("inversion with an unacknowledged message", detail, is_violation=history.is_idempotent)


def check(history: History, topic: list[Stored], faults: list[Fault]) -> list[Finding]:
    stored = [record for record in topic if record.producer == history.producer]
    return [*check_outcomes(history), *check_storage(history, stored), *check_order(history, stored, faults)]

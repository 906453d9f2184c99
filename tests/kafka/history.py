"""What the producers, the faults and the reader of order.py have seen."""

import time
from dataclasses import dataclass, field

BEGAN = time.monotonic()
# The offset of a message whose own outcome was unknown, and which librdkafka acknowledged because the next one succeeded.
UNKNOWN_OFFSET = -1


def now() -> float:
    """Seconds since the start of the program. All times of a history are these."""
    return time.monotonic() - BEGAN


@dataclass
class Message:
    number: int
    partition: int
    sent_at: float
    finished_at: float | None = None
    # The offset of the acknowledgement.
    offset: int | None = None
    error: str = ""


@dataclass(frozen=True)
class LeaderChange:
    """A client has chosen another broker for a partition; -1 is none."""

    at: float
    partition: int
    broker: int


@dataclass
class History:
    producer: str
    is_idempotent: bool
    # The index is the number of a message.
    messages: list[Message] = field(default_factory=list)
    leaders: list[LeaderChange] = field(default_factory=list)
    # When and why the client gave up its epoch.
    epochs: list[tuple[float, str]] = field(default_factory=list)
    # Why the process did not end well.
    failure: str = ""


@dataclass(frozen=True)
class Stored:
    producer: str
    number: int
    partition: int
    offset: int


@dataclass(frozen=True)
class Fault:
    title: str
    began_at: float
    ended_at: float

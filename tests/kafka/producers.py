"""Runs the programs in numbered/, hands them numbers, and records the outcomes."""

import random
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

from clusters import SHORT_LIVED, TOOLS, java
from history import History, LeaderChange, Message, now

PARTITIONS = 8
# Messages that are sent without a pause, so that several requests are in flight.
BURST = 4
# Longer than `delivery.timeout.ms` of the Java client.
FLUSH_SECONDS = 150
COMMANDS = {
    "librdkafka": [sys.executable, str(Path(__file__).parent / "numbered/numbered.py")],
    "java": java("Numbered", options=[*SHORT_LIVED, "-Xmx128m", "-Dorg.slf4j.simpleLogger.showDateTime=true"]),
    "franz-go": [str(TOOLS / "bin/numbered")],
}


@dataclass(frozen=True)
class Target:
    """The servers, and for SASL_SSL the file of their certificate authority and a token."""

    servers: str
    ca: Path | None = None
    token: str = ""

    def settings(self, client: str = "librdkafka") -> dict[str, str]:
        settings = {"bootstrap.servers": self.servers}
        if not self.ca:
            return settings
        settings |= {"security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN"}
        if client != "java":
            return settings | {"ssl.ca.location": str(self.ca), "sasl.username": "order", "sasl.password": self.token}
        login = f'org.apache.kafka.common.security.plain.PlainLoginModule required username="order" password="{self.token}";'
        return settings | {"ssl.truststore.location": str(self.ca), "ssl.truststore.type": "PEM", "sasl.jaas.config": login}


def producer_settings(client: str, history: History) -> dict[str, str]:
    small_batches = {"batch.size": "200"} if client == "java" else {"batch.num.messages": "2"}
    # Without idempotence, a retry may double and reorder messages on Kafka too.
    delivery = {"enable.idempotence": "true"} if history.is_idempotent else {"enable.idempotence": "false", "retries": "0"}
    return {"client.id": history.producer, "acks": "all", "linger.ms": "0", **small_batches, **delivery}


class Producer:
    def __init__(self, history: History, process: subprocess.Popen[str], log: Path, rate: int, seed: int) -> None:
        self.history = history
        self.process = process
        self.log = log
        self.has_started = threading.Event()
        self.is_finishing = False
        # For each partition, when its latest acknowledged message was sent.
        self.progress = [0.0] * PARTITIONS
        threading.Thread(target=self.send, args=[rate, random.Random(f"{seed} {history.producer}")], daemon=True).start()
        self.receiver = threading.Thread(target=self.receive, daemon=True)
        self.receiver.start()

    def send(self, rate: int, chance: random.Random) -> None:
        assert self.process.stdin
        messages = self.history.messages
        # `finish` reports a producer that has died.
        with suppress(BrokenPipeError), self.process.stdin as pipe:
            while not self.is_finishing:
                partitions = chance.choices(range(PARTITIONS), k=BURST)
                burst = [Message(number, partition, now()) for number, partition in enumerate(partitions, len(messages))]
                messages += burst
                pipe.writelines(f"{message.partition} {message.number}\n" for message in burst)
                pipe.flush()
                # A JVM takes seconds to start, and would begin with a backlog.
                self.has_started.wait()
                time.sleep(BURST / rate)

    def receive(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            event, subject, detail = line.strip().split(" ", 2)
            if event == "leader":
                self.history.leaders.append(LeaderChange(now(), int(subject), int(detail)))
                continue
            if event == "epoch":
                self.history.epochs.append((now(), detail))
                continue
            message = self.history.messages[int(subject)]
            message.finished_at = now()
            self.has_started.set()
            if event == "failed":
                message.error = detail
            else:
                message.offset = int(detail)
                self.progress[message.partition] = message.sent_at

    def is_stalled(self, since: float) -> bool:
        """Whether the producer runs, and a partition has acknowledged none of the messages sent after this time."""
        return self.process.poll() is None and min(self.progress) <= since

    def finish(self, deadline: float) -> None:
        try:
            if code := self.process.wait(max(deadline - now(), 0)):
                last_line = self.log.read_text().strip().rpartition("\n")[2]
                self.history.failure = f"died with exit code {code}: {last_line}"
        except subprocess.TimeoutExpired:
            self.history.failure = f"still ran {FLUSH_SECONDS} s after its last message"
            self.process.kill()
        self.receiver.join()


@contextmanager
def producing(target: Target, topic: str, logs: Path, rate: int, seed: int) -> Iterator[list[Producer]]:
    """Runs each client with and without idempotence. Their histories are complete after the block."""
    producers = []
    with TemporaryDirectory() as private, ExitStack() as stack:
        for client, is_idempotent in product(COMMANDS, [True, False]):
            history = History(f"{client}-{'idempotent' if is_idempotent else 'plain'}", is_idempotent)
            settings = target.settings(client) | producer_settings(client, history)
            file = Path(private, history.producer)
            file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
            log = logs / f"{history.producer}.log"
            with log.open("w") as errors:
                command = [*COMMANDS[client], str(file), topic]
                process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True)
            stack.callback(process.kill)
            producers.append(Producer(history, process, log, rate, seed))
        yield producers
        for producer in producers:
            producer.is_finishing = True
        deadline = now() + FLUSH_SECONDS
        for producer in producers:
            producer.finish(deadline)

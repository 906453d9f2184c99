"""Runs sequences side by side on one hypercube."""

import signal
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from threading import Condition

import accounts
import views
from cluster import Cluster
from confluent_kafka import KafkaException
from context import Context
from kafka_driver import TEMPORARY, TRANSACTION_SECONDS
from outcomes import Inapplicable, Mismatch, Unavailable
from steps import OPERATIONS, Step

# Some calls of librdkafka have no timeout. The run gets SIGALRM if no sequence begins a step for this long.
STALL_SECONDS = 360


@dataclass
class Run:
    # Those that were applied, including one that failed.
    steps: list[Step] = field(default_factory=list)
    mismatch: Mismatch | None = None
    abandoned: str = ""


class Rendezvous:
    """Delays changes of the peers until each sequence waits for one or has ended. So a restart interrupts no request."""

    def __init__(self, running: int) -> None:
        self.condition = Condition()
        self.running = running
        self.requests: list[str] = []
        self.rounds: Counter[str] = Counter()
        self.is_closed = False

    def request(self, how: str) -> None:
        with self.condition:
            self.requests.append(how)
            self.condition.notify_all()
            current = self.rounds[how]
            self.condition.wait_for(lambda: self.rounds[how] > current or self.is_closed)

    def leave(self) -> None:
        with self.condition:
            self.running -= 1
            self.condition.notify_all()

    def serve(self, cluster: Cluster) -> None:
        with self.condition:
            try:
                while self.running:
                    self.condition.wait_for(lambda: len(self.requests) == self.running)
                    # A restore aborts all transactions, so it waits until no sequence wants anything else.
                    for how in sorted(set(self.requests) - {"restore", "evict"} or set(self.requests)):
                        cluster.change(how)
                        self.requests = [other for other in self.requests if other != how]
                        self.rounds[how] += 1
                    self.condition.notify_all()
            finally:
                self.is_closed = True
                self.condition.notify_all()


def apply(c: Context, step: Step) -> None:
    signal.alarm(STALL_SECONDS)
    before = {short: (topic, repr(topic)) for short, topic in c.model.topics.items()}
    OPERATIONS[step.name].run(c, **step.all_arguments())
    # The newest value of a key is decided in milliseconds.
    time.sleep(0.002)
    changed = [short for short, topic in c.model.topics.items() if before.get(short) != (topic, repr(topic))]
    views.compare(c, changed or c.model.topics, views.EACH_STEP)


@dataclass
class Runner:
    cluster: Cluster
    views: list[str]
    patience: float
    parallel: int
    generated_steps: int

    def run_all(self, sequences: Sequence[Iterable[Step]], report: Callable[[int, Run], None] = lambda *_: None) -> list[Run]:
        """`report` gets the index and the result of each sequence as soon as it ends."""

        def run_one(index: int, rendezvous: Rendezvous) -> Run:
            try:
                run = self.run(sequences[index], rendezvous)
            finally:
                rendezvous.leave()
            report(index, run)
            return run

        runs = []
        for first in range(0, len(sequences), self.parallel):
            batch = range(len(sequences))[first : first + self.parallel]
            rendezvous = Rendezvous(len(batch))
            with ThreadPoolExecutor(len(batch)) as pool:
                futures = [pool.submit(run_one, index, rendezvous) for index in batch]
                rendezvous.serve(self.cluster)
            runs += [future.result() for future in futures]
            self.cluster.check_processes()
        return runs

    def run(self, steps: Iterable[Step], rendezvous: Rendezvous) -> Run:
        length = len(steps) if isinstance(steps, list) else self.generated_steps
        run = Run()
        start = time.monotonic()
        c = Context(self.cluster, self.views, self.patience, rendezvous.request)
        try:
            for step in steps:
                if rendezvous.is_closed:
                    raise Unavailable("interrupted")
                if len(run.steps) == length:
                    break
                run.steps.append(step)
                try:
                    apply(c, step)
                except Inapplicable:
                    run.steps.pop()
            for watch in c.watches.values():
                watch.is_paused = False
            views.compare(c, c.model.topics, views.AT_END)
            accounts.compare(c)
        except Mismatch as mismatch:
            run.mismatch = mismatch.with_traceback(None)
        except Unavailable as error:
            run.abandoned = str(error)
        except KafkaException as error:
            if error.args[0].name() in TEMPORARY:
                run.abandoned = str(error)
            else:
                run.mismatch = Mismatch(error.args[0].name(), str(error))
        finally:
            with suppress(Mismatch, Unavailable):
                accounts.remove(c)
            c.close()
        if run.mismatch and c.model.transactions and time.monotonic() - start > TRANSACTION_SECONDS:
            return Run(run.steps, abandoned="a transaction may have timed out")
        return run

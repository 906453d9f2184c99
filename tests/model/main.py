"""Applies sequences of operations to a model and to five real peers, and compares all views. HCUBE_BIN selects the build."""

import argparse
import faulthandler
import itertools
import os
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import replace
from pathlib import Path

import account_operations
import completeness
import group_operations  # noqa: F401 (registers operations)
import setting_operations  # noqa: F401 (registers operations)
import tenant_operations
import transfer_operations  # noqa: F401 (registers operations)
from cluster import Cluster
from runner import Run, Runner
from shrink import shrink, size
from steps import OPERATIONS, Step, generate, parse
from views import VIEWS


def some_of(known: Collection[str]) -> Callable[[str], list[str]]:
    def names(text: str) -> list[str]:
        if unknown := set(text.split(",")) - set(known):
            raise argparse.ArgumentTypeError(f"unknown: {', '.join(unknown)}; choose from {', '.join(known)}")
        return text.split(",")

    return names


def seeds(text: str) -> range:
    first, dots, end = text.partition("..")
    return range(int(first), int(end or sys.maxsize) if dots else int(first) + 1)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/model/run", description=__doc__)
    add = parser.add_argument
    add("--seeds", type=seeds, help="such as 7, 0..20 or 100..")
    add("--minutes", type=float, help="begin further seeds for this long")
    add("--replay", type=Path, metavar="FILE", help="run printed sequences")
    add("--completeness", action="store_true", help="check that the model has each documented operation")
    add("--steps", type=int, default=40, help="length of a random sequence (%(default)s)")
    add("--views", type=some_of(VIEWS), default=list(VIEWS), help=f"compare only some of {', '.join(VIEWS)}")
    add("--without", type=some_of(OPERATIONS), default=[], help=f"leave out some of {', '.join(OPERATIONS)}")
    arguments = {f"{key}={value}" for it in OPERATIONS.values() for key, values in it.choices.items() for value in values}
    add("--always", type=some_of(sorted(arguments)), default=[], help="arguments that are not random, such as via=kafka,size=large")
    add("--parallel", type=int, default=32, help="sequences at a time (%(default)s)")
    add("--patience", type=float, default=30, metavar="SECONDS", help="how long a view may differ (%(default)s)")
    add("--shrink", type=float, default=300, metavar="SECONDS", help="time to shrink each kind of failure (%(default)s)")
    add("--tls", action="store_true", help="use TLS and the administration token")
    add("--tenants", action="store_true", help="use TLS and the tokens of two tenants and an observer")
    add("--base-port", type=int, default=31050, help="as for `hcube local up` (%(default)s)")
    options = parser.parse_args()
    if not (options.seeds or options.minutes or options.replay or options.completeness):
        parser.error("give --seeds, --minutes, --replay or --completeness")
    options.without += [] if options.tenants else tenant_operations.NAMES
    options.without += [] if options.tenants or options.tls else account_operations.NAMES
    return options


def sequences(options: argparse.Namespace) -> Iterator[tuple[str, Iterable[Step]]]:
    if options.replay:
        yield from parse(options.replay.read_text()).items()
    deadline = time.monotonic() + 60 * (options.minutes or float("inf"))
    for seed in options.seeds or range(sys.maxsize if options.minutes else 0):
        if time.monotonic() > deadline:
            return
        yield f"seed {seed}", generate(seed, options.without, options.always)


def show(name: str, run: Run) -> None:
    if run.mismatch:
        print("\n".join(["", f"# {name}: {' '.join(str(run.mismatch).splitlines())}", *map(str, run.steps), ""]))
    elif run.abandoned:
        print(f"# {name} is abandoned in step {len(run.steps)}: {run.abandoned!r}")


def search(runner: Runner, options: argparse.Namespace) -> bool:
    """Returns whether all is well. The output is a file for --replay."""
    start = time.monotonic()
    totals: Counter[str] = Counter(passed=0, failed=0, abandoned=0)
    failures: dict[str, list[tuple[str, Run]]] = {}
    remaining = sequences(options)
    while batch := dict(itertools.islice(remaining, runner.parallel)):
        runs = runner.run_all(list(batch.values()), lambda index, run: show(list(batch)[index], run))
        for (name, steps), run in zip(batch.items(), runs, strict=True):
            totals["failed" if run.mismatch else "abandoned" if run.abandoned else "passed"] += 1
            totals["steps"] += len(run.steps)
            if run.mismatch:
                failures.setdefault(run.mismatch.subject, []).append((name, run))
            elif not run.abandoned and isinstance(steps, list) and steps != run.steps:
                print(f"# {name} has steps that do not apply")
                totals["invalid"] += 1
        print(f"# {time.monotonic() - start:.0f} s:", ", ".join(f"{count} {what}" for what, count in totals.items()))
    for alike in failures.values() if options.shrink else []:
        name, run = min(alike, key=lambda failure: size(failure[1]))
        show(f"{name}, shrunk", shrink(replace(runner, patience=min(runner.patience, 3)), run, options.shrink))
    return not failures and not totals["invalid"] and totals["abandoned"] <= totals["passed"] / 3


def abort(cluster: Cluster, number: int) -> None:
    """Exits without waiting for the sequences, whose threads cannot be interrupted."""
    if number == signal.SIGALRM:
        print(f"# a client hangs; the logs of the peers are in {cluster.local}", file=sys.stderr)
        faulthandler.dump_traceback()
    try:
        cluster.command("local", "down", accepted=1)
    finally:
        os._exit(128 + number)


def main() -> None:
    options = parse_options()
    if options.completeness and (violations := completeness.violations()):
        sys.exit("\n".join(violations))
    if not (options.seeds or options.minutes or options.replay):
        return
    cluster = Cluster(Path(tempfile.mkdtemp(prefix="hcube-model-")), options.base_port, options.tls, options.tenants)
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGALRM:
        signal.signal(number, lambda number, _: abort(cluster, number))
    try:
        cluster.start()
        has_passed = search(Runner(cluster, options.views, options.patience, options.parallel, options.steps), options)
    finally:
        cluster.command("local", "down", accepted=1)
    if not has_passed:
        sys.exit(f"# failed; the logs of the peers are in {cluster.local}")
    shutil.rmtree(cluster.directory)


if __name__ == "__main__":
    main()

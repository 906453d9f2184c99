"""Makes a failing sequence shorter and simpler. Each trial takes seconds, so many run at once."""

import time
from collections.abc import Collection

from runner import Run, Runner
from steps import Step

# The index of a step, and one of its arguments. Without an argument, the whole step.
Cut = tuple[int, str | None]


def without(steps: list[Step], cuts: Collection[Cut]) -> list[Step]:
    return [
        Step(step.name, {name: value for name, value in step.arguments.items() if (index, name) not in cuts})
        for index, step in enumerate(steps)
        if (index, None) not in cuts
    ]


def size(run: Run) -> tuple[int, int]:
    return len(run.steps), sum(len(step.arguments) for step in run.steps)


def improve(runner: Runner, failed: Run, choices: list[list[Cut]]) -> Run:
    """Tries each choice alone, and then more and more of the harmless ones together."""

    def fails_alike(run: Run) -> bool:
        return bool(run.mismatch and failed.mismatch and run.mismatch.subject == failed.mismatch.subject)

    runs = runner.run_all([without(failed.steps, cuts) for cuts in choices])
    harmless = [cuts for cuts, run in zip(choices, runs, strict=True) if fails_alike(run)]
    together = [harmless[:count] for count in range(2, len(harmless) + 1)] + [harmless[first:] for first in range(1, len(harmless) - 1)]
    runs += runner.run_all([without(failed.steps, [cut for cuts in some for cut in cuts]) for some in together])
    return min([failed, *filter(fails_alike, runs)], key=size)


def operations(steps: list[Step]) -> list[list[Cut]]:
    return [[(index, None) for index, step in enumerate(steps) if step.name == name] for name in sorted({step.name for step in steps})]


def single_steps(steps: list[Step]) -> list[list[Cut]]:
    return [[(index, None)] for index in range(len(steps))]


def details(steps: list[Step]) -> list[list[Cut]]:
    arguments: list[list[Cut]] = [[(index, name)] for index, step in enumerate(steps) for name in step.arguments]
    return single_steps(steps) + arguments


def shrink(runner: Runner, failed: Run, seconds: float) -> Run:
    deadline = time.monotonic() + seconds
    stages = iter((operations, single_steps))
    while time.monotonic() < deadline:
        choices = next(stages, details)
        smaller = improve(runner, failed, choices(failed.steps))
        if smaller is failed and choices is details:
            break
        failed = smaller
    return failed

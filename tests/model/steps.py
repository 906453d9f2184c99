"""Steps, their text, and random sequences of them."""

import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import TypeVar

Argument = str | int
Function = TypeVar("Function", bound=Callable[..., None])

# A repeated choice is more likely. Few names make operations meet.
TOPICS = ("a", "a", "a", "b")
VIAS = ("http", "command", "kafka")
POSITIONS = ("latest", "middle", "earliest")
PRODUCERS = ("p", "p", "q")
KAFKA_GROUPS = ("k", "k", "k", "l")


@dataclass
class Operation:
    run: Callable[..., None]
    weight: float
    choices: dict[str, Sequence[Argument]]


OPERATIONS: dict[str, Operation] = {}


def operation(weight: float, **choices: Sequence[Argument]) -> Callable[[Function], Function]:
    """Registers a function that changes both the hypercube and the model. The first choice of an argument is its default."""

    def register(function: Function) -> Function:
        OPERATIONS[function.__name__.replace("_", "-")] = Operation(function, weight, choices)
        return function

    return register


@dataclass
class Step:
    name: str
    # Only those that differ from the defaults.
    arguments: dict[str, Argument]

    def __str__(self) -> str:
        return " ".join([self.name, *(f"{name}={value}" for name, value in self.arguments.items())])

    def all_arguments(self) -> dict[str, Argument]:
        return {name: choices[0] for name, choices in OPERATIONS[self.name].choices.items()} | self.arguments


def parse_step(line: str) -> Step:
    name, *words = line.split()
    try:
        choices = OPERATIONS[name].choices
        return Step(name, {key: type(choices[key][0])(value) for key, value in (word.split("=") for word in words)})
    except (KeyError, ValueError) as error:
        raise SystemExit(f"invalid step {line!r}: {error}") from error


def parse(text: str) -> dict[str, list[Step]]:
    """Empty lines separate sequences. A comment in the first line is the name."""
    sequences = {}
    for number, block in enumerate(text.strip().split("\n\n"), 1):
        lines = [line.strip() for line in block.strip().splitlines()]
        if steps := [parse_step(line) for line in lines if not line.startswith("#")]:
            sequences[f"case {number} ({lines[0].removeprefix('# ')})"] = steps
    return sequences


def generate(seed: int, without: Sequence[str], always: Sequence[str]) -> Iterator[Step]:
    """Each seed omits some operations and prefers others, so that rare combinations occur."""
    rng = random.Random(seed)

    def draw(name: str, **fixed: Argument) -> Step:
        choices = OPERATIONS[name].choices
        drawn = {key: rng.choice(values) for key, values in choices.items()}
        drawn |= {key: value for key, values in choices.items() for value in values if f"{key}={value}" in always} | fixed
        return Step(name, {key: value for key, value in drawn.items() if value != choices[key][0]})

    names = sorted(name for name in OPERATIONS.keys() - without if OPERATIONS[name].weight)
    weights = [OPERATIONS[name].weight * (1 if name in ("create", "publish") else rng.choice((0, 1, 1, 3))) for name in names]
    yield draw("create", topic="a")
    for name in rng.choices(names, weights, k=10_000):
        yield draw(name)

"""The ways in which a step can end, other than with success."""


class Inapplicable(Exception):
    """The step means nothing in this state, and is skipped. So each part of a sequence is a sequence too."""


class Unavailable(Exception):
    """A request had no definite response. A read is repeated. After a change, the state is unknown, and the sequence is abandoned."""


class Mismatch(Exception):
    """The hypercube differs from the model. Failures with the same subject count as the same fault."""

    def __init__(self, subject: str, detail: str) -> None:
        super().__init__(f"{subject}: {detail}")
        self.subject = subject


def require(condition: object) -> None:
    if not condition:
        raise Inapplicable


def expect(subject: str, found: object, right: object) -> None:
    if not (found in right if isinstance(right, range) else found == right):
        raise Mismatch(subject, f"found {found}, but the model has {right}")

"""The names that a task has, and those that one run of its handler has asked for."""

import re
from collections.abc import Iterable

from .._proto.steps_pb2 import Step
from ..errors import StepError

MAX_NAMES = 1000
MAX_NAME_BYTES = 255
_FORBIDDEN = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")


def check(name: str, what: str = "a step's name") -> None:
    """Raises StepError for a name that the server would reject."""
    if not isinstance(name, str) or _FORBIDDEN.search(name) or not 0 < len(name.encode()) <= MAX_NAME_BYTES:
        rule = f"a string of 1 to {MAX_NAME_BYTES} bytes without control characters"
        raise StepError(f"{what} must be {rule}, got {name!r}")


def used_twice(name: str) -> StepError:
    return StepError(f'the step name {name!r} is used twice; in a loop, number it, as in f"page-{{n}}"')


def too_many(name: str) -> StepError:
    return StepError(f"step {name!r}: a task may have at most {MAX_NAMES} steps and waits; continue in a next task")


class Names:
    """Compares a run with the earlier ones. `failed_attempt` is the previous attempt, if it has failed."""

    def __init__(self, steps: Iterable[Step], open_waits: Iterable[str], failed_attempt: int | None) -> None:
        self.stored = set(open_waits)
        """The names that the server has."""
        self.used: set[str] = set()
        """The names that this run can't use again."""
        self.started_children: set[str] = set()
        self.read_signals: set[str] = set()
        self._ahead = set(self.stored)
        self._of_failed_attempt: set[str] = set()
        for step in steps:
            self.stored.add(step.name)
            if step.source != "signal" or step.was_awaited:
                self._ahead.add(step.name)
            if step.source == "worker" and step.attempt == failed_attempt:
                self._of_failed_attempt.add(step.name)

    def ask(self, name: str) -> None:
        """Records that the run has reached a name."""
        check(name)
        self._ahead.discard(name)
        self._of_failed_attempt.discard(name)

    def is_ahead(self, name: str) -> bool:
        """Whether an earlier run has reached a name, and this one hasn't."""
        return name in self._ahead

    @property
    def is_replaying(self) -> bool:
        """Whether an earlier run got further than this one has."""
        return bool(self._ahead)

    @property
    def has_diverged(self) -> bool:
        """Whether the run has passed over a step of the failed attempt, as when names differ in each attempt."""
        return bool(self._of_failed_attempt)

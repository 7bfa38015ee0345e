"""Tracks the errors that steps raise to a handler, and converts them to and from saved failures."""

import functools
import json
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any

from .._proto.steps_pb2 import CaughtError, Step, StepFailure
from .._protocol import wire
from ..errors import StepFailed

_MAX_STATE_BYTES = 8 << 10
_MAX_TYPE_BYTES = 255
# A chain of causes may contain a cycle.
_MAX_CAUSES = 10
_OS_ERROR_FIELDS = ("errno", "strerror", "filename")


class RaisedErrors:
    """The errors of one run. If the handler begins new work after one, it has caught that error."""

    def __init__(self) -> None:
        self.has_reported_plain_failure = False
        self.replays_last_attempt = False
        """Whether the latest error of a step without a retry policy was a saved one."""
        self._errors: dict[str, BaseException] = {}
        self._unreported: dict[str, CaughtError] = {}
        self._counts: dict[str, int] = {}

    def add_saved(self, step: Step, error: BaseException) -> None:
        """Records the error for a saved failure, failed child or timeout."""
        self._errors[step.name] = error
        self.replays_last_attempt |= step.source == "failure" and not step.failure.has_policy
        if not step.is_handled:
            self._unreported[step.name] = CaughtError(name=step.name)

    def add_plain(self, step: Step, error: Exception, fallback_max_attempts: int) -> None:
        """Records the error of a step without a retry policy."""
        self._errors[step.name] = error
        self.replays_last_attempt = False
        self._unreported[step.name] = CaughtError(
            name=step.name,
            failure=describe(error, self._counts.get(step.name, step.failure.count) + 1),
            fallback_max_attempts=fallback_max_attempts,
            value=_state(error),
        )

    def add_fatal(self, name: str, error: Exception) -> None:
        """Records the error with which a step ends the attempt, and which the handler can't catch."""
        self._errors[name] = error

    def forget(self, name: str) -> bool:
        """Forgets the error of a step that the handler tries again. Returns whether there was one."""
        self._unreported.pop(name, None)
        return self._errors.pop(name, None) is not None

    def unreported(self) -> list[CaughtError]:
        return list(self._unreported.values())

    def confirm(self, reported: Iterable[CaughtError]) -> None:
        """Records that the server knows these errors."""
        for caught in reported:
            self._unreported.pop(caught.name, None)
            if caught.HasField("failure"):
                self._counts[caught.name] = caught.failure.count
                self.has_reported_plain_failure = True

    def step_of(self, error: BaseException) -> str:
        """Returns the name of the step or wait that caused an error, or an empty string."""
        names = {id(each): name for name, each in list(self._errors.items())}
        return next((names[id(each)] for each in _causes(error) if id(each) in names), "")


def leaves(error: BaseException) -> list[BaseException]:
    """Returns the errors in an exception group, or else the error itself."""
    inside = getattr(error, "exceptions", None)
    return [leaf for each in inside for leaf in leaves(each)] if inside and isinstance(inside, tuple) else [error]


def _causes(error: BaseException, depth: int = _MAX_CAUSES) -> Iterator[BaseException]:
    yield error
    yield from leaves(error)
    if depth and (cause := error.__cause__ or error.__context__) is not None:
        yield from _causes(cause, depth - 1)


def describe(error: Exception, count: int) -> StepFailure:
    """Converts the error of a step's function."""
    error_type = type(error).__name__.encode()[:_MAX_TYPE_BYTES].decode(errors="ignore")
    failure = StepFailure(error_type=error_type, count=count)
    # Formatting an application-defined exception may itself raise.
    with suppress(Exception):
        failure.message = wire.message(str(error))
    return failure


def restore(step: Step) -> StepFailed:
    """Returns the error for a saved failure. Without a retry policy, the first run saw the original error, so the same
    `except` clause must match this one.
    """
    failed = StepFailed(step.name, step.failure.error_type, step.failure.message, step.failure.count)
    try:
        state = json.loads(step.value)
        kind = _combined(next(filter(None, map(_imported, state["classes"]))))
        error = kind.__new__(kind)
        error.args = tuple(state.get("args", [failed.message]))
        for name, value in {**vars(failed), **state.get("attributes", {}), "_text": failed.message}.items():
            with suppress(AttributeError):
                object.__setattr__(error, name, value)
    except Exception:
        return failed
    return error


def _state(error: Exception) -> bytes:
    # A final failure must not ask for a retry.
    paths = (f"{kind.__module__}:{kind.__qualname__}" for kind in type(error).__mro__)
    state: dict[str, Any] = {"classes": [path for path in paths if path != "corndogs_client.job:Retry"]}
    attributes = {name: getattr(error, name) for name in _OS_ERROR_FIELDS if isinstance(error, OSError)} | vars(error)
    if _fits({**state, "args": error.args}):
        state["args"] = error.args
    for name, value in attributes.items():
        if _fits(larger := {**state, "attributes": {**state.get("attributes", {}), name: value}}):
            state = larger
    return json.dumps(state).encode()


def _fits(state: dict[str, Any]) -> bool:
    try:
        return len(json.dumps(state)) <= _MAX_STATE_BYTES
    except (TypeError, ValueError, RecursionError):
        return False


def _imported(path: str) -> Any:
    """Finds an exception class. Stored data must not cause an import, which `getattr` on a module could."""
    module, _, name = path.partition(":")
    found: Any = sys.modules.get(module)
    for part in name.split("."):
        found = getattr(found, "__dict__", {}).get(part)
    return found if isinstance(found, type) and issubclass(found, Exception) else None


@functools.lru_cache(1000)
def _combined(original: Any) -> type[StepFailed]:
    bases = (StepFailed,) if issubclass(StepFailed, original) else (original, StepFailed)
    return type(original.__name__, bases, {"__module__": original.__module__, "__str__": lambda self: self._text})

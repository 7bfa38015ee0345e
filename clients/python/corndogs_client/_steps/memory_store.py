"""Stores for durable steps without a server."""

from collections.abc import Sequence
from concurrent.futures import Future

from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import Step
from .._serialization.values import VALUES
from ..errors import StepError, Suspended
from .journal import Journal


class MemoryStore:
    """The values of a task that runs in place. With `replays`, each new step ends the attempt."""

    def __init__(self, replays: bool = False) -> None:
        self.values: dict[str, Step] = {}
        self.waits: Sequence[pb.Wait] = ()
        """The waits of the last suspension."""
        self._replays = replays

    def save(self, name: str, value: bytes) -> "Future[Sequence[Step]]":
        step = self.values.setdefault(name, Step(name=name, value=value, source="worker"))
        return _response(None if self._replays else step)

    def suspend(self, waits: Sequence[pb.Wait], for_all: bool) -> "Future[Sequence[Step]]":
        self.waits = waits
        return _response(None)


class _DirectStore(MemoryStore):
    def suspend(self, waits: Sequence[pb.Wait], for_all: bool) -> "Future[Sequence[Step]]":
        raise StepError(f"cannot wait for {waits[0].name!r} outside a task; in a test, submit within app.in_place()")


def direct_journal() -> Journal:
    """Returns the journal of a function that was called directly: its steps run, but it can't wait."""
    return Journal(_DirectStore(), VALUES)


def _response(step: Step | None) -> "Future[Sequence[Step]]":
    response: Future[Sequence[Step]] = Future()
    if step is None:
        response.set_exception(Suspended("the task is suspended"))
    else:
        response.set_result([step])
    return response

"""Ends the waits of a task that runs in place."""

from collections.abc import Mapping
from typing import Any

from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import Step
from .._serialization.values import VALUES
from .._steps.memory_store import MemoryStore
from ..errors import StepError
from ..model import Task


def resume(store: MemoryStore, parent: Task, signals: Mapping[str, Any]) -> list[pb.Wait]:
    """Delivers the awaited signals, and returns the children to run. If there are neither, the shortest timer ends."""
    waits, store.waits = store.waits, ()
    children = [wait for wait in waits if wait.HasField("child")]
    awaited = {wait.name for wait in waits if not wait.is_sleep and not wait.HasField("child")}
    sent = [name for name in signals if name in awaited]
    for name in sent:
        store.values[name] = Step(name=name, value=VALUES.encode(signals[name]), source="signal")
    if waits and not sent and not children:
        timer = min((wait for wait in waits if wait.timeout), key=lambda wait: wait.timeout, default=None)
        if timer is None:
            raise StepError(f"the task would wait indefinitely; pass in_place(signals={{{waits[0].name!r}: …}})")
        store.values[timer.name] = Step(name=timer.name, source="timeout")
    for wait in children:
        wait.child.metadata.update({**parent.metadata, **wait.child.metadata})
    return children

"""Finds the unique keys that would collide on a server. In place, each task has usually ended before the next submit."""

from collections.abc import Iterable, Mapping

from .._proto import corndogs_pb2 as pb
from .._protocol.wire import FUNCTION
from .._runtime.warn_once import warn_once
from .._submits.shared_keys import collide
from ..model import Task


class KeyUsers:
    def __init__(self) -> None:
        self._last: dict[tuple[str, str], Mapping[str, str]] = {}
        """The metadata of the last submit with each queue and key."""

    def check(self, request: pb.SubmitTaskRequest) -> None:
        if not request.unique_key:
            return
        key, metadata = (request.queue, request.unique_key), dict(request.metadata)
        if collide(earlier := self._last.get(key, {}), metadata):
            warn_once(
                f'the functions "{metadata[FUNCTION]}" and "{earlier[FUNCTION]}" used the same unique key in queue '
                f'"{request.queue}", so a server would run only one of them; put the function\'s name into its keys, or '
                "set shares_key=True"
            )
        self._last[key] = metadata

    def pass_on(self, ending: Task, next_tasks: Iterable[pb.SubmitTaskRequest]) -> None:
        """A next task of any function may continue under the key of the task that ends."""
        key = ending.queue, ending.unique_key
        if any((each.queue, each.unique_key) == key for each in next_tasks):
            self._last.pop(key, None)

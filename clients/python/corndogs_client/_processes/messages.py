"""The messages between a worker and its task processes. `position` is a task's index in the current Start."""

import asyncio
import pickle
import signal
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import BinaryIO, NamedTuple

from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import Step
from .._task_logs.attempt_log import Late, Source
from ..model import Progress

_LENGTH_BYTES = 8
STACK_SIGNAL = getattr(signal, "SIGVTALRM", 0)
"""Makes a task process dump its stack, even while C code holds the GIL. Programs rarely use this signal."""


class StartedTask(NamedTuple):
    message: pb.Task
    steps: Sequence[Step]
    open_waits: Sequence[str]
    has_log: bool


class Start(NamedTuple):
    tasks: list[StartedTask]
    is_batch: bool


class Cancel(NamedTuple):
    position: int


class Locate(NamedTuple):
    position: int
    error: Exception


class Notice(NamedTuple):
    position: int
    is_worker_stopping: bool
    is_task_canceling: bool


class StoreResult(NamedTuple):
    call_id: int
    outcome: Sequence[Step] | BaseException
    retry: tuple[timedelta | None, bool] | None = None
    """The delay and `counts` of the Retry that caused the error. Pickle drops causes."""


class Ready(NamedTuple):
    pid: int


class Report(NamedTuple):
    position: int
    progress: Progress


class Output(NamedTuple):
    attempt: tuple[str, int]
    """The uuid and the number, since a late record may belong to an earlier Start."""
    source: Source | Late
    text: str


class Located(NamedTuple):
    position: int
    details: pb.ErrorDetails


class Spend(NamedTuple):
    position: int
    units: Mapping[str, float]


class StoreCall(NamedTuple):
    position: int
    call_id: int
    act: pb.WorkAct


class Ended(NamedTuple):
    outcomes: list[pb.WorkAct | None]
    resident_bytes: int


def encode(message: object) -> bytes:
    """Frames a message. Pickle is safe here, because the socket is private to two processes of one program."""
    data = pickle.dumps(message)
    return len(data).to_bytes(_LENGTH_BYTES, "big") + data


def read(source: BinaryIO) -> object:
    """Returns the next message, or None at the end."""
    try:
        return pickle.loads(source.read(int.from_bytes(source.read(_LENGTH_BYTES), "big")))
    except (EOFError, OSError, pickle.UnpicklingError):
        return None


async def aread(source: asyncio.StreamReader) -> object:
    """The async version of `read`."""
    try:
        return pickle.loads(await source.readexactly(int.from_bytes(await source.readexactly(_LENGTH_BYTES), "big")))
    except (EOFError, OSError):
        return None

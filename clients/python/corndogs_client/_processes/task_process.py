"""The inside of a task process: it runs one task or batch at a time, in its main thread, and holds no leases."""

import asyncio
import contextvars
import faulthandler
import itertools
import math
import os
import signal
import socket
import sys
import threading
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

from .. import _fork
from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import Step
from .._runtime import event_loops
from .._steps.journal import Journal
from .._task_logs import capture, subprocesses
from .._task_logs.attempt_log import Late, Source
from .._worker import outcomes
from .._worker.held_task import HeldTask
from ..errors import Suspended
from ..job import Retry
from ..model import Progress
from ..worker import Worker
from . import messages

_PROGRESS_INTERVAL_S = 0.1


class TaskProcess:
    """Serves the worker at the other end of a socket."""

    def __init__(self, worker: Worker[bytes], descriptor: int, stack_descriptor: int | None) -> None:
        self.handler = worker._handler
        self._codec = worker.client._codec
        self._socket = socket.socket(fileno=descriptor)
        self._socket.setblocking(True)
        self._socket.set_inheritable(False)
        if stack_descriptor is not None:
            os.set_inheritable(stack_descriptor, False)
        # A profiler's frequent signals would fill the descriptor, which is read only after the process has exited.
        if stack_descriptor is not None and signal.getsignal(messages.STACK_SIGNAL) == signal.SIG_DFL:
            faulthandler.register(messages.STACK_SIGNAL, stack_descriptor, all_threads=False, chain=True)
        self._pid = os.getpid()
        self._lock = threading.RLock()
        self._loop = asyncio.new_event_loop()
        self._calls: deque[Callable[[], object] | None] = deque()
        self._tasks: list[_ForwardedTask] = []
        self._outcomes: dict[HeldTask, pb.WorkAct | None] = {}
        self._store_calls: dict[int, Future[Sequence[Step]]] = {}
        self._call_ids = itertools.count()

    def run(self) -> None:
        """Runs tasks until the worker closes the socket."""
        # Some platforms signal all processes of a service. Only the worker decides when a task stops.
        for signum in (signal.SIGTERM, signal.SIGINT):
            signal.signal(signum, lambda *_: None)
            _fork.handled.add(signum)
        opened: Future[contextvars.Context] = Future()
        closing = self._loop.create_future()
        lifespan = self._loop.create_task(self._hold_lifespan(opened, closing))
        either: list[asyncio.Future[Any]] = [lifespan, asyncio.wrap_future(opened, loop=self._loop)]
        self._loop.run_until_complete(asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED))
        try:
            if opened.done():
                opened.result().run(self._serve)
        finally:
            closing.set_result(None)
            self._loop.run_until_complete(lifespan)
            # The worker waits longer for a lifespan than for leftover threads.
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_WR)

    async def _hold_lifespan(self, opened: "Future[contextvars.Context]", closing: "asyncio.Future[None]") -> None:
        async with self.handler.lifespan():
            opened.set_result(contextvars.copy_context())
            await closing

    def _serve(self) -> None:
        self.handler.open(self._loop, self._call_in_main_thread)
        threading.Thread(target=self._read, name="corndogs-worker", daemon=True).start()
        self._socket.sendall(messages.encode(messages.Ready(self._pid)))

        while True:
            # The loop is stopped during a synchronous function, which may therefore use asyncio.run or Django's ORM.
            self._loop.run_forever()
            while self._calls:
                if (call := self._calls.popleft()) is None:
                    return
                call()
                if os.getpid() != self._pid:
                    # The function has forked, and returned in the child too.
                    os._exit(0)

    def _call_in_main_thread(self, call: Callable[[], object] | None) -> None:
        self._calls.append(call)
        self._loop.call_soon_threadsafe(self._loop.stop)

    def _read(self) -> None:
        source = self._socket.makefile("rb")
        try:
            while (message := messages.read(source)) is not None:
                match message:
                    case messages.Start():
                        self._start(message)
                    case messages.Cancel(position):
                        self.handler.cancel(self._tasks[position])
                    case messages.Locate(position, error):
                        self._locate(self._tasks[position], error)
                    case messages.Notice(position, is_worker_stopping, is_task_canceling):
                        self._tasks[position].notify(is_worker_stopping, is_task_canceling)
                    case messages.StoreResult():
                        _resolve(self._store_calls.pop(message.call_id), message)
        finally:
            self._call_in_main_thread(None)

    def _locate(self, held: "_ForwardedTask", error: Exception) -> None:
        self.handler.locate(held, error)
        self.send(held, messages.Located(held.position, outcomes.details_of(error)))

    def _start(self, start: messages.Start) -> None:
        if start.tasks[0].has_log:
            capture.install()
            subprocesses.install()
        self._tasks = [_ForwardedTask(self, position, task) for position, task in enumerate(start.tasks)]
        for held in self._tasks:
            held.batch = held.policy.batch if start.is_batch else None
            if held.batch is None:
                self.handler.start([held])
        if batch := [held for held in self._tasks if held.batch is not None]:
            self.handler.start([*batch])

    def send(self, held: "_ForwardedTask", message: object, is_late: bool = False) -> bool:
        """Sends a message about a task. Returns False in a thread that has outlived the task, or in a fork."""
        if os.getpid() != self._pid:
            return False
        with self._lock, suppress(ConnectionError):
            if is_late or not held.is_reported:
                capture.call_muted(self._socket.sendall, messages.encode(message))
                return True
        return False

    def call_store(self, held: "_ForwardedTask", act: pb.WorkAct) -> "Future[Sequence[Step]]":
        """Sends an operation to the task's step store, which is in the worker."""
        call_id = next(self._call_ids)
        result = self._store_calls[call_id] = Future()
        result.set_running_or_notify_cancel()
        if not self.send(held, messages.StoreCall(held.position, call_id, act)):
            self._store_calls.pop(call_id).set_exception(Suspended("the attempt has ended"))
        return result

    def journal(self, held: HeldTask) -> Journal:
        assert isinstance(held, _ForwardedTask)
        return Journal(held, held.attempt(self._codec))

    def ended_late(self, held: HeldTask, act: pb.WorkAct | None) -> None:
        """The worker kills this process instead of abandoning its function."""

    def ended(self, held: HeldTask, act: pb.WorkAct | None) -> None:
        self._outcomes[held] = act
        if len(self._outcomes) < len(self._tasks):
            return
        subprocesses.drain()
        with self._lock, suppress(ConnectionError):
            for each in self._tasks:
                each._send_progress()
                each.is_reported = True
            acts = [self._outcomes.pop(each) for each in self._tasks]
            self._socket.sendall(messages.encode(messages.Ended(acts, _resident_bytes())))


class _ForwardedTask(HeldTask):
    """Forwards progress, output, usage and steps from the calling thread, so that holding the GIL delays none."""

    def __init__(self, process: TaskProcess, position: int, task: messages.StartedTask) -> None:
        super().__init__(task.message, process.handler.policy, process)
        # The worker has already checked the expiry.
        self.start_by = math.inf
        self.steps, self.open_waits = task.steps, task.open_waits
        self.position = position
        self.is_reported = False
        self._task_process = process
        if task.has_log:
            self.output = self._send_output

    def _send_output(self, source: Source | Late, text: str) -> None:
        output = messages.Output((self.task.uuid, self.task.attempt), source, text)
        self._task_process.send(self, output, isinstance(source, Late))

    def report(self, progress: Progress) -> None:
        is_scheduled, self.progress = self.progress is not None, progress
        if event_loops.now() - self.reported_at >= _PROGRESS_INTERVAL_S:
            self._send_progress()
        elif not is_scheduled:
            loop = event_loops.loop()
            loop.call_soon_threadsafe(loop.call_later, _PROGRESS_INTERVAL_S, self._send_progress)

    def _send_progress(self) -> None:
        progress, self.progress = self.progress, None
        if progress is not None:
            self.reported_at = event_loops.now()
            self._task_process.send(self, messages.Report(self.position, progress))

    def spend(self, units: Mapping[str, float]) -> None:
        super().spend(units)
        self._task_process.send(self, messages.Spend(self.position, dict(units)))

    def send(self, act: pb.WorkAct) -> "Future[Sequence[Step]]":
        # A suspension carries the latest progress.
        self._send_progress()
        return self._task_process.call_store(self, act)


def _resolve(future: "Future[Sequence[Step]]", result: messages.StoreResult) -> None:
    if not isinstance(result.outcome, BaseException):
        future.set_result(result.outcome)
        return
    if result.retry is not None:
        delay, counts = result.retry
        result.outcome.__cause__ = Retry(delay, str(result.outcome), counts=counts)
    future.set_exception(result.outcome)


def _resident_bytes() -> int:
    try:
        with open("/proc/self/statm", "rb", buffering=0) as statm:
            return int(statm.read(100).split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        import resource

        # Without /proc, only the peak is available.
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)

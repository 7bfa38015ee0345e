"""Runs a worker's tasks in processes that it can kill. The worker keeps the leases, so no task can delay a heartbeat."""

import asyncio
import math
import signal
from collections.abc import Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import cached_property, partial

from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import Step
from .._runtime import logs
from .._task_logs.capture import Sink
from .._worker import error_details, outcomes
from .._worker.held_task import HeldTask, Lease
from .._worker.link import Link
from ..job import Retry
from . import messages
from .process_handle import ProcessHandle
from .supervisor import REFUSED, describe_exit

log = logs.logger()

# The time for cleanup after the server has ended an attempt. It is short, because nothing holds back the next one.
_LOST_LEASE_S = 2.0
_MAX_FAILED_STARTS = 5
# For how many of its latest attempts a process can send records that have waited in a queue.
_MAX_OUTPUTS = 100


class ProcessCrashed(Exception):
    """The process of a task exited while the task was running."""


@dataclass(frozen=True)
class PoolOptions:
    """How task processes are started, and when they are replaced."""

    command: Sequence[str]
    directory: str
    size: int
    max_tasks: float = math.inf
    max_bytes: float = math.inf


class _Process(ProcessHandle):
    tasks: Sequence[HeldTask] = ()
    outcomes: Sequence[pb.WorkAct | None] = ()
    """Those of `tasks`, if they are withheld until the process has exited."""
    finished_tasks = 0
    owes_stack = False

    @cached_property
    def outputs(self) -> dict[tuple[str, int], Sink]:
        return {}

    def add_output(self, held: HeldTask) -> None:
        if held.output is not None:
            self.outputs[held.task.uuid, held.task.attempt] = held.output
        if len(self.outputs) > _MAX_OUTPUTS:
            del self.outputs[next(iter(self.outputs))]

    def is_cancelled(self) -> bool:
        return all(held.cancelled.is_requested for held in reversed(self.tasks))

    def forward_notices(self, position: int) -> None:
        state = self.tasks[position].cancelled
        if state.is_worker_stopping or state.is_task_canceling:
            self.send(messages.Notice(position, state.is_worker_stopping, state.is_task_canceling))


class ProcessPool:
    """A Runner with one process for each slot. Runs in the I/O loop."""

    can_kill = True

    def __init__(self, link: Link, options: PoolOptions) -> None:
        self.has_failed = False
        """Whether it has stopped the worker, because its processes cannot start."""
        self._link = link
        self._options = options
        self._processes: list[_Process] = []
        self._process_of: dict[str, _Process] = {}
        """By the uuid of each running task."""
        self._waiting: list[list[HeldTask]] = []

    async def open(self) -> None:
        """Starts the processes. Must be called before the worker runs."""
        self._link.leases.runner = self
        self._link.close_processes = self.wait_closed
        self._link.resize(0)
        self._slots = asyncio.gather(*(self._keep_one_running() for _ in range(self._options.size)))

    def close(self) -> None:
        for process in self._processes:
            process.stop(None if process.tasks else self._link.grace_elapsed)

    async def wait_closed(self) -> None:
        """Waits until all processes have exited."""
        self._link.stop()
        self.close()
        await self._slots

    def start(self, tasks: list[HeldTask]) -> None:
        process = next((each for each in self._processes if each.pid and not each.tasks and not each.is_exiting), None)
        # The previous attempt of a task that an operator has requeued may still be running.
        if process is None or any(held.task.uuid in self._process_of for held in tasks):
            self._waiting.append(tasks)
        elif tasks := [held for held in tasks if held.begin()]:
            process.tasks = tasks
            self._process_of.update((held.task.uuid, process) for held in tasks)
            started = [
                messages.StartedTask(held.message, held.steps, held.open_waits, held.log is not None) for held in tasks
            ]
            process.send(messages.Start(started, tasks[0].batch is not None))
            for position, held in enumerate(tasks):
                process.add_output(held)
                held.forward_notices = partial(process.forward_notices, position)
                held.forward_notices()

    def cancel(self, held: HeldTask) -> None:
        process = self._process_of[held.task.uuid]
        held.cancelled.is_requested = True
        process.send(messages.Cancel(process.tasks.index(held)))
        if held.lease is Lease.EXPIRED:
            process.kill()
        elif held.is_lost and process.is_cancelled():
            asyncio.get_running_loop().call_later(_LOST_LEASE_S, process.kill)

    def locate(self, held: HeldTask, error: Exception) -> None:
        process = self._process_of[held.task.uuid]
        process.owes_stack = True
        process.send(messages.Locate(process.tasks.index(held), error))

    def abandon(self, held: HeldTask) -> None:
        process = self._process_of[held.task.uuid]
        if process.owes_stack and not held.is_lost and not self._link.leases.is_stopping:
            process.dump_stack_and_kill()
        else:
            process.kill()

    async def _keep_one_running(self) -> None:
        failed_starts = 0
        while not self._link.leases.is_stopping:
            try:
                process = _Process(self._options.command, self._options.directory)
                code = await self._run(process)
                if process.pid or self._link.leases.is_stopping:
                    failed_starts = 0
                    continue
                log.error("a task process exited with %s while loading the app", describe_exit(code))
                failed_starts += _MAX_FAILED_STARTS if code == REFUSED else 1
            except OSError as error:
                log.error("cannot start a task process: %s", error)
                failed_starts += 1
            if failed_starts < _MAX_FAILED_STARTS:
                await asyncio.sleep(failed_starts)
            else:
                self.has_failed = True
                self._link.stop()

    async def _run(self, process: _Process) -> int:
        self._processes.append(process)
        code = await process.run(partial(self._receive, process))
        self._processes.remove(process)
        if process.outcomes or not process.tasks:
            if code and process.pid and not process.was_killed:
                log.error("idle task process %d exited with %s", process.pid, describe_exit(code))
        elif process.was_killed:
            log.warning("%s: killed process %d and its subprocesses", process.tasks[0], process.pid)
            process.outcomes = [None] * len(process.tasks)
            for held in process.tasks:
                if held.timeout_failure is not None and process.dumped_stack:
                    details = held.timeout_failure.fail.error_details
                    details.stack_trace = error_details.shortened_trace(process.dumped_stack + details.stack_trace)
        else:
            hint = "; it may have run out of memory" if code == -signal.SIGKILL else ""
            crash = ProcessCrashed(f"the task's process exited with {describe_exit(code)}{hint}")
            process.outcomes = [outcomes.failed(held, crash) for held in process.tasks]
        self._end(process)
        return code

    def _receive(self, process: _Process, message: object) -> None:
        match message:
            case messages.Ready(pid):
                process.pid = pid
                self._update_slots()
            case messages.Report(position, progress):
                process.tasks[position].report(progress)
            case messages.Output(attempt, source, text) if output := process.outputs.get(attempt):
                output(source, text)
            case messages.Located(position, details) if failure := process.tasks[position].timeout_failure:
                failure.fail.error_details.CopyFrom(details)
                process.owes_stack = False
            case messages.Spend(position, units):
                process.tasks[position].spend(units)
            case messages.StoreCall(position, call_id, act):
                call = self._link.leases.store(process.tasks[position]).send(act)
                call.add_done_callback(partial(_send_store_result, process, call_id))
            case messages.Ended():
                self._finish(process, message)

    def _finish(self, process: _Process, ended: messages.Ended) -> None:
        process.outcomes = ended.outcomes
        process.finished_tasks += len(ended.outcomes)
        if process.is_cancelled():
            # An interrupted function may have left subprocesses or threads, which must not overlap with its retry.
            process.stop()
            return
        if process.finished_tasks >= self._options.max_tasks or ended.resident_bytes > self._options.max_bytes:
            usage = f"tasks: {process.finished_tasks}, memory: {ended.resident_bytes >> 20} MiB"
            log.info("recycling task process %d (%s)", process.pid, usage)
            process.stop()
        self._end(process)

    def _end(self, process: _Process) -> None:
        ended = list(zip(process.tasks, process.outcomes, strict=True))
        process.tasks = process.outcomes = ()
        for held, _ in ended:
            self._process_of.pop(held.task.uuid, None)
        # First, so that no task is claimed for a process that is exiting.
        self._update_slots()
        for held, outcome in ended:
            held.end(outcome)

    def _update_slots(self) -> None:
        waiting, self._waiting = self._waiting, []
        for tasks in waiting:
            self.start(tasks)
        usable = sum(bool(each.tasks or (each.pid and not each.is_exiting)) for each in self._processes)
        if usable != self._link.leases.slots.concurrency:
            self._link.resize(usable)


def _send_store_result(process: _Process, call_id: int, call: "Future[Sequence[Step]]") -> None:
    if (error := call.exception()) is None:
        process.send(messages.StoreResult(call_id, list(call.result())))
    else:
        cause = error.__cause__
        process.send(
            messages.StoreResult(call_id, error, (cause.delay, cause.counts) if isinstance(cause, Retry) else None)
        )

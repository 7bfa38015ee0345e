"""Runs the user's function on tasks: as a coroutine in the application's event loop, or in a thread."""

import asyncio
import contextvars
import inspect
import sys
import threading
import traceback
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from functools import partial
from queue import SimpleQueue
from typing import Any, Generic, TypeVar

from .._runtime import event_loops, sentry, tracing
from .._runtime.job_context import running, set_current_job
from .._steps import own_turns, turns
from .._task_logs import capture
from ..codec import Codec
from ..errors import Suspended
from ..job import Job
from ..model import Task
from . import django_connections, outcomes, stacks
from .batch_run import BatchRun
from .held_task import HeldTask
from .policy import Dispatcher, Policy

T = TypeVar("T")


class DaemonThreadPool:
    """A bounded pool of threads that start on demand. Unlike those of a ThreadPoolExecutor, they don't keep the process
    alive: if functions are still running when the worker stops, their tasks are released.
    """

    def __init__(self, max_threads: int, name: str) -> None:
        self.max_threads = max_threads
        self._name = name
        self._count = 0
        self._idle: deque[None] = deque()
        """An entry for each idle thread: a semaphore that needs no lock, because only one thread removes entries."""
        self._calls: SimpleQueue[Callable[[], object] | None] = SimpleQueue()

    def start(self, call: Callable[[], object]) -> None:
        """Runs `call`, which must not raise, as soon as a thread is free. Only one thread may call this method. Raises
        RuntimeError if the system can't start another thread.
        """
        if self._idle:
            self._idle.pop()
        elif self._count < self.max_threads:
            name = f"{self._name}_{self._count}"
            threading.Thread(target=self._work, name=name, daemon=True).start()
            self._count += 1
        self._calls.put(call)

    def _work(self) -> None:
        while (call := self._calls.get()) is not None:
            call()
            del call
            self._idle.append(None)

    def close(self) -> None:
        """Stops each thread after its current call."""
        for _ in range(self._count):
            self._calls.put(None)


class Handler(Generic[T]):
    """Runs the handler function on each task. It is started from the I/O loop, which never waits for the function."""

    can_kill = False

    def __init__(
        self,
        function: Callable[[Job[T]], Any],
        codec: Codec[T],
        result_codec: Codec[Any],
        concurrency: int,
        policy: Policy,
    ) -> None:
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("handler: must not be a generator, because its body would never run")
        self._function = function
        self._codec = codec
        self._result_codec = result_codec
        self.policy: Callable[[Task], Policy] = (
            function.policy if isinstance(function, Dispatcher) else lambda _: policy
        )
        self._threads = DaemonThreadPool(
            concurrency, "corndogs-task" if isinstance(function, Dispatcher) else "corndogs-handler"
        )

    def open(
        self, loop: asyncio.AbstractEventLoop, start_call: Callable[[Callable[[], object]], None] | None = None
    ) -> None:
        """Binds the handler to the caller's context and event loop. `start_call` replaces the thread pool."""
        self._context = contextvars.copy_context()
        self._loop = loop
        self._start_call = start_call or self._threads.start
        self._loop_thread = threading.get_ident()
        self.post = event_loops.CallPoster(self._loop, self._context)
        self.post_back = event_loops.CallPoster(event_loops.loop())
        if isinstance(self._function, Dispatcher):
            self._function.open(loop)

    def lifespan(self) -> AbstractAsyncContextManager[Any]:
        """Returns the context in which this process runs the function."""
        return self._function.lifespan() if isinstance(self._function, Dispatcher) else nullcontext()

    def start(self, tasks: list[HeldTask]) -> None:
        """Runs the function on a task or a batch, and passes each outcome to `held.end`."""
        held = tasks[0]
        batch = held.batch and BatchRun(held.batch, tasks, self._result_codec, self.post, self.post_back)
        for other in tasks[1:]:
            other.batch_head = held
        if held.policy.is_coroutine:
            self.post(lambda: self._create(held, batch.arun() if batch else self._work(held)))
        else:
            call = batch.run if batch else partial(self._work_in_thread, held)
            self._start_call(lambda: self._context.copy().run(_call_in_thread, held, call))

    def _create(self, held: HeldTask, work: Any) -> None:
        held.running = self._loop.create_task(work)

    async def _work(self, held: HeldTask) -> None:
        if held.begin():
            capture.current.set(held.output)
            try:
                with tracing.working(held.task), sentry.isolated(held.task):
                    await self._finish(held, self._await(held))
            except Exception as error:
                self._fail_unexpectedly(held, error)

    def _fail_unexpectedly(self, held: HeldTask, error: Exception) -> None:
        """Fails the task after an error outside the function, such as in tracing. Otherwise it would be held
        indefinitely.
        """
        self.post_back(lambda: held.end(outcomes.failed(held, error)))

    async def _await(self, held: HeldTask) -> Any:
        job = self._job(held)
        set_current_job(job)
        if held.steps:
            await own_turns.begin()
        try:
            return await _with_branches(held, self._function(job))
        except (Exception, Suspended, asyncio.CancelledError):
            # When one step of an `asyncio.gather` fails, the others continue, and are paid for.
            if held.journal is not None:
                await held.journal.drain()
            raise

    async def _finish_in_run(self, held: HeldTask, call: Awaitable[Any]) -> None:
        with tracing.in_run(held.task.run):
            await self._finish(held, _with_branches(held, call))

    async def _finish(self, held: HeldTask, call: Awaitable[Any]) -> None:
        running.add(held)
        try:
            end = outcomes.returned(held, await call, self._result_codec)
        except BaseException as error:
            end = outcomes.raised(held, error)
        finally:
            running.discard(held)
        self.post_back(partial(held.end, end))

    def _work_in_thread(self, held: HeldTask) -> None:
        if held.begin():
            capture.current.set(held.output)
            try:
                self._run(held)
            except Exception as error:
                self._fail_unexpectedly(held, error)

    def _run(self, held: HeldTask) -> None:
        with tracing.working(held.task), sentry.isolated(held.task):
            running.add(held)
            try:
                job = self._job(held)
                set_current_job(job)
                try:
                    with django_connections.fresh():
                        result = self._function(job)
                finally:
                    if held.journal is not None:
                        event_loops.run_blocking(turns.finish(held.journal, blocks=True))
                if inspect.isawaitable(result):
                    # An ordinary function, such as a lambda, may return a coroutine.
                    context = contextvars.copy_context()
                    self.post(lambda: context.run(self._create, held, self._finish_in_run(held, result)))
                    return
                end = outcomes.returned(held, result, self._result_codec)
            except BaseException as error:
                end = outcomes.raised(held, error)
            finally:
                running.discard(held)
        self.post_back(partial(held.end, end))

    def _job(self, held: HeldTask) -> Job[T]:
        payload = self._codec.decode(held.task.payload)
        return Job(held.task, payload, held.cancelled, held.report, held.spend, held.open_journal, held.max_attempts)

    def cancel(self, held: HeldTask) -> None:
        """Asks the function to stop: cancels a coroutine, or sets `cancelled` on the job of a thread."""
        held.cancelled.is_requested = True
        if held.cancel_batch is not None:
            held.cancel_batch()
        else:
            self.post(lambda: self._cancel(held))

    def _cancel(self, held: HeldTask) -> None:
        held.cancelled.interrupt_entering()
        if held.running is not None and not held.running.done():
            held.cancelled.was_seen = True
            held.running.cancel()

    def locate(self, held: HeldTask, error: Exception) -> None:
        """Makes the function's current stack the error's traceback."""
        held = held.batch_head or held
        if held.running is not None:
            error.__traceback__ = stacks.of_coroutine(held.running.get_coro(), self._loop_thread)
        else:
            error.__traceback__ = stacks.of_thread(held.thread_id)

    def ping_loop(self, answer: Callable[[], object]) -> None:
        """Calls `answer` once the application's event loop responds."""
        self.post(lambda: self.post_back(answer))

    def loop_location(self) -> str:
        """Returns where the application's event loop is executing, preferring a frame in application code."""
        frame = sys._current_frames().get(self._loop_thread)
        stack = traceback.extract_stack(frame)
        own = [each for each in stack if not each.filename.startswith(outcomes.LIBRARY_DIRS)]
        return f"{own[-1].filename}:{own[-1].lineno}, in {own[-1].name}" if own else "an unknown location"

    def abandon(self, held: HeldTask) -> None:
        """Abandons a function that doesn't stop. Its thread is replaced, so that hung functions can't exhaust the
        pool.
        """
        if not held.is_coroutine:
            self._threads.max_threads += 1
        held.end(None, is_running=True)

    def close(self) -> None:
        """Stops starting functions. Threads that are still running are not interrupted."""
        self._threads.close()

    def leave(self) -> None:
        """Abandons coroutines that don't stop. Must be called in the application's event loop, which would otherwise
        wait for them at shutdown.
        """
        for held in list(running):
            if isinstance(held, HeldTask) and held.running is not None and held.running.get_loop() is self._loop:
                asyncio._unregister_task(held.running)
                # If the interpreter closed the coroutine, it might run indefinitely. A reference from a thread prevents
                # that.
                threading.Thread(target=_hold, args=(held.running,), name="corndogs-left", daemon=True).start()


def _call_in_thread(held: HeldTask, call: Callable[[], object]) -> None:
    held.thread_id = threading.get_ident()
    call()


def _hold(_: object) -> None:
    threading.Event().wait()


def is_async(function: Callable[..., Any]) -> bool:
    """Whether a function runs in the event loop."""
    # A callable object has its coroutine function in its class.
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__)


async def _with_branches(held: HeldTask, call: Awaitable[Any]) -> Any:
    try:
        return await call
    finally:
        if held.journal is not None:
            await turns.finish(held.journal, blocks=False)

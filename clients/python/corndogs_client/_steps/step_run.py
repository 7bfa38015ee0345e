"""Runs a step's function, and saves its value or its failure."""

import asyncio
import contextvars
import inspect
import logging
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any

from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import SaveStepRequest, Step, StepRetry
from .._runtime import tracing
from .._runtime.cancellation import RunningStep, running_step
from ..errors import Canceled, StepError, Suspended
from . import failures, names, step_timeout, step_values, suspension, turns
from .journal import Journal

log = logging.getLogger("corndogs_client.worker")

RetryPolicy = Callable[[Exception], StepRetry | None]
"""Returns how to retry a step after an error, or None if the error applies to the whole task."""

# How long a thread whose caller was cancelled may delay the end of the attempt. It may hang.
_ABANDONED_S = 30.0
# A function that raises Canceled backs off, and that wait receives the task's cancellation.
_UNTIL_CANCELED = StepRetry(max_attempts=25)


@dataclass
class StepRun:
    """One use of a step's name."""

    journal: Journal
    name: str
    call: Callable[[], Any]
    blocks: bool
    policy: RetryPolicy | None = None
    timeout_s: float | None = None

    async def value(self) -> Any:
        """Returns the step's value, or raises its failure. Runs the function if there is neither."""
        journal = self.journal
        if self.policy is not None:
            journal.check_between_steps(f"retry {self.name!r}")
        self._kind = step_values.type_of(self.call)
        names.check(self.name)
        async with turns.InProgress(journal, [self.name], self.blocks) as own:
            journal.reserve(self.name)
            if journal.errors.forget(self.name):
                await self._try(overwrites=True)
            while not journal.is_final(self.name):
                if self._stored().is_backing_off:
                    await suspension.wait(journal, own, [pb.Wait(name=self.name, on_cancel=journal.on_cancel())])
                else:
                    await self._try(overwrites=False)
            await turns.take(journal, own)
            if self._stored().source == "canceled":
                await turns.raise_canceled(journal, own, Canceled())
            return self._result()

    def _result(self) -> Any:
        journal, step = self.journal, self._stored()
        if step.source == "failure":
            journal.errors.add_saved(step, error := failures.restore(step))
            if not step.failure.has_policy:
                journal.names.used.discard(self.name)
            raise error
        return step_values.decode_saved(journal.attempt.task.uuid, step, self._kind)

    def _stored(self) -> Step:
        return self.journal.values.get(self.name) or Step(name=self.name)

    async def _try(self, overwrites: bool) -> None:
        journal = self.journal
        ended = await journal.enter(self.name, self.blocks)
        try:
            step_timeout.guard_nested(lambda: self._abandon(ended))
            if journal.attempt.cancellation.is_worker_stopping and not journal.enclosing_step:
                # A caught failure must count, or its step would run once too often.
                await journal.report_caught(self.name, self.blocks)
                journal.interrupt("the worker is shutting down")
            if not self.blocks and not journal.enclosing_step:
                await turns.let_replay_pass(journal)
            await journal.begin(self.name, self.blocks)
            may_run = not journal.is_final(self.name) or (overwrites and self._stored().source == "failure")
            if may_run and not self._stored().is_backing_off:
                with tracing.span(f"step {self.name}"):
                    await journal.confirmed(journal.save(await self._outcome()), self.blocks)
        except Exception:
            # Nothing was saved, so the handler may try the step again.
            journal.names.used.discard(self.name)
            raise
        finally:
            journal.leave(ended)

    def _abandon(self, ended: "Future[None]") -> None:
        self.journal.names.used.discard(self.name)
        self.journal.leave(ended)

    async def _outcome(self) -> SaveStepRequest:
        running = RunningStep(self.name, self.journal.attempt.cancellation, running_step.get())
        try:
            value = await self._call(running)
        except StepError:
            raise
        except Exception as error:
            step_timeout.guard_nested()
            if (failure := self._failure(error)) is None:
                raise
            return failure
        step_timeout.guard_nested()
        if running.may_be_partial:
            self.journal.interrupt(f"the step {self.name!r} was interrupted")
        return self._success(value)

    def _success(self, value: Any) -> SaveStepRequest:
        return SaveStepRequest(name=self.name, value=step_values.encode(self.name, self._kind, value))

    def _failure(self, error: Exception) -> SaveStepRequest | None:
        """Returns the failure to save, or None if the handler gets the original error."""
        journal, attempt = self.journal, self.journal.attempt
        is_canceling = isinstance(error, Canceled) and not journal.enclosing_step
        if is_canceling:
            retry: StepRetry | None = _UNTIL_CANCELED
        elif self.policy is not None:
            retry = self.policy(error)
        else:
            journal.errors.add_plain(self._stored(), error, attempt.fallback_max_attempts)
            return None
        if retry is None:
            journal.errors.add_fatal(self.name, error)
        if retry is None or attempt.cancellation.is_requested:
            journal.interrupt(f"the step {self.name!r} was interrupted", error if retry is None else None)
        count = self._stored().failure.count + 1
        if not is_canceling:
            tracing.record_failure(error)
            # The package's own errors, such as Retry, are deliberate and need no traceback.
            trace = None if type(error).__module__.startswith("corndogs_client.") else error
            log.warning("task %s: step %r, try %d: %r", attempt.task.uuid, self.name, count, error, exc_info=trace)
        return SaveStepRequest(name=self.name, failure=failures.describe(error, count), retry=retry)

    async def _call(self, running: RunningStep) -> Any:
        token = running_step.set(running)
        try:
            if self.timeout_s is None:
                return await self._invoke(running)
            return await step_timeout.limit(self._invoke(running), running, self.timeout_s, self.blocks)
        finally:
            running_step.reset(token)

    async def _invoke(self, running: RunningStep) -> Any:
        is_inline = self.blocks or inspect.iscoroutinefunction(self.call)
        value = self.call() if is_inline else await self._call_in_thread(running)
        if self.blocks and inspect.iscoroutine(value):
            value.close()
            raise StepError(f"step {self.name!r}: the function is async; use `await job.astep(…)`")
        if inspect.isawaitable(value):
            value = await value
            # The coroutine may have swallowed its CancelledError.
            running.was_interrupted |= running.cancellation.was_seen
        return value

    async def _call_in_thread(self, running: RunningStep) -> Any:
        is_wanted = True

        def call() -> Any:
            if not is_wanted:
                raise Suspended("the step was cancelled before it started")
            return self.call()

        if self.timeout_s is None:
            thread = asyncio.get_running_loop().run_in_executor(None, contextvars.copy_context().run, call)
        else:
            thread = asyncio.wrap_future(step_timeout.in_own_thread(call))
        try:
            return await asyncio.shield(thread)
        except asyncio.CancelledError:
            is_wanted = False
            if running.has_timed_out:
                thread.cancel()
            else:
                self._save_later(thread, running)
            raise

    def _save_later(self, thread: "asyncio.Future[Any]", running: RunningStep) -> None:
        """Keeps the work of a thread, which can't be cancelled with its caller."""
        journal = self.journal
        ended = journal.hold(self.name)
        timer = thread.get_loop().call_later(_ABANDONED_S, journal.leave, ended)

        def save(_: object) -> None:
            timer.cancel()
            try:
                if not thread.cancelled() and thread.exception() is None and not running.may_be_partial:
                    journal.save(self._success(thread.result())).add_done_callback(lambda _: journal.leave(ended))
                    return
            except StepError as error:
                log.warning("task %s: %s", journal.attempt.task.uuid, error)
            journal.leave(ended)

        thread.add_done_callback(save)

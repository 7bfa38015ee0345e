"""Propagates traces and runs from a submitter to the task's handler, and on to the tasks that the handler submits.

The trace context is stored in the task's metadata, as the W3C headers `traceparent` and `tracestate`. With
OpenTelemetry (the package opentelemetry-api), it comes from the current span, and each handler runs in its own span.
Without OpenTelemetry, it is only passed through.
"""

import traceback
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from contextvars import Context, ContextVar
from dataclasses import dataclass
from typing import Any, Protocol

from . import thread_context

try:
    from opentelemetry import context, trace
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
except ImportError:
    _W3C = None
else:
    _W3C = TraceContextTextMapPropagator()

KEYS = ("traceparent", "tracestate")
# Without OpenTelemetry: the trace context of the current task.
_current: ContextVar[Mapping[str, str]] = ContextVar("corndogs_trace")
_scope: ContextVar["Scope"] = ContextVar("corndogs_scope")
# With OpenTelemetry: the context of the handler's span. OpenTelemetry's own context doesn't propagate to threads.
_work: ContextVar[Any] = ContextVar("corndogs_work")
thread_context.inherited_variables.extend([_current, _scope, _work])


@dataclass(slots=True)
class Scope:
    """The state that a handler shares with the threads and coroutines that it starts."""

    run: str = ""
    unsubmitted: str = ""
    """The function of the last task that was built, unless a task has been submitted since."""


def scope() -> Scope:
    """Returns the scope of the current task, or an empty one."""
    return _scope.get(None) or Scope()


def scope_in(other: Context) -> Scope | None:
    """Returns the scope of another thread or coroutine."""
    return other.get(_scope)


class TracedTask(Protocol):
    """The fields of a task that its span uses."""

    @property
    def uuid(self) -> str: ...
    @property
    def queue(self) -> str: ...
    @property
    def worker(self) -> str: ...
    @property
    def attempt(self) -> int: ...
    @property
    def run(self) -> str: ...
    @property
    def metadata(self) -> Mapping[str, str]: ...


def inject(metadata: Mapping[str, str]) -> dict[str, str]:
    """Adds the current trace context to the metadata of a new task, unless the metadata already has one."""
    if "traceparent" in metadata:
        return dict(metadata)
    ours: dict[str, str] = {}
    if _W3C is None:
        ours.update(_current.get({}))
    else:
        is_traced = trace.get_current_span().get_span_context().is_valid
        _W3C.inject(ours, None if is_traced else _work.get(None))
    return {**metadata, **ours}


def working(task: TracedTask) -> AbstractContextManager[None]:
    """Runs the block as part of the task's trace and run."""
    thread_context.install()
    return _InTask(task) if _W3C is None else _traced(task)


def in_run(run: str) -> AbstractContextManager[None]:
    """Adds the tasks that are submitted during the block to a run. Threads that outlive the block leave the run."""
    return _InRun(run)


# These two are classes because they are entered for every task, and generators cost several times as much.
class _InRun:
    def __init__(self, run: str) -> None:
        self._own = Scope(run)

    def __enter__(self) -> None:
        self._token = _scope.set(self._own)

    def __exit__(self, *_: object) -> None:
        self._own.run = ""
        _scope.reset(self._token)


class _InTask:
    """Passes a task's trace context through, without OpenTelemetry."""

    def __init__(self, task: TracedTask) -> None:
        self._run = _InRun(task.run)
        self._trace = {key: task.metadata[key] for key in KEYS if key in task.metadata}

    def __enter__(self) -> None:
        self._run.__enter__()
        self._token = _current.set(self._trace)

    def __exit__(self, *_: object) -> None:
        _current.reset(self._token)
        self._run.__exit__()


def span(name: str) -> AbstractContextManager[object]:
    """Runs the block in a child span of the handler's."""
    if _W3C is None:
        return nullcontext()
    parent = None if trace.get_current_span().get_span_context().is_valid else _work.get(None)
    return trace.get_tracer("corndogs_client").start_as_current_span(name, parent)


def batch(tasks: Sequence[TracedTask]) -> AbstractContextManager[object]:
    """Runs the block in a new trace, which links to those of the tasks."""
    thread_context.install()
    if _W3C is None or not tasks:
        return nullcontext()
    traced = (_W3C.extract(task.metadata, context.Context()) for task in tasks if "traceparent" in task.metadata)
    return trace.get_tracer("corndogs_client").start_as_current_span(
        f"process {tasks[0].queue}",
        context.Context(),
        trace.SpanKind.CONSUMER,
        {"messaging.system": "corndogs", "messaging.batch.message_count": len(tasks)},
        [trace.Link(trace.get_current_span(each).get_span_context()) for each in traced],
    )


@contextmanager
def _traced(task: TracedTask) -> Iterator[None]:
    assert _W3C is not None
    # A task without a trace starts a new one, instead of joining the trace in which the worker was started.
    begun_by = _W3C.extract(task.metadata, context.Context())
    producer = trace.get_current_span(begun_by).get_span_context()
    attributes: dict[str, str | int] = {
        "messaging.system": "corndogs",
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "messaging.destination.name": task.queue,
        "messaging.message.id": task.uuid,
        "messaging.client.id": task.worker,
        "messaging.corndogs.attempt": task.attempt,
    }
    with (
        in_run(task.run),
        trace.get_tracer("corndogs_client").start_as_current_span(
            f"process {task.queue}",
            begun_by,
            trace.SpanKind.CONSUMER,
            attributes,
            [trace.Link(producer)] if producer.is_valid else [],
        ),
    ):
        token = _work.set(context.get_current())
        try:
            yield
        finally:
            _work.reset(token)


def record_failure(error: BaseException) -> None:
    """Records the failure on the current span."""
    if _W3C is not None:
        span = trace.get_current_span()
        # Formatting an application-defined exception may itself raise.
        with suppress(Exception):
            span.record_exception(error)
        span.set_status(trace.StatusCode.ERROR, "".join(traceback.format_exception_only(error)).strip())

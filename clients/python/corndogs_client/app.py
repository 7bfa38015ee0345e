"""Tasks as functions: each is defined once, submitted by name, and executed by `corndogs-worker`."""

import asyncio
import contextlib
import logging
import os
import ssl
import sys
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from contextvars import ContextVar
from dataclasses import dataclass, replace
from datetime import timedelta
from pathlib import Path
from types import EllipsisType
from typing import TYPE_CHECKING, Any, Literal, ParamSpec, TypeVar, cast, overload
from uuid import UUID

from ._app.contexts import Context
from ._app.function_handler import FunctionHandler
from ._app.in_place import AsyncInPlace, InPlace
from ._app.registry import Registry
from ._app.task_calls import TaskCalls
from ._app.timeline import Input
from ._protocol import scalars
from ._protocol.cost_units import Costs
from ._protocol.wire import FUNCTION
from ._runtime import event_loops
from ._runtime.job_context import is_working
from ._serialization.values import AppValues
from ._steps.journal import HandlesCancel
from ._task_logs.sender import mode_of
from ._transport import node_addresses
from .batch import BatchFunction, BatchOptions, check_options, for_one_item
from .client import Client
from .codec import RAW
from .errors import TaskFailed
from .function import Labels, TaskFunction, kind_of
from .managing import QueueOptions, StageOptions
from .model import DEFAULT_BACKOFF, DEFAULT_PRIORITY, DefaultAttempts, RetryBackoff, Submit, Task
from .question import Question
from .sync import SyncClient
from .worker import Worker

if TYPE_CHECKING:
    from typing_extensions import Unpack

P = ParamSpec("P")
R = TypeVar("R")

OWNER = "app"
"""The metadata key that identifies the app to which a scheduled task belongs."""

log = logging.getLogger("corndogs_client.worker")

_VARIABLES = ("CORNDOGS_ADDRESS", "CORNDOGS_TOKEN_FILE", "CORNDOGS_TLS_CA")
_PATIENCE = timedelta(seconds=60)
_own_in_place: ContextVar[InPlace | None] = ContextVar("corndogs_in_place", default=None)
_Environment = tuple[str | None, ...]


@dataclass(frozen=True, slots=True)
class Every:
    """A schedule that is declared in code."""

    name: str
    cron: str
    task: Submit
    time_zone: str
    missed: Literal["last", "all", "none"]


class _LifespanState:
    """Unlike a property, it lets a program assign the attribute."""

    def __get__(self, app: "App | None", _: object = None) -> Any:
        return self if app is None else app._lifespan.state


class App(Registry, TaskCalls):
    """An application's task functions, under a human-readable name.

    The app connects to `addresses`, authenticates with `token_file`, and uses TLS if `tls_ca` is the path of a CA
    certificate file. These default to the environment variables CORNDOGS_ADDRESS, CORNDOGS_TOKEN_FILE and
    CORNDOGS_TLS_CA; without an address, the app connects to localhost. No connection is opened before the first call.

    `around` is called for each task and returns the context manager in which the task's function runs, such as Flask's
    `app_context` or a database session. `lifespan` returns one that each worker process enters once, for example to
    open a connection pool; its value is `app.state`. Both may be async or ordinary context managers.

    `retry_for` is how long a call is retried while no node responds; web requests may need a short value. Workers retry
    for at least 60 seconds.

    `on_submit` receives each task that a task function builds, and may return a replacement. A worker calls `on_dead`,
    which may be a coroutine function, after the server has confirmed that a failure on that worker made a task dead.

    `time_limit` applies to functions without their own, unless the worker has one. By default, there is no limit.

    `logs` is the default of the same option of its workers: see Worker.
    """

    def __init__(
        self,
        name: str,
        addresses: str | Sequence[str] | None = None,
        *,
        token_file: str | Path | None = None,
        tls_ca: str | Path | None = None,
        around: Context = contextlib.nullcontext,
        lifespan: Context | None = None,
        retry_for: timedelta = _PATIENCE,
        on_submit: Callable[[Submit], Submit | None] | None = None,
        on_dead: Callable[[Task, TaskFailed], object] | None = None,
        time_limit: timedelta | None = None,
        logs: Literal["off", "failed", "all"] | None = None,
    ) -> None:
        if not isinstance(name, str) or not name:
            raise ValueError(f'name: must be a string, as in App("shop"), got {name!r}')
        scalars.check_duration("retry_for", retry_for)
        scalars.check_time_limit(time_limit)
        if logs is not None:
            mode_of(logs)
        super().__init__(name, around, lifespan)
        self._logs = logs
        self._time_limit = time_limit
        self.on_submit = on_submit
        self.on_dead = on_dead
        self.module: str = sys._getframe(1).f_globals.get("__name__", "")
        """The name of the module that defines the app."""
        self.schedules: dict[str, Every] = {}
        self.questions: dict[str, Question[Any, Any]] = {}
        self.queues: dict[str, QueueOptions] = {}
        self.stages: dict[tuple[str, str], StageOptions] = {}
        self._retry_for = retry_for
        self._addresses = addresses
        self._token_file = token_file
        self._tls_ca = tls_ca
        self._open_in_place: list[InPlace] = []
        self._working = 0
        """The nesting depth of `working` blocks."""
        self._told: set[str] = set()
        self._codec = AppValues(self.functions, self.questions)
        self._client: tuple[_Environment, SyncClient] | None = None
        self._aclient: tuple[_Environment, Client] | None = None

    def __repr__(self) -> str:
        return f"<App {self.name}>"

    def lifespan(self, _: object = None) -> AbstractAsyncContextManager[Any]:
        """Opens the app's lifespan outside a worker, unless it is open already. It ignores its argument, so that
        `FastAPI(lifespan=app.lifespan)` works.
        """
        return _without_value(self._lifespan.open())

    state: Any = _LifespanState()
    """The value that the app's lifespan has yielded, unless the program has assigned another one."""

    @overload
    def task(self, function: Callable[P, R]) -> TaskFunction[P, R]: ...

    @overload
    def task(
        self,
        *,
        queue: str = "",
        state: str = "",
        name: str = "",
        aliases: Sequence[str] = (),
        unique: str | Callable[..., str] = "",
        unique_mode: Literal["keep", "replace", "debounce"] = "keep",
        shares_key: bool = False,
        labels: Labels = (),
        max_attempts: int | None = None,
        backoff: RetryBackoff | None = DEFAULT_BACKOFF,
        priority: int = DEFAULT_PRIORITY,
        expires_in: timedelta | None = None,
        keep_result: bool = False,
        time_limit: timedelta | EllipsisType | None = ...,
        costs: Costs | None = None,
        handles_cancel: HandlesCancel = False,
    ) -> Callable[[Callable[P, R]], TaskFunction[P, R]]: ...

    def task(
        self,
        function: Callable[..., Any] | None = None,
        *,
        queue: str = "",
        state: str = "",
        name: str = "",
        aliases: Sequence[str] = (),
        unique: str | Callable[..., str] = "",
        unique_mode: Literal["keep", "replace", "debounce"] = "keep",
        shares_key: bool = False,
        labels: Labels = (),
        max_attempts: int | None = None,
        backoff: RetryBackoff | None = DEFAULT_BACKOFF,
        priority: int = DEFAULT_PRIORITY,
        expires_in: timedelta | None = None,
        keep_result: bool = False,
        time_limit: timedelta | EllipsisType | None = ...,
        costs: Costs | None = None,
        handles_cancel: HandlesCancel = False,
    ) -> Any:
        """Registers a function as a task.

        Its tasks are submitted to `queue` (default: the app's name) under `name` (default: the function's name). After
        renaming a function, list the old name in `aliases` for as long as queued tasks may still use it.

        With `state`, the function is a stage of a pipeline: its tasks are submitted in that state, and it also handles
        the tasks that earlier stages move there, whichever function they name. See Move.

        `unique` is a key that only one live task of the queue may have: a template such as "charge-{order}", or a
        function that takes the same arguments. Set `shares_key` if other functions use the same keys on purpose.

        `labels` are copied to the task's metadata, for per-customer limits and for searches: either
        a list of argument names, or a mapping from label names to functions of the arguments.

        An attempt fails if it exceeds `time_limit`: a coroutine is cancelled, and an ordinary function is notified
        through `current_job().cancelled`. `costs` is the maximum cost of an attempt in the units that quotas count,
        such as {"tokens": 2000}, or a function that computes it and whose parameters name the task arguments it needs.

        The time limit defaults to the worker's, and then the app's; None disables it. Each saved durable step restarts
        it. With `handles_cancel="strict"`, canceling the task raises Canceled from every later step or wait outside
        `job.uncancelable()`, so that the function can compensate. See Submit for the other options.
        """
        own_limit = None if isinstance(time_limit, EllipsisType) else time_limit
        scalars.check_time_limit(own_limit)
        if handles_cancel and handles_cancel != "strict":
            raise ValueError(
                f"handles_cancel={handles_cancel!r} is not supported; put all compensations and cleanup inside "
                '`job.uncancelable()`, and then set handles_cancel="strict"'
            )
        if isinstance(backoff, RetryBackoff):
            # A worker sends the backoff with each failure, which the server would reject as a whole.
            backoff._check()
        options = Submit(
            queue or self.name,
            current_state=state,
            unique_mode=unique_mode,
            max_attempts=DefaultAttempts(25) if max_attempts is None else max_attempts,
            retry_backoff=backoff,
            priority=priority,
            expires_in=expires_in,
            keep_result=keep_result,
        )

        def define(function: Callable[..., Any]) -> TaskFunction[Any, Any]:
            known = kind_of(function)(self, function, name, aliases, unique, labels, options, costs)
            known.time_limit, known._inherits_time_limit = own_limit, time_limit is ...
            known.handles_cancel, known.shares_key = handles_cancel, shares_key
            self.add(known)
            return known

        return define if function is None else define(function)

    def batch(
        self, *, size: int = 100, linger: timedelta = timedelta(milliseconds=500), **options: "Unpack[BatchOptions]"
    ) -> Callable[[Callable[[list[R]], Any]], BatchFunction[R]]:
        """Registers a function that takes a list of items, each of which is submitted as a task.

        A batch starts when it has `size` items, or `linger` after its first. The function returns None, or a list with
        a result or an exception for each item. If it raises, all of its tasks fail; a task that has failed runs alone.
        The other options are those of `task`; in `unique`, `labels` and `costs`, the argument is named `item`.
        """
        check_options(size, linger)

        def define(function: Callable[[list[R]], Any]) -> BatchFunction[R]:
            known: BatchFunction[R] = BatchFunction(
                self.task(**options)(for_one_item(function)), function, size, linger
            )
            self.functions.update(dict.fromkeys((known.name, *known.aliases), known))
            return known

        return define

    def every(
        self,
        cron: str,
        task: Submit | TaskFunction[[], Any],
        *,
        name: str = "",
        time_zone: str = "",
        missed: Literal["last", "all", "none"] = "last",
    ) -> None:
        """Declares a cron schedule for a task. It takes effect once `corndogs-schedules` has sent it to the server. See
        `schedules.put` for the options.
        """
        what = task.task() if isinstance(task, TaskFunction) else task
        if not isinstance(what, Submit):
            raise TypeError(
                f"task: must be a function decorated with @app.task, or the result of its `.task(…)`, got {task!r}"
            )
        known = name or what.metadata.get(FUNCTION, "")
        if not known or known in self.schedules:
            raise ValueError(f"{self.name} has two schedules named {known!r}; give one of them a different `name`")
        what = replace(what, metadata={**what.metadata, OWNER: self.name})
        self.schedules[known] = Every(f"{self.name}.{known}", cron, what, time_zone, missed)

    @overload
    def question(
        self, *, queue: str = "questions", expires_in: timedelta | None = None
    ) -> Callable[[Callable[P, str]], Question[P, str]]: ...

    @overload
    def question(
        self, *, answer: type[R], queue: str = "questions", expires_in: timedelta | None = None
    ) -> Callable[[Callable[P, str]], Question[P, R]]: ...

    def question(
        self, *, answer: Any = str, queue: str = "questions", expires_in: timedelta | None = None
    ) -> Callable[[Callable[P, str]], Question[P, Any]]:
        """Registers a function as a question for a person. The function returns the question's text, and `answer` is
        the required type of the answer. With `expires_in`, the question expires if it is not answered within that time.
        """

        def define(function: Callable[P, str]) -> Question[P, Any]:
            known = Question(self, function, answer, queue, expires_in)
            if known.name in self.functions:
                raise ValueError(f"{self.name} has a task and a question named {known.name}")
            self.questions[known.name] = known
            return known

        return define

    def queue(self, name: str, **settings: "Unpack[QueueOptions]") -> None:
        """Declares a queue, so that the app's workers claim from it and `corndogs-schedules` sends its settings to the
        server. See `queues.set` for the settings.
        """
        self.queues[name] = settings

    def stage(self, queue: str, name: str, **settings: "Unpack[StageOptions]") -> None:
        """Declares the settings of a stage, which `corndogs-schedules` sends to the server. See `queues.set_stage`."""
        self.stages[queue, name] = settings

    def check_queue(self, queue: str) -> None:
        """Logs a warning, once per queue, if tasks are submitted to a queue that workers don't claim from."""
        if queue not in {*self._told, *self.queues, *(known.queue for known in self.functions.values())}:
            self._told.add(queue)
            log.warning(
                "workers of %s claim from queue %s only with `--queue`; add app.queue(%r) to the app so that all workers do",
                self.name,
                queue,
                queue,
            )

    @property
    def client(self) -> SyncClient:
        """The blocking client, for other calls to the server."""
        if self._open_in_place and self._in_place is not None:
            return cast(SyncClient, self._in_place)
        if self._client is None or self._client[0] != _environment():
            ca = self._ca()
            tls = None if ca is None else ssl.create_default_context(cafile=ca)
            made = SyncClient(
                self._resolve_addresses(),
                codec=self._codec,
                retry_for=self._retry_for,
                tls=tls,
                token_file=self._token_file,
            )
            self._client = (_environment(), made)
        return self._client[1]

    @property
    def aclient(self) -> Client:
        """The async client, for other calls to the server."""
        if self._open_in_place and self._in_place is not None:
            return cast(Client, AsyncInPlace(self._in_place))
        if self._aclient is None or self._aclient[0] != _environment():
            self._aclient = (_environment(), self._connect(self._retry_for))
        return self._aclient[1]

    def _connect(self, retry_for: timedelta) -> Client:
        from ._transport.grpc_node import tls_credentials

        ca = self._ca()
        credentials = None if ca is None else tls_credentials(Path(ca).read_bytes())
        return Client(
            self._resolve_addresses(),
            codec=self._codec,
            retry_for=retry_for,
            credentials=credentials,
            token_file=self._token_file,
        )

    def _ca(self) -> str | Path | None:
        named = self._tls_ca or os.environ.get("CORNDOGS_TLS_CA") or None
        if named is not None and not os.path.isfile(named):
            raise FileNotFoundError(f"tls_ca: file not found: {named}")
        return named

    def _resolve_addresses(self) -> str | Sequence[str] | None:
        """A test's own server overrides the configured addresses, so that a test never reaches another server."""
        return node_addresses.for_tests or self._addresses

    def result(self, task: Task | str | UUID, *, timeout: timedelta | None = None) -> Any:
        """Waits for the return value of a task's function, which must be defined with `keep_result`. A date is returned
        as a string, as in JSON.
        """
        if is_working():
            log.warning(
                "a task is waiting for another task while occupying a worker slot, which deadlocks if all slots wait; "
                "use `job.call` or `gather`, or return the next task instead"
            )
        return self.client.result(task, timeout=timeout)

    async def aresult(self, task: Task | str | UUID, *, timeout: timedelta | None = None) -> Any:
        """The async version of `result`."""
        return await self.aclient.result(task, timeout=timeout)

    @contextlib.contextmanager
    def in_place(
        self,
        *,
        answers: Mapping[str, Any] | None = None,
        signals: Mapping[str, Any] | None = None,
        inputs: Sequence[Input] = (),
        replay: bool = False,
    ) -> Iterator[list[Task]]:
        """Runs tasks inline, for tests: within this block, submitting a task calls its function immediately, without a
        server. Exceptions propagate from the submit call. `answers` maps question names to their answers. Yields the
        list of the tasks that were run.

        Sleeps, timeouts and backoffs pass on a virtual clock. `signals` maps the names of waits to values that arrive
        immediately. `inputs` (SignalAt, MessageAt and CancelAt) go to each task that the test itself submits. With
        `replay`, a function starts again after each step, which exposes side effects outside of steps.
        """
        own = InPlace(self, self._codec, answers or {}, signals or {}, inputs, replay, self._time_limit)
        before = _own_in_place.get()
        self._open_in_place.append(own)
        _own_in_place.set(own)
        try:
            yield own.tasks
        finally:
            self._open_in_place.remove(own)
            _own_in_place.set(before)

    @property
    def _in_place(self) -> InPlace | None:
        """The caller's own block if several overlap. Other threads, such as a test server's, get the latest."""
        own = _own_in_place.get()
        return own if own in self._open_in_place else next(reversed(self._open_in_place), None)

    def worker(
        self,
        *queues: str,
        state: str | None = None,
        concurrency: int = 8,
        prefetch: int | Literal["auto"] | None = None,
        queue_weights: Mapping[str, int] | None = None,
        lease: timedelta = timedelta(seconds=30),
        grace: timedelta = timedelta(seconds=20),
        time_limit: timedelta | None = None,
        max_abandoned: int | None = None,
        logs: Literal["off", "failed", "all"] | None = None,
    ) -> Worker[bytes]:
        """Creates a worker for the given queues, or for all of the app's queues. `corndogs-worker` runs this worker.

        It claims from one `state`: by default, the one that its functions have in common, or else the default state.
        `time_limit` and `logs` replace the app's defaults. See Worker for the other options.
        """
        scalars.check_time_limit(time_limit)
        here = {known.queue for known in self.functions.values()}
        if here:
            here |= self.queues.keys()
        else:
            raise ValueError(
                f"{self.name} has no tasks; decorate functions with @app.task, and make sure that their modules are imported"
            )
        if unknown := {*queues, *(queue_weights or ())} - here:
            log.warning(
                "%s defines tasks only for %s; %s will receive only tasks submitted with using(queue=…)",
                self.name,
                ", ".join(sorted(here)),
                ", ".join(sorted(unknown)),
            )
        state = self.default_state(queues) if state is None else state
        staged = {known.queue for known in self.functions.values() if state and known.state == state}
        first, *others = sorted(set(queues) or staged or here)
        if prefetch == "auto" and any(isinstance(known, BatchFunction) for known in self.functions.values()):
            # Prefetched tasks would start to linger early, and so form smaller batches.
            prefetch = 0
        client = self._connect(max(self._retry_for, _PATIENCE))
        return Worker(
            client,
            first,
            FunctionHandler(self, time_limit or self._time_limit),
            queues=others,
            state=state,
            concurrency=concurrency,
            prefetch=prefetch,
            queue_weights=queue_weights,
            lease=lease,
            grace=grace,
            codec=RAW,
            max_abandoned=max_abandoned,
            logs=self._logs if logs is None else logs,
        )

    @contextlib.contextmanager
    def working(self, *queues: str, concurrency: int = 8) -> Iterator[None]:
        """Runs a worker for each state in a thread for the duration of this block. Intended for tests and notebooks."""
        used = self.aclient
        workers = [self.worker(*queues, state=state, concurrency=concurrency) for state in self.states(queues)]
        loop = event_loops.loop("corndogs-working")
        running = [asyncio.run_coroutine_threadsafe(worker.run(handle_signals=False), loop) for worker in workers]
        self._working += 1
        try:
            yield
        finally:
            for worker in workers:
                worker.stop()
            for each in running:
                each.result()
            self._working -= 1
            # An enclosing `working` block may still be using the app's client.
            for client in (*(worker.client for worker in workers), *([] if self._working else [used])):
                asyncio.run_coroutine_threadsafe(client.close(), loop).result()


@contextlib.asynccontextmanager
async def _without_value(manager: AbstractAsyncContextManager[Any]) -> AsyncIterator[None]:
    """Starlette would require the value to be a mapping."""
    async with manager:
        yield


def _environment() -> _Environment:
    """Returns the settings that the cached clients depend on: each test may set different environment variables."""
    return (node_addresses.for_tests, *map(os.environ.get, _VARIABLES))

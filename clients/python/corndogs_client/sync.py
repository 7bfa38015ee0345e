"""The blocking client, for programs without an event loop: web applications, scripts and threads."""

import functools
import ssl
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar

from ._runtime.event_loops import run_blocking
from ._submits.threads import BlockingSubmitter
from ._transport import node_addresses
from ._transport.blocking_nodes import BlockingNodes
from ._transport.token_file import Token
from .client import Client
from .codec import JSON, Codec
from .limits import Limits
from .managing import Queues, Schedules, Tasks

A = TypeVar("A")
A_co = TypeVar("A_co", covariant=True)
P = ParamSpec("P")
R = TypeVar("R")


class _Blocking(Generic[A_co]):
    """Wraps an async API, and runs its calls in the calling thread."""

    def __init__(self, calls: A_co) -> None:
        self._calls = calls


def _call(method: Callable[Concatenate[A, P], Coroutine[Any, Any, R]]) -> Callable[Concatenate[_Blocking[A], P], R]:
    def call(self: _Blocking[A], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return run_blocking(method(self._calls, *args, **kwargs))

    functools.update_wrapper(call, method)
    return call


def _each(method: Callable[Concatenate[A, P], AsyncIterator[R]]) -> Callable[Concatenate[_Blocking[A], P], Iterator[R]]:
    def call(self: _Blocking[A], /, *args: P.args, **kwargs: P.kwargs) -> Iterator[R]:
        found = method(self._calls, *args, **kwargs)
        while True:
            try:
                yield run_blocking(_next(found))
            except StopAsyncIteration:
                return

    functools.update_wrapper(call, method)
    return call


async def _next(found: AsyncIterator[R]) -> R:
    return await found.__anext__()


class _BlockingClient(Client):
    """A Client whose coroutines block instead of suspending. It doesn't use grpc."""

    def __init__(self, addresses: Sequence[str], codec: Codec[Any], nodes: BlockingNodes) -> None:
        self._set_up(addresses, codec, nodes, BlockingSubmitter(nodes))


class SyncQueues(_Blocking[Queues]):
    """Manages queue settings and reports queue statistics."""

    set = _call(Queues.set)
    set_stage = _call(Queues.set_stage)
    pause = _call(Queues.pause)
    resume = _call(Queues.resume)
    get = _call(Queues.get)
    list = _each(Queues.list)
    overview = _call(Queues.overview)
    figures = _each(Queues.figures)
    workers = _each(Queues.workers)
    history = _call(Queues.history)


class SyncSchedules(_Blocking[Schedules]):
    """Manages cron schedules, which submit tasks periodically."""

    put = _call(Schedules.put)
    get = _call(Schedules.get)
    list = _each(Schedules.list)
    delete = _call(Schedules.delete)
    run = _call(Schedules.run)


class SyncTasks(_Blocking[Tasks]):
    """Lists and inspects tasks, and changes them in bulk."""

    list = _each(Tasks.list)
    cancel = _call(Tasks.cancel)
    requeue = _call(Tasks.requeue)
    run_now = _call(Tasks.run_now)
    update = _call(Tasks.update)
    dead = _call(Tasks.dead)
    history = _call(Tasks.history)
    why_waiting = _call(Tasks.why_waiting)


class SyncLimits(_Blocking[Limits]):
    """Manages concurrency limits, rate limits and quotas, and reports their usage."""

    set = _call(Limits.set)
    remove = _call(Limits.remove)
    get = _call(Limits.get)
    list = _each(Limits.list)
    pause = _call(Limits.pause)
    resume = _call(Limits.resume)


class SyncClient(_Blocking[Client]):
    """A Client whose methods block. It is thread-safe, and remains usable in processes that are forked later.

    It takes the same arguments as Client, except that TLS is enabled by passing `tls` (ssl.create_default_context).
    """

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        codec: Codec[Any] = JSON,
        retry_for: timedelta = timedelta(seconds=60),
        try_timeout: timedelta = timedelta(seconds=5),
        tls: ssl.SSLContext | None = None,
        token_file: str | Path | None = None,
    ) -> None:
        if node_addresses.need_tls(addresses) and tls is None:
            tls = ssl.create_default_context()
        given = node_addresses.resolve(addresses)
        nodes = BlockingNodes(given, tls, retry_for=retry_for, try_timeout=try_timeout, token=Token(token_file))
        client = _BlockingClient(given, codec, nodes)
        super().__init__(client)
        self.addresses = client.addresses
        self.queues = SyncQueues(client.queues)
        self.schedules = SyncSchedules(client.schedules)
        self.tasks = SyncTasks(client.tasks)
        self.limits = SyncLimits(client.limits)

    def __enter__(self) -> "SyncClient":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    submit = _call(Client.submit)
    submit_many = _call(Client.submit_many)
    gather = _call(Client.gather)
    parts = _each(Client.parts)
    run = _call(Client.run)
    cancel_run = _call(Client.cancel_run)
    get = _call(Client.get)
    rerun = _call(Client.rerun)
    signal = _call(Client.signal)
    send = _call(Client.send)
    reply = _call(Client.reply)
    value = _call(Client.value)
    steps = _call(Client.steps)
    result = _call(Client.result)
    claim = _call(Client.claim)
    claim_many = _call(Client.claim_many)
    update = _call(Client.update)
    extend = _call(Client.extend)
    report = _call(Client.report)
    complete = _call(Client.complete)
    complete_many = _call(Client.complete_many)
    cancel = _call(Client.cancel)
    fail = _call(Client.fail)
    clean_up_timed_out = _call(Client.clean_up_timed_out)
    counts = _call(Client.counts)
    queue_counts = _call(Client.queue_counts)
    close = _call(Client.close)

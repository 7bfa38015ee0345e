"""Captures task logs in the process that runs the task, which also sends them."""

import asyncio
import functools
import os
import threading
import traceback
from collections.abc import Callable
from typing import Any

from celery import signals
from celery.exceptions import Ignore
from celery.utils.log import LoggingProxy
from kombu.utils.encoding import safe_str

from .._task_logs import capture, subprocesses
from .._task_logs.attempt_log import Late, Source
from .._task_logs.sender import Sender, mode_of
from .._worker import outcomes
from . import _ended
from ._attempts import Concluded, unwrapped
from ._background import background, wait_until
from ._deliveries import Verdict
from ._endpoint import Endpoint

_EXIT_S = 1.0
_senders: dict[tuple[Endpoint, int], Sender] = {}
_lock = threading.Lock()


def mode(app: Any) -> str:
    return mode_of((app.conf.broker_transport_options or {}).get("logs"), 'broker_transport_options["logs"]')


def run(
    mode: str, endpoint: Endpoint, uuid: str, attempt: int, number: int, trace: Callable[..., Any], *args: Any
) -> Any:
    """Runs the delivery with this number in the pool."""
    sender = _senders.get((endpoint, os.getpid())) or _start(mode, endpoint)
    log = sender.open(uuid, attempt)
    is_completed = False
    try:
        result = capture.call_with(log.write, trace, *args)
        is_completed = _is_completed(result, number)
        return result
    except SystemExit:
        # A hard time limit raises this, so the traceback shows where the task hung.
        capture.copy(log.write, "ERROR", f"the task was terminated\n{traceback.format_exc()}")
        raise
    finally:
        if limit_s := _ended.exceeded_time_limit(number):
            # Celery logs a success if the task has caught its interruption.
            log.write("ERROR", f"{outcomes.overrun_error(limit_s)}; its outcome is discarded")
        log.close()
        log.end(is_completed)


def with_subprocesses(trace: Callable[..., Any], *args: Any) -> Any:
    subprocesses.install()
    try:
        return trace(*args)
    finally:
        subprocesses.drain()


def _is_completed(result: Any, number: int) -> bool:
    is_concluded = isinstance(result, Concluded)
    has_failed, info, _ = result.result if is_concluded else result
    is_held = result.verdict is Verdict.COMMITTED if is_concluded else not _ended.includes(number)
    return is_held and (not has_failed or isinstance(unwrapped(getattr(info, "exception", None)), Ignore))


def _start(mode: str, endpoint: Endpoint) -> Sender:
    key = endpoint, os.getpid()
    with _lock:
        if key not in _senders:
            capture.intercept(LoggingProxy, "write", _write_redirected)
            capture.install()
            client = background(*key)
            sender = Sender(client.nodes, mode, client.post)
            client.post(sender.start)
            for signal in (signals.worker_process_shutdown, signals.worker_shutdown):
                signal.connect(_flush)
            _senders[key] = sender
    return _senders[key]


def _flush(**_: Any) -> None:
    subprocesses.detach()
    stops: list[asyncio.Task[None]] = []
    own = [key for key in _senders if key[1] == os.getpid()]

    def stop(sender: Sender) -> None:
        stops.append(asyncio.create_task(sender.stop()))

    for key in own:
        background(*key).post(functools.partial(stop, _senders.pop(key)))
    wait_until(lambda: sum(each.done() for each in stops) == len(own), _EXIT_S)


def _write_redirected(write: Callable[..., Any], proxy: Any, data: Any) -> Any:
    """Celery logs each argument of `print` as a record. This joins them again, as far as the handlers write them."""
    if (sink := capture.current.get()) is None or not proxy.logger.isEnabledFor(proxy.loglevel):
        return write(proxy, data)
    stream, piece = (id(proxy), threading.get_ident()), safe_str(data).rstrip("\n")

    def join(source: Source | Late, text: str) -> None:
        if isinstance(source, Late):
            sink(source, text)
        else:
            # A formatter may have masked or escaped the piece.
            sink(stream, piece if piece in text else "\r" * piece.startswith("\r") + text)

    count = capture.call_with(join, write, proxy, data)
    if not isinstance(data, str) or data.endswith("\n"):
        # Like Celery, this adds no empty line.
        capture.copy(sink, stream, "\r\n")
    return count

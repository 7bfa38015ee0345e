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

from .._task_logs import capture
from .._task_logs.sender import Sender, mode_of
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
    if (log := sender.open(uuid, attempt)) is None:
        return trace(*args)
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
        log.close()
        log.end(is_completed)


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
    stops: list[asyncio.Task[None]] = []
    own = [key for key in _senders if key[1] == os.getpid()]

    def stop(sender: Sender) -> None:
        stops.append(asyncio.create_task(sender.stop()))

    for key in own:
        background(*key).post(functools.partial(stop, _senders.pop(key)))
    wait_until(lambda: sum(each.done() for each in stops) == len(own), _EXIT_S)


def _write_redirected(write: Callable[..., Any], proxy: Any, data: Any) -> Any:
    """Celery logs each argument of `print` as a record. This joins them again, after the handlers' filters."""
    if (sink := capture.current.get()) is None or not proxy.logger.isEnabledFor(proxy.loglevel):
        return write(proxy, data)
    pieces: list[str] = []
    count = capture.call_with(lambda _, piece: pieces.append(piece), write, proxy, data)
    ends_line = not isinstance(data, str) or data.endswith("\n")
    capture.copy(sink, (id(proxy), threading.get_ident()), "".join(pieces) + "\n" * ends_line)
    return count

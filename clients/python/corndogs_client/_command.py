"""The commands `corndogs-worker` and `corndogs-schedules`."""

import argparse
import asyncio
import functools
import io
import logging
import math
import os
import sys
import tempfile
import threading
import traceback
from collections.abc import Callable, Sequence
from datetime import timedelta
from pathlib import Path

from . import errors
from ._app.loader import AppNotFound, load
from ._app.schedule_sync import put
from ._processes import health_reports
from ._processes.pool import PoolOptions, ProcessPool
from ._processes.supervisor import CHANGED, REFUSED, FileWatcher, ParentWatcher, own_command, supervise
from ._processes.task_process import TaskProcess
from ._runtime import event_loops, logs, sentry
from ._runtime.job_context import running
from ._task_logs.sender import MODES
from ._worker import health
from ._worker.abandoned import DEFAULT_MAX_ABANDONED
from .app import App
from .worker import Worker

log = logging.getLogger("corndogs_client.worker")

_MAX_COUNT = 10_000
_LONGEST_S = 86_400
# How long the process may take to exit after its worker has stopped.
_LAST_S = 10.0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="corndogs-worker",
        description="Run a worker for the tasks of an app until Ctrl-C or SIGTERM. Set CORNDOGS_ADDRESS=HOST:PORT to select the server.",
    )
    parser.add_argument("app", metavar="MODULE:APP", help="module and name of the app, such as shop.tasks:app")
    add_worker_options(parser)
    return parser


def add_worker_options(parser: argparse.ArgumentParser) -> None:
    """Adds the options that `run_worker` reads."""
    parser.add_argument(
        "-c", "--concurrency", type=_count, default=8, metavar="N", help="concurrent tasks per process (default: 8)"
    )
    parser.add_argument(
        "-q",
        "--queue",
        action="append",
        type=_queue,
        default=[],
        metavar="QUEUE",
        help="claim tasks only from this queue; may be repeated (default: all queues of the app)",
    )
    parser.add_argument(
        "--state",
        help="claim tasks from this state, as one stage of a pipeline (default: the state of the app's functions)",
    )
    parser.add_argument(
        "--queue-weight",
        action="append",
        type=_weight,
        default=[],
        metavar="NAME=N",
        help="claim from this queue in proportion to N, from 1 to 1000; may be repeated (other queues have the weight 1)",
    )
    parser.add_argument(
        "--prefetch",
        type=_prefetch,
        metavar="N|auto",
        help="tasks that each process claims beyond its free slots; auto prefetches only short tasks (default: 0)",
    )
    parser.add_argument(
        "--time-limit",
        type=_seconds,
        metavar="SECONDS",
        help="fail attempts that run longer, unless their function sets time_limit (default: the app's limit, or none)",
    )
    parser.add_argument(
        "--max-abandoned",
        type=functools.partial(_count, least=0, most=10**9),
        metavar="N",
        help="hung functions per process whose slots are reused after their attempts have ended "
        f"(default: {DEFAULT_MAX_ABANDONED})",
    )
    parser.add_argument(
        "--logs",
        type=str.lower,
        choices=MODES,
        help="store what attempts log and print on the server; failed omits those that complete their task "
        "(default: the app's option, then CORNDOGS_TASK_LOGS, or off)",
    )
    parser.add_argument(
        "--grace",
        type=_seconds,
        default=20,
        metavar="SECONDS",
        help="graceful shutdown period: how long running tasks may continue after a signal (default: 20)",
    )
    parser.add_argument(
        "--health-port",
        type=_listen_address,
        metavar="[HOST:]PORT",
        help="serve a health check for liveness probes over HTTP, which fails if the worker is stuck (default host: all)",
    )
    parser.add_argument(
        "--reload", action="store_true", help="restart the worker when the code changes (for development)"
    )
    _add_process_options(parser)


def _add_process_options(parser: argparse.ArgumentParser) -> None:
    group = parser.add_argument_group(
        "processes",
        "With --processes N --concurrency 1, a task that overruns its time limit or ignores a cancellation is killed, "
        "and processes can be recycled.",
    )
    group.add_argument(
        "-p", "--processes", type=_count, metavar="N", help="number of processes, for CPU-bound tasks (default: 1)"
    )
    large = functools.partial(_count, most=10**9)
    group.add_argument(
        "--max-tasks-per-process", type=large, metavar="N", help="replace a process after this many tasks"
    )
    group.add_argument(
        "--max-memory-per-process",
        type=large,
        metavar="MIB",
        help="replace a process whose resident memory exceeds this many MiB after a task",
    )
    group.add_argument("--lifeline", type=int, help=argparse.SUPPRESS)
    group.add_argument("--channel", type=int, help=argparse.SUPPRESS)
    group.add_argument("--stack-channel", type=int, help=argparse.SUPPRESS)
    group.add_argument("--health-file", help=argparse.SUPPRESS)


def _pool_options(options: argparse.Namespace, command: Sequence[str]) -> PoolOptions | None:
    if options.processes is None or options.concurrency > 1 or os.name != "posix":
        return None
    max_bytes = (options.max_memory_per_process or math.inf) * 2**20
    return PoolOptions(command, os.getcwd(), options.processes, options.max_tasks_per_process or math.inf, max_bytes)


def worker() -> None:
    """Processes an app's tasks."""
    parser = _parser()
    options = parser.parse_args()
    run_worker(parser, options, functools.partial(load, options.app), own_command())


def run_worker(
    parser: argparse.ArgumentParser, options: argparse.Namespace, load_app: Callable[[], App], command: Sequence[str]
) -> None:
    """Runs a worker, and exits. `command` starts this program again, for further processes."""
    pool = _pool_options(options, command)
    if pool is None and (options.max_tasks_per_process or options.max_memory_per_process):
        parser.error("recycling requires --processes N --concurrency 1, and is not available on Windows")
    if isinstance(sys.stdout, io.TextIOWrapper):
        # Show the output of tasks immediately, even in a file or a pipe.
        sys.stdout.reconfigure(line_buffering=True)
    workers = 1 if pool else options.processes or 1
    if options.lifeline is None and (workers > 1 or options.reload):
        logs.log_to_stderr(with_others=True)
        sys.exit(_supervise(command, workers, options))
    code = _work(options, load_app, pool)
    if running:
        _exit_now(code)
    sys.exit(code)


def _supervise(command: Sequence[str], workers: int, options: argparse.Namespace) -> int:
    if options.health_port is None:
        return supervise(command, workers, options.reload)
    with tempfile.TemporaryDirectory(prefix="corndogs-health-") as directory:
        files = [Path(directory, str(number)) for number in range(workers)]
        try:
            _serve_health(options.health_port, lambda: health_reports.read(files))
        except OSError as error:
            return _report_rejection(error)
        return supervise(command, workers, options.reload, [["--health-file", str(file)] for file in files])


def _serve_health(address: tuple[str, int], check: Callable[[], health.Health]) -> None:
    try:
        health.serve(address, check)
    except OSError as error:
        raise OSError(f"--health-port: cannot listen on port {address[1]}: {error.strerror}") from None


def _exit_now(code: int, unfinished: str = "functions that are still running after cancellation") -> None:
    """Exits although the application's code is still running. All tasks have been released for other workers."""
    log.warning("terminating %s", unfinished)
    sentry.flush()
    logging.shutdown()
    sys.stdout.flush()
    os._exit(code)


def _work(options: argparse.Namespace, load_app: Callable[[], App], pool: PoolOptions | None) -> int:
    parent = ParentWatcher()
    if options.lifeline is not None and options.channel is None:
        parent.watch(options.lifeline)
    changes = FileWatcher() if options.reload and options.channel is None else None
    try:
        app = load_app()
    except AppNotFound as error:
        return _report_rejection(error)
    except Exception as error:
        _print_app_error(error)
        if changes is None:
            return REFUSED
        logs.log_to_stderr(with_others=True)
        changes.wait(error)
        return CHANGED
    # The application's own logging configuration takes precedence, and is applied when its modules are imported.
    logs.log_to_stderr(with_others=True)
    time_limit = None if options.time_limit is None else timedelta(seconds=options.time_limit)
    if options.channel is not None:
        # The worker's own process decides which attempts have a log.
        TaskProcess(
            app.worker(state="", time_limit=time_limit, logs="off"), options.channel, options.stack_channel
        ).run()
        return 0
    if pool and isinstance(options.prefetch, int):
        options.prefetch = min(options.prefetch * pool.size, _MAX_COUNT)
    try:
        worker = app.worker(
            *options.queue,
            state=options.state,
            concurrency=pool.size if pool else options.concurrency,
            prefetch=options.prefetch,
            time_limit=time_limit,
            max_abandoned=options.max_abandoned,
            logs=options.logs,
            grace=timedelta(seconds=options.grace),
            queue_weights=dict(options.queue_weight),
        )
        if options.health_file is not None:
            health_reports.write_periodically(options.health_file, worker.health)
        elif options.health_port is not None:
            _serve_health(options.health_port, worker.health)
    except (ValueError, OSError) as error:
        return _report_rejection(error)
    try:
        return asyncio.run(_run(worker, parent, changes, ProcessPool(worker._link, pool) if pool else None))
    except errors.CorndogsError as error:
        return _report_rejection(error)


async def _run(
    worker: Worker[bytes], parent: ParentWatcher, changes: FileWatcher | None, pool: ProcessPool | None
) -> int:
    if parent.has_requested_stop:
        # The application's own signal handler has received the request.
        return 0
    if changes is not None:
        changes.watch(worker.stop)
    if pool is not None:
        await event_loops.run(pool.open())
    try:
        await worker.run()
    finally:
        if pool is not None:
            await event_loops.run(pool.wait_closed())

    code = REFUSED if pool is not None and pool.has_failed else 0
    if changes is not None and changes.found:
        code = CHANGED
    # The event loop and the interpreter wait, possibly indefinitely, for threads that coroutines left running.
    unfinished = f"functions that are still running in threads or exit handlers {_LAST_S:g} s after the worker stopped"
    patience = threading.Timer(_LAST_S, _exit_now, [code, unfinished])
    patience.daemon = True
    patience.start()
    return code


def _report_rejection(why: Exception) -> int:
    print(f"corndogs-worker: {why}", file=sys.stderr)
    return REFUSED


def _print_app_error(error: Exception) -> None:
    """Prints the traceback of an error in the app's code, without the frames of the loader."""
    shown = traceback.TracebackException.from_exception(error)
    ours = os.path.dirname(__file__)
    own = [
        frame
        for frame in shown.stack
        if not frame.filename.startswith((ours, "<frozen ")) and "importlib" not in frame.filename
    ]
    shown.stack[:] = own
    print("".join(shown.format()), end="", file=sys.stderr)


def schedules() -> None:
    """Sends an app's schedules to the server."""
    parser = argparse.ArgumentParser(
        prog="corndogs-schedules",
        description="Sync the schedules of an app to the server, and delete those it no longer defines. Run once per deployment.",
    )
    parser.add_argument("app", metavar="MODULE:APP", help="module and name of the app, such as shop.tasks:app")
    parser.add_argument("-n", "--dry-run", action="store_true", help="show the changes without applying them")
    parser.add_argument(
        "--take-over",
        action="store_true",
        help="also replace and delete schedules that belong to another app with the same name",
    )
    options = parser.parse_args()
    try:
        app: App = load(options.app)
        for line in put(app, is_tried=options.dry_run, takes_over=options.take_over):
            print(line)
    except (AppNotFound, errors.CorndogsError, ValueError, OSError) as error:
        sys.exit(f"corndogs-schedules: {error}")


def _count(text: str, least: int = 1, most: int = _MAX_COUNT) -> int:
    if not text.isdecimal() or not least <= int(text) <= most:
        raise argparse.ArgumentTypeError(f"must be a number from {least} to {most}, got {text!r}")
    return int(text)


def _listen_address(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    return host.strip("[]"), _count(port, most=65_535)


def _prefetch(text: str) -> int | str:
    return text if text == "auto" else _count(text, least=0)


def _seconds(text: str) -> float:
    try:
        number = float(text)
    except ValueError:
        number = math.nan
    if not 0 <= number <= _LONGEST_S:
        raise argparse.ArgumentTypeError(f"must be a number of seconds, up to {_LONGEST_S}, got {text!r}")
    return number


def _weight(text: str) -> tuple[str, int]:
    name, _, weight = text.rpartition("=")
    if not name:
        raise argparse.ArgumentTypeError(f"must be NAME=N, such as urgent=3, got {text!r}")
    return name, _count(weight, most=1000)


def _queue(text: str) -> str:
    if not text:
        raise argparse.ArgumentTypeError("must be a queue name")
    return text

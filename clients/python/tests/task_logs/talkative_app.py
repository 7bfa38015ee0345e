"""The app of the tests that run `corndogs-worker`."""

import asyncio
import ctypes
import logging
import os
import signal
import subprocess
import sys
import threading
import time
from datetime import timedelta

from corndogs_client import App, Canceled, current_job
from corndogs_client._task_logs import sender

LIMIT = timedelta(milliseconds=500)
app = App(os.environ["QUEUE"])
log = logging.getLogger("shop")
samples: list[int] = []
if "PROFILE" in os.environ:
    signal.signal(signal.SIGVTALRM, lambda number, _: samples.append(number))


@app.task
def fail_after_progress() -> None:
    for done in range(1, 8):
        current_job().report(done, 10)
    raise ValueError("row 7 is invalid")


def wait_for_database() -> None:
    while not current_job().cancelled:
        time.sleep(0.01)


async def await_database() -> None:
    await asyncio.sleep(600)


@app.task(time_limit=LIMIT)
def hang() -> None:
    wait_for_database()


@app.task(time_limit=LIMIT)
async def hang_in_await() -> None:
    await await_database()


@app.task(time_limit=LIMIT)
async def block_event_loop() -> None:
    wait_for_database()


@app.batch(size=2, linger=timedelta(0), time_limit=LIMIT)
def hang_in_batch(items: list[dict[str, int]]) -> None:
    wait_for_database()


@app.task(time_limit=LIMIT)
def hold_gil() -> None:
    while True:
        ctypes.PyDLL(None).sleep(600)


@app.task
def talk(how: str) -> None:
    print("row", 7)
    print("a warning", file=sys.stderr)
    log.debug("too detailed")
    helper = threading.Thread(target=log.info, args=["from a %s", "thread"])
    helper.start()
    helper.join()
    print("last words", end="")
    if how == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    raise ValueError("no such customer")


@app.task
def convert() -> None:
    print("converting")
    subprocess.run("echo frame 1; echo no space left >&2; exit 3", shell=True, check=True)


@app.task
def hang_without_limit() -> None:
    wait_for_database()


def note_death(task: object, error: Exception) -> None:
    print(f"on_dead: {error}")


app.on_dead = note_death


@app.task(handles_cancel="strict")
async def return_after_cancel() -> None:
    try:
        await current_job().await_("approval")
    except Canceled:
        print("compensated")


@app.task
def get_sampled() -> bool:
    for _ in range(2000):
        signal.raise_signal(signal.SIGVTALRM)
    while not samples:
        time.sleep(0.01)
    return True


def fork_worker() -> None:
    """Creates the worker before a fork, as a preforking server does. Only a failure wakes its sender."""
    sender._INTERVAL_S = 600
    worker = app.worker(logs="failed")
    if os.fork() == 0:
        asyncio.run(worker.run())
    else:
        os.wait()

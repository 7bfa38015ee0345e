"""An app whose functions hold up their worker in the ways in which real code does. As a program, it works on them: ADDRESS."""

import asyncio
import contextlib
import ctypes
import logging
import os
import sys
import threading
import time
from concurrent.futures import ProcessPoolExecutor
from datetime import timedelta
from multiprocessing import get_context

from corndogs_client import App

LEASE = timedelta(seconds=3)
LONG_S = 6.5  # more than two leases

app = App("ways", sys.argv[1] if __name__ == "__main__" else None)


@app.task(queue="free", max_attempts=1, keep_result=True)
async def greet(name: str) -> str:
    return f"hello {name}"


async def sleep():
    time.sleep(LONG_S)  # noqa: ASYNC251


async def call_c_with_the_lock():
    """Everything stands still, for less than a lease."""
    for _ in range(3):
        ctypes.PyDLL(None).usleep(1_100_000)
        # Long enough for a heartbeat on a busy machine.
        await asyncio.sleep(1.5)


async def be_busy():
    """Others get their turn, again and again."""
    until = time.monotonic() + LONG_S
    while time.monotonic() < until:  # noqa: ASYNC110
        await asyncio.sleep(0)


async def log_slowly():
    """As to a full pipe: whoever logs waits for it."""

    class Slow(logging.Handler):
        def emit(self, record):
            time.sleep(LONG_S)

    slow = Slow()
    logging.getLogger().addHandler(slow)
    logging.getLogger().warning("a line")
    logging.getLogger().removeHandler(slow)


def use_a_pool():
    with ProcessPoolExecutor(2, get_context("fork")) as pool:
        list(pool.map(time.sleep, [LONG_S, LONG_S]))


def leave_a_child():
    if os.fork() == 0:
        time.sleep(10 * LONG_S)
        os._exit(0)
    time.sleep(LONG_S)


async def hang_in_c():
    """Two threads' locks may end so. No signal gets through to Python's code."""
    lock = ctypes.create_string_buffer(64)
    for _ in range(2):
        ctypes.CDLL(None).pthread_mutex_lock(lock)


async def swallow():
    while True:
        with contextlib.suppress(BaseException):
            await asyncio.sleep(1)


async def leave_a_thread():
    """It can't be cancelled, and the event loop waits for it as it ends."""
    await asyncio.to_thread(threading.Event().wait)


def never_end():
    while True:
        time.sleep(1)


ENDING = [sleep, call_c_with_the_lock, be_busy, log_slowly, use_a_pool, leave_a_child]
ENDLESS = [hang_in_c, swallow, never_end]
TASKS = {
    way.__name__: app.task(queue="blocked", max_attempts=1, keep_result=True)(way)
    for way in [*ENDING, *ENDLESS, leave_a_thread]
}

if __name__ == "__main__":
    asyncio.run(app.worker("blocked", "free", lease=LEASE, grace=timedelta(seconds=1)).run())

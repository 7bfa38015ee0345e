"""Hundreds of tasks whose handlers misbehave in all ways at once: each ends as its own handler deserves."""

import asyncio
import os
import random
import subprocess
import sys
import threading
import time
from collections import Counter
from datetime import timedelta
from multiprocessing import get_context

import pytest
from driving import address, drive
from polling import pause_s
from seeds import SEED

from corndogs_client import Dead, Retry, RetryBackoff, Submit

ROUNDS = 3
LEASE = timedelta(seconds=10)


def add(numbers):
    return sum(numbers)


def use_a_pool(job):
    with get_context("fork").Pool(1) as pool:
        assert pool.map(add, [[1, 2]]) == [3]


def leave_a_thread(job):
    threading.Thread(target=time.sleep, args=(60,), daemon=True).start()


def leave_a_child(job):
    subprocess.Popen([sys.executable, "-c", "import time; time.sleep(5)"])


def end_a_fork(job):
    child = os.fork()
    if child == 0:
        os._exit(3)
    os.waitpid(child, 0)


def fail_at_first(job):
    if not job.task.failed_attempts:
        raise Retry(reason="later")


def interrupt(job):
    raise KeyboardInterrupt


def leave(job):
    sys.exit(3)


def recurse(job):
    return recurse(job)


def give_up(job):
    raise Dead("no such customer")


async def block(job):
    time.sleep(0.05)  # noqa: ASYNC251


# What the handler does, how often among the tasks, and the cause if the task ends as dead.
WAYS = {
    "work": (lambda job: None, 40, None),
    "use_a_pool": (use_a_pool, 3, None),
    "leave_a_thread": (leave_a_thread, 10, None),
    "leave_a_child": (leave_a_child, 2, None),
    "end_a_fork": (end_a_fork, 5, None),
    "fail_at_first": (fail_at_first, 10, None),
    "block": (block, 10, None),
    "interrupt": (interrupt, 5, "KeyboardInterrupt"),
    "leave": (leave, 5, "SystemExit(3)"),
    "recurse": (recurse, 5, "RecursionError"),
    "give_up": (give_up, 5, "no such customer"),
}

PROGRAM = """
import asyncio, inspect, sys
sys.path[:0] = sys.argv[2:]
from test_misbehaving import LEASE, WAYS
from corndogs_client import Client, Worker

async def handle(job):
    print(job.task.uuid, flush=True)
    do = WAYS[job.payload][0]
    if inspect.iscoroutinefunction(do):
        await do(job)
    else:
        await asyncio.to_thread(do, job)

async def main():
    async with Client(sys.argv[1]) as client:
        await Worker(client, "wild", handle, concurrency=16, lease=LEASE).run()

asyncio.run(main())
"""


@pytest.mark.slow
def test_misbehaving_handlers_affect_only_their_own_tasks(server):
    ways = [way for way, (_, often, _) in WAYS.items() for _ in range(ROUNDS * often)]
    random.Random(SEED).shuffle(ways)
    backoff = RetryBackoff(timedelta(seconds=1), factor_percent=100)

    outcome = {}

    async def script(client):
        submits = [Submit("wild", way, max_attempts=2, retry_backoff=backoff) for way in ways]
        tasks = await client.submit_many(submits)
        command = [sys.executable, "-c", PROGRAM, address(server), *sys.path]
        worker = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        try:
            ended = {}
            began = time.monotonic()
            for task in tasks:
                while (now := await client.get(task.uuid)).current_state not in {"completed", "dead"}:
                    assert worker.poll() is None, "the worker has ended"
                    await asyncio.sleep(pause_s(began, f"the end of task {len(ended)}", 120))
                ended[task.uuid] = now
            assert worker.poll() is None, "the worker has ended"
        finally:
            worker.terminate()
            said = worker.communicate(timeout=60)[0]
        outcome.update(tasks=tasks, ended=ended, attempts=Counter(said.split()))

    drive(address(server), script)
    for way, task in zip(ways, outcome["tasks"], strict=True):
        cause = WAYS[way][2]
        now = outcome["ended"][task.uuid]
        wanted = "dead" if cause else "completed"
        assert now.current_state == wanted, f"{way}: {now.last_error}"
        assert (cause or "") in now.last_error, way
        # Dead tells at once that further attempts are of no use.
        tries = 2 if way == "fail_at_first" or (cause and way != "give_up") else 1
        assert outcome["attempts"][task.uuid] == tries, way

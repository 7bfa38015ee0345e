"""Helpers for the tests: run a script with a client, wait for a condition, run workers."""

import asyncio
import os
import time
import uuid
from contextlib import asynccontextmanager
from datetime import timedelta

from polling import pause_s
from servers import PATIENCE

from corndogs_client import Claim, Client

SECOND = timedelta(seconds=1)
UNKNOWN = uuid.UUID("0192f5e0-1234-7abc-8def-0123456789ab")


def address(server):
    return f"127.0.0.1:{server.port}"


def drive(addresses, script, **options):
    """Runs a script with a client."""

    async def run():
        async with Client(addresses, **options) as client:
            await asyncio.wait_for(script(client), 2 * PATIENCE)

    asyncio.run(run())


async def until(condition, what):
    """Waits for a condition, which may be a coroutine function."""
    began = time.monotonic()
    while True:
        met = condition()
        if asyncio.iscoroutine(met):
            met = await met
        if met:
            return met
        await asyncio.sleep(pause_s(began, what))


@asynccontextmanager
async def running(*workers):
    """Runs workers during the block, and stops them at its end."""
    runs = [asyncio.create_task(worker.run(handle_signals=False)) for worker in workers]
    try:
        yield runs
    finally:
        for worker in workers:
            worker.stop()
        await asyncio.gather(*runs)


async def states(client, queue):
    return dict((await client.queue_counts(queue)).states)


async def archived(client, task):
    """Whether the task is completed."""
    found = await client.get(task.uuid)
    return found is not None and found.current_state == "completed"


async def take_away(client, task):
    """Gives a held task to another worker, as after a long pause of its holder."""
    held = await client.get(task.uuid)
    # The holder looks for tasks in the old state, so it can't claim this one first.
    await client.update(held, "taken")
    claim = Claim(
        task.queue,
        current_state="taken",
        override_current_state=held.current_state,
        override_auto_target_state=held.auto_target_state,
        lease=600 * SECOND,
    )
    return await client.claim(claim)


def eventually(condition):
    """The blocking version of `until`."""
    return asyncio.run(until(condition, "a condition"))


def process_exists(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def result(app, task):
    return app.result(task, timeout=PATIENCE * SECOND)

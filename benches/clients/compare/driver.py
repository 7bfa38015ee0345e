"""The Python client's driver for run.py."""

import asyncio
import itertools
import logging
import sys
import time
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, sys.argv[1])

from corndogs_client import Client, Submit, SyncClient, Worker

IS_BLOCKING = sys.argv[2] == "blocking"
blocking, client, threads = SyncClient(), Client(), ThreadPoolExecutor(64)


async def submit(queue: str, concurrency: int, tasks: int) -> None:
    def in_thread(_: int) -> None:
        for _ in range(tasks // concurrency):
            blocking.submit(Submit(queue, {"order": 7}))

    async def in_coroutine() -> None:
        for _ in range(tasks // concurrency):
            await client.submit(Submit(queue, {"order": 7}))

    if IS_BLOCKING:
        list(threads.map(in_thread, range(concurrency)))
    else:
        await asyncio.gather(*(in_coroutine() for _ in range(concurrency)))


async def drain(queue: str, concurrency: int, tasks: int) -> None:
    counter, loop = itertools.count(1), asyncio.get_running_loop()

    def in_thread(_: object) -> None:
        if next(counter) == tasks:
            loop.call_soon_threadsafe(worker.stop)

    async def in_coroutine(job: object) -> None:
        in_thread(job)

    worker = Worker(client, queue, in_thread if IS_BLOCKING else in_coroutine, concurrency=concurrency)
    await worker.run()


logging.basicConfig(level=logging.WARNING)
for step, queue, concurrency, tasks in map(str.split, sys.stdin):
    began = time.process_time()
    asyncio.run({"submit": submit, "drain": drain}[step](queue, int(concurrency), int(tasks)))
    print(time.process_time() - began, flush=True)

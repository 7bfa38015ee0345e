"""handovers.py BINARY: latencies and log entries of the ways in which work reaches a handler, on the cluster of latency.py."""

import asyncio
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import AsyncIterator
from pathlib import Path

from corndogs_client import Client, Job, Move, Submit, Worker
from latency import COMMIT, SAMPLES, cluster, median_time

STAGES = ("submitted", "second")


class Trial:
    """Each measuring method returns the median time until the handler reaches its next point."""

    def __init__(self, producer: Client, worker: Client, queue: str) -> None:
        self.producer, self.worker, self.queue = producer, worker, queue
        self.points: asyncio.Queue[float] = asyncio.Queue()

    async def handle(self, job: Job[str | int]) -> Move | Submit | None:
        if job.payload == "move":
            self.points.put_nowait(time.monotonic())
            return Move(STAGES[job.task.attempt % 2]) if job.task.attempt < SAMPLES else None
        if job.payload == "signal":
            await job.await_("go")
        for number in range(SAMPLES - 1 if job.payload == "steps" else 0):
            self.points.put_nowait(time.monotonic())
            await job.astep(f"step {number}", asyncio.sleep, 0)
        self.points.put_nowait(time.monotonic())
        return Submit(self.queue, job.payload - 1) if isinstance(job.payload, int) and job.payload > 1 else None

    @contextlib.asynccontextmanager
    async def working(self, slots: int, state: str = "") -> AsyncIterator[None]:
        worker = Worker(self.worker, self.queue, self.handle, concurrency=slots, state=state)
        run = asyncio.create_task(worker.run())
        yield
        worker.stop()
        await run

    async def intervals(self, *payloads: str | int) -> float:
        await self.producer.submit_many([Submit(self.queue, payload) for payload in payloads])
        times = [await self.points.get() for _ in range(SAMPLES)]
        return statistics.median(b - a for a, b in zip(times, times[1:]))

    async def submit(self) -> float:
        tasks = (Submit(self.queue, 0, unique_key=str(uuid.uuid4())) for _ in range(SAMPLES))
        return await median_time(lambda: asyncio.gather(self.producer.submit(next(tasks)), self.points.get()))

    async def backlog(self) -> float:
        return await self.intervals(*[0] * SAMPLES)

    async def chain(self) -> float:
        return await self.intervals(SAMPLES)

    async def moves(self) -> float:
        async with self.working(8, STAGES[1]):
            return await self.intervals("move")

    async def steps(self) -> float:
        return await self.intervals("steps")

    async def signal(self) -> float:
        tasks = iter(await self.producer.submit_many([Submit(self.queue, "signal") for _ in range(SAMPLES)]))
        await asyncio.sleep(COMMIT * SAMPLES)
        return await median_time(lambda: asyncio.gather(self.producer.signal(next(tasks), "go"), self.points.get()))


# The name, the trial, the worker's slots, and the queue's settings.
ROWS = [
    ("Submit with a unique key", Trial.submit, 8, ""),
    ("The same under limits", Trial.submit, 8, "--concurrency 4 --rate-limit 10000/min"),
    ("Task to task at a concurrency limit of 1", Trial.backlog, 8, "--concurrency 1"),
    ("Chain of next tasks", Trial.chain, 8, ""),
    ("The same without a free slot", Trial.chain, 1, ""),
    ("Move to the next stage", Trial.moves, 8, ""),
    ("The same at a concurrency limit of 1", Trial.moves, 8, "--concurrency 1"),
    ("Saved step", Trial.steps, 1, ""),
    ("Signal", Trial.signal, 8, ""),
]
# The nodes of the producer and the worker; 0 is the leader.
COLUMNS = {"both on the leader": (0, 0), "leader to follower": (0, 1), "follower to other follower": (2, 1)}


async def main(binary: str, folder: Path) -> None:
    async with cluster(binary, folder) as addresses, contextlib.AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(Client([address])) for address in addresses]

        async def command(words: str) -> bytes:
            return await asyncio.to_thread(subprocess.check_output, [binary, *words.split(), "-a", addresses[0], "-o", "json"])

        async def entries() -> int:
            return max(int(node["applied_index"]) for node in json.loads(await command("cluster status"))["nodes"])

        print(f"| latency (log entries per sample) | {' | '.join(COLUMNS)} |\n|---|--:|--:|--:|")
        for name, measure, slots, settings in ROWS:
            cells = []
            for producer, worker in COLUMNS.values():
                trial = Trial(clients[producer], clients[worker], uuid.uuid4().hex)
                if settings:
                    await command(f"queue set {trial.queue} {settings}")
                before = await entries()
                async with trial.working(slots):
                    seconds = await measure(trial)
                cells.append(f"{seconds / COMMIT:.2f} ({(await entries() - before) / SAMPLES:.1f})")
            print(f"| {name} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(asyncio.wait_for(main(os.path.abspath(sys.argv[1]), Path(scratch)), 900))

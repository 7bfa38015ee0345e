"""Measures how busy workers are during a backlog, on the cluster of latency.py. README.md describes the scenarios."""

import argparse
import asyncio
import contextlib
import json
import os
import random
import statistics
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path

from corndogs_client import Client, Submit

from latency import COMMIT, cluster

ROOT = Path(__file__).resolve().parents[2]
ADAPTERS = {
    "python": [sys.executable, ROOT / "tests/clients/adapters/python.py"],
    "typescript": ["node", ROOT / "clients/typescript/build/contract.js"],
    "go": [ROOT / "clients/go/build/contract"],
}
WARM_UP, WINDOW = 40 * COMMIT, 120 * COMMIT
MIXED_TASKS = 2000


@dataclass
class Trial:
    """A new queue, and the times of its handlers by task."""

    client: Client
    address: str
    options: argparse.Namespace
    queue: str = field(default_factory=lambda: f"q{random.getrandbits(32)}")
    starts: dict[str, float] = field(default_factory=dict)
    stops: dict[str, float] = field(default_factory=dict)

    def task(self, seconds: float, priority: int = 0) -> Submit:
        steps = [{"do": "work", "s": seconds, "mode": "stubborn"}]
        return Submit(self.queue, {"steps": steps}, metadata={"function": "act"}, priority=priority)

    async def submit(self, durations: list[float]) -> None:
        for at in range(0, len(durations), 500):
            await self.client.submit_many([self.task(seconds) for seconds in durations[at : at + 500]])

    @contextlib.asynccontextmanager
    async def worker(self, slots: int) -> AsyncIterator[None]:
        request = {"id": 1, "do": "work", "queue": self.queue, "concurrency": slots, "lease_s": 30, "grace_s": 1}
        if self.options.prefetch is not None:
            request["prefetch"] = self.options.prefetch
        pipe, env = asyncio.subprocess.PIPE, os.environ | {"CORNDOGS_ADDRESS": self.address}
        process = await asyncio.create_subprocess_exec(*ADAPTERS[self.options.language], stdin=pipe, stdout=pipe, env=env)
        process.stdin.write(json.dumps(request).encode() + b"\n")
        reading = asyncio.create_task(self._read(process.stdout))
        try:
            yield
        finally:
            process.kill()
            await asyncio.gather(process.wait(), reading)

    async def _read(self, lines: asyncio.StreamReader) -> None:
        async for line in lines:
            event = json.loads(line) if line.endswith(b"\n") else {}
            if event.get("event") in ("start", "stop"):
                (self.starts if event["event"] == "start" else self.stops)[event["task"]] = event["at"]

    async def first_start(self) -> float:
        while not self.starts:
            await asyncio.sleep(0.01)
        return min(self.starts.values())


async def busy_share(trial: Trial, slots: int, commits: int) -> float:
    await trial.submit([commits * COMMIT * random.uniform(0.5, 1.5) for _ in range(250 * slots)])
    async with trial.worker(slots):
        first = await trial.first_start() + WARM_UP
        await asyncio.sleep(WARM_UP + WINDOW)
    last = first + WINDOW
    busy = (min(trial.stops.get(task, last), last) - max(start, first) for task, start in trial.starts.items())
    return sum(max(seconds, 0) for seconds in busy) / (slots * WINDOW)


async def mixed(trial: Trial) -> None:
    durations = [10 if number % 100 == 0 else 0.005 for number in range(MIXED_TASKS)]
    random.Random(1).shuffle(durations)
    await trial.submit(durations)
    urgent: dict[str, float] = {}

    async def submit_urgent() -> None:
        since = time.time()
        urgent[(await trial.client.submit(trial.task(0.005, priority=1))).uuid] = since

    async with contextlib.AsyncExitStack() as stack:
        for _ in range(4):
            await stack.enter_async_context(trial.worker(8))
        first = await trial.first_start()
        async with asyncio.TaskGroup() as submits:
            while len(trial.starts.keys() - urgent) < MIXED_TASKS:
                submits.create_task(submit_urgent())
                await asyncio.sleep(0.01)
        while len(trial.stops) < MIXED_TASKS + len(urgent):
            await asyncio.sleep(0.1)
    waits = statistics.quantiles([1000 * (trial.starts[task] - since) for task, since in urgent.items()], n=100, method="inclusive")
    print(f"all started after {max(trial.starts.values()) - first:.1f} s, and ended after {max(trial.stops.values()) - first:.1f} s")
    print(f"{len(urgent)} urgent tasks waited {waits[49]:.0f} ms (p50), {waits[98]:.0f} ms (p99)")


async def main(options: argparse.Namespace, folder: Path) -> None:
    async with cluster(os.path.abspath(options.binary), folder) as addresses, Client(addresses[:1]) as client:
        if options.mixed:
            return await mixed(Trial(client, ",".join(addresses), options))
        print("| worker's node | slots | tasks of 1 commit | of 5 | of 20 |\n|---|--:|--:|--:|--:|")
        for role, address in zip(("leader", "follower"), addresses):
            for slots in (1, 16):
                shares = [await busy_share(Trial(client, address, options), slots, commits) for commits in (1, 5, 20)]
                print(f"| {role} | {slots} | {' | '.join(f'{share:.2f}' for share in shares)} |", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--language", choices=ADAPTERS, default="python")
    parser.add_argument("--prefetch", type=lambda text: text if text == "auto" else int(text), metavar="N|auto", help="default: the client's own")
    parser.add_argument("--mixed", action="store_true", help="measure short, slow and urgent tasks instead")
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(asyncio.wait_for(main(parser.parse_args(), Path(scratch)), 600))

"""A pipeline of three stages: fetch, transform and store. Each has one or more processes of its own.

python pipeline.py submit --jobs 100
python pipeline.py fetch         # likewise transform and store; `all` runs every stage in one process
"""

import argparse
import asyncio
import json
import os
import random
import uuid
from datetime import timedelta
from pathlib import Path
from typing import Any

from corndogs_client import Client, Job, Move, Submit, Worker, run_workers

ADDRESSES = ["127.0.0.1:5080", "127.0.0.1:5081", "127.0.0.1:5082"]
QUEUE = "pages"
MAX_BATCH = 1000


async def submit(client: Client, jobs: int) -> None:
    """Submits jobs. Each has a unique name that identifies it in every stage."""
    names = [f"job-{uuid.uuid4()}" for _ in range(jobs)]
    for first in range(0, jobs, MAX_BATCH):
        batch = names[first : first + MAX_BATCH]
        await client.submit_many(Submit(QUEUE, {"job": name}, current_state="fetch") for name in batch)
    print(*names, sep="\n", flush=True)


async def fetch(job: Job[Any]) -> Move:
    """Moves the task and replaces its payload atomically, so a crash cannot lose or duplicate a job."""
    await asyncio.sleep(random.uniform(0.01, 0.05))
    return Move("transform", {**job.payload, "text": f"what {job.payload['job']} found"})


def transform(job: Job[Any]) -> Move:
    """An ordinary function, which runs in a thread."""
    return Move("store", {**job.payload, "text": job.payload["text"].upper()})


class Store:
    """Stores results as files.

    After a crash between the write and the completion, the job is stored again. Naming the file after the job makes that idempotent.
    """

    def __init__(self, results: Path) -> None:
        self.results = results
        results.mkdir(parents=True, exist_ok=True)

    def __call__(self, job: Job[Any]) -> None:
        """Writes the file atomically."""
        partial = self.results / f"{job.task.uuid}.{os.getpid()}.partial"
        partial.write_text(json.dumps(job.payload), encoding="utf-8")
        partial.rename(self.results / f"{job.payload['job']}.json")


async def main() -> None:
    """Runs one role."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("role", choices=["submit", "fetch", "transform", "store", "all"])
    parser.add_argument(
        "--address",
        action="append",
        metavar="HOST:PORT",
        help="node address; may be repeated (default: ports 5080 to 5082)",
    )
    parser.add_argument("--jobs", type=int, default=100, help="number of jobs to submit (default: 100)")
    parser.add_argument(
        "--lease",
        type=float,
        default=10,
        metavar="SECONDS",
        help="time until a crashed worker's tasks are delivered again (default: 10)",
    )
    parser.add_argument(
        "--results",
        type=Path,
        default=Path("results"),
        metavar="DIR",
        help="output directory of the store stage (default: results)",
    )
    options = parser.parse_args()
    async with Client(options.address or ADDRESSES) as client:
        if options.role == "submit":
            return await submit(client, options.jobs)
        lease = timedelta(seconds=options.lease)
        workers = {
            "fetch": Worker(client, QUEUE, fetch, state="fetch", lease=lease),
            "transform": Worker(client, QUEUE, transform, state="transform", lease=lease),
            "store": Worker(client, QUEUE, Store(options.results), state="store", lease=lease),
        }
        await run_workers(*(workers.values() if options.role == "all" else [workers[options.role]]))


if __name__ == "__main__":
    asyncio.run(main())

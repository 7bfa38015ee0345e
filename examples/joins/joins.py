"""Two uses of task dependencies: fan-out/fan-in, and a step that requires human approval. See README.md for how to run them."""

import argparse
import asyncio
import uuid
from datetime import timedelta

from corndogs_client import Client, Job, Submit, Worker, run_workers

LEASE = timedelta(seconds=2)


async def count(job: Job[str]) -> int:
    """A part: counts the letters of a word."""
    await asyncio.sleep(0.05)
    return len(job.payload)


def summing(client: Client) -> Worker[str]:
    """The fan-in step, which runs after all parts have completed, even if processes crashed in between."""

    async def add(job: Job[str]) -> int:
        return sum([part.result async for part in client.parts(job.task)])

    return Worker(client, "sums", add, lease=LEASE)


def acting(client: Client) -> Worker[str]:
    """An agent's expensive step. It occupies no worker while it waits for approval."""

    async def act(job: Job[str]) -> str:
        [asked] = [part async for part in client.parts(job.task)]
        return f"done: {job.payload}" if asked.result == "yes" else "not allowed"

    return Worker(client, "steps", act, lease=LEASE)


async def work(addresses: list[str]) -> None:
    """Processes tasks until Ctrl-C."""
    async with Client(addresses) as client:
        await run_workers(Worker(client, "words", count, concurrency=20, lease=LEASE), summing(client), acting(client))


async def letters(addresses: list[str], words: int) -> None:
    """Counts the letters of many words, and prints the sum."""
    async with Client(addresses) as client:
        run = f"letters-{uuid.uuid4()}"
        parts = [Submit("words", "x" * (number % 10), run=run) for number in range(words)]
        total = await client.gather(parts, Submit("sums", keep_result=True))
        print(await client.result(total), flush=True)


async def ask(addresses: list[str], what: str) -> None:
    """Requests approval for an action, and prints the outcome."""
    async with Client(addresses) as client:
        question = Submit("questions", f"May I {what}?", expires_in=timedelta(days=2))
        step = await client.gather([question], Submit("steps", what, keep_result=True))
        [asked] = [part async for part in client.parts(step)]
        print(f"corndogs task complete {asked.uuid} --result '\"yes\"'", flush=True)
        print(await client.result(step), flush=True)


def main() -> None:
    """Runs the selected role."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--address", action="append", help="a node of the cluster; may be repeated")
    roles = parser.add_subparsers(dest="role", required=True)
    roles.add_parser("work")
    roles.add_parser("letters").add_argument("--words", type=int, default=1000)
    roles.add_parser("ask").add_argument("what")
    given = parser.parse_args()
    addresses = given.address or ["127.0.0.1:5080"]
    if given.role == "work":
        asyncio.run(work(addresses))
    elif given.role == "letters":
        asyncio.run(letters(addresses, given.words))
    else:
        asyncio.run(ask(addresses, given.what))


if __name__ == "__main__":
    main()

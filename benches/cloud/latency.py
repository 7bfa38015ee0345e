"""latency.py BINARY: latencies of three nodes with network disks in three zones, in units of the minimum commit time."""

import asyncio
import contextlib
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from corndogs_client import Client, Job, Submit, Worker

from servers import free_ports, node_command, running, wait_until_succeeds

# Twenty times a sync of 1 ms and a round trip of 1 ms, so that CPU time and noise hardly count.
SYNC = float(os.environ.get("SYNC_MS", 20)) / 1000
ROUND_TRIP = float(os.environ.get("ROUND_TRIP_MS", 20)) / 1000
COMMIT = SYNC + ROUND_TRIP
SAMPLES = int(os.environ.get("SAMPLES", 40))


async def delay_link(port: int, target: int) -> asyncio.Server:
    loop = asyncio.get_running_loop()

    async def pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 20):
                loop.call_later(ROUND_TRIP / 2, writer.write, data)
        loop.call_later(ROUND_TRIP, writer.close)

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.CancelledError), contextlib.closing(writer):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", target)
            await asyncio.gather(pump(reader, far_writer), pump(far_reader, writer))

    return await asyncio.start_server(serve, "127.0.0.1", port)


@contextlib.asynccontextmanager
async def cluster(binary: str, folder: Path) -> AsyncIterator[list[str]]:
    """Yields the nodes' addresses, the leader's first."""
    library = folder / "slow_sync.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("slow_sync.c")], check=True)
    ports = free_ports(12)
    public, http, peer, link = (ports[i::4] for i in range(4))
    members = ",".join(f"{n + 1}=127.0.0.1:{link[n]}" for n in range(3))
    env = {"LD_PRELOAD": str(library), "SYNC_MICROSECONDS": str(int(SYNC * 1e6))}
    with contextlib.ExitStack() as stack:
        for n in range(3):
            stack.callback((await delay_link(link[n], peer[n])).close)
            command = node_command(binary, folder / f"{n}", public[n], http[n])
            command += ["--node-id", n + 1, "--peer-listen", f"127.0.0.1:{peer[n]}", "--members", members, "--election-timeout", "3s"]
            stack.enter_context(running(command, folder / f"{n}.log", env))
        addresses = [f"127.0.0.1:{port}" for port in public]
        for address in addresses:
            await asyncio.to_thread(wait_until_succeeds, binary, "task", "submit", "-a", address, "-q", "warm-up")
        status = await asyncio.to_thread(subprocess.check_output, [binary, "cluster", "status", "-a", addresses[0], "-o", "json"])
        leader = int(json.loads(status)["leader"]) - 1
        yield addresses[leader:] + addresses[:leader]


async def other_traffic(clients: list[Client]) -> None:
    """Independent submits to all nodes, three per commit time."""
    calls: set[asyncio.Task[object]] = set()
    try:
        while True:
            await asyncio.sleep(random.expovariate(3 / COMMIT))
            call = asyncio.create_task(random.choice(clients).submit_many([Submit("other", 0)]))
            calls.add(call)
            call.add_done_callback(calls.discard)
    finally:
        await asyncio.gather(*calls)


async def median_time(operation: Callable[[], Awaitable[object]]) -> float:
    times = []
    for _ in range(SAMPLES):
        await asyncio.sleep(COMMIT * random.uniform(2, 4))
        start = time.monotonic()
        await operation()
        times.append(time.monotonic() - start)
    return statistics.median(times)


async def measure(client: Client, queue: str) -> list[float]:
    starts: asyncio.Queue[float] = asyncio.Queue()

    async def handle(_: Job[int]) -> None:
        starts.put_nowait(time.monotonic())

    @contextlib.asynccontextmanager
    async def working(name: str, slots: int) -> AsyncIterator[None]:
        worker = Worker(client, name, handle, concurrency=slots)
        run = asyncio.create_task(worker.run())
        yield
        worker.stop()
        await run

    submit = await median_time(lambda: client.submit(Submit(f"{queue}-backlog", 0)))
    async with working(queue, 8):
        to_handler = await median_time(lambda: asyncio.gather(client.submit(Submit(queue, 0)), starts.get()))
    async with working(f"{queue}-backlog", 1):
        times = [await starts.get() for _ in range(SAMPLES)]
    return [submit, to_handler, statistics.median(b - a for a, b in zip(times, times[1:]))]


async def main(binary: str, folder: Path) -> None:
    async with cluster(binary, folder) as addresses, contextlib.AsyncExitStack() as stack:
        leader, follower, *others = [await stack.enter_async_context(Client([a])) for a in addresses[:2] + addresses]
        print("| cluster | client's node | submit | submit to handler | task to task, one slot |\n|---|---|--:|--:|--:|")
        for load in ("idle", "busy"):
            traffic = asyncio.create_task(other_traffic(others) if load == "busy" else asyncio.sleep(0))
            for role, client in (("leader", leader), ("follower", follower)):
                cells = " | ".join(f"{seconds / COMMIT:.2f}" for seconds in await measure(client, f"{load}-{role}"))
                print(f"| {load} | {role} | {cells} |", flush=True)
            traffic.cancel()
            await asyncio.wait([traffic])


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(asyncio.wait_for(main(os.path.abspath(sys.argv[1]), Path(scratch)), 600))

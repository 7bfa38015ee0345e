"""The cost of the worker list on three nodes, with many workers that each hold a task over their own stream.

python benches/worker_list.py --workers 10000

CORNDOGS_BIN names the binary. A hundred streams share a connection, so the memory excludes most of that of sockets.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path += [
    str(ROOT / "tests" / "python" / "support"),
    str(ROOT / "clients" / "python"),
]

import grpc
from corndogs_client._proto import corndogs_pb2, figures_pb2, workers_pb2
from google.protobuf.message import Message
from servers import Cluster

SERVICE = "/corndogs.v1alpha1.CorndogsService/"
STREAMS_PER_CONNECTION = 100
# Longer than a node reuses a large list.
PAUSE_S = 3.5


def processor_ms(cluster: Cluster) -> float:
    stats = [
        Path(f"/proc/{node.pid}/stat").read_text().rsplit(")", 1)[1]
        for node in cluster.processes.values()
    ]
    return (
        sum(int(field) for stat in stats for field in stat.split()[11:13])
        * 1000
        / os.sysconf("SC_CLK_TCK")
    )


def memory_mb(cluster: Cluster) -> float:
    pages = sum(
        int(Path(f"/proc/{node.pid}/statm").read_text().split()[1])
        for node in cluster.processes.values()
    )
    return pages * os.sysconf("SC_PAGE_SIZE") / 1e6


async def call(channel: grpc.aio.Channel, method: str, request: Message) -> bytes:
    return await channel.unary_unary(SERVICE + method)(request.SerializeToString())


async def connect(
    channel: grpc.aio.Channel, number: int, queue: str
) -> grpc.aio.StreamStreamCall:
    """Opens a worker's stream, and waits for its task."""
    headers = [
        ("corndogs-client", "bench/1"),
        ("corndogs-slots", "1"),
        ("corndogs-instance", str(number)),
    ]
    stream = channel.stream_stream(SERVICE + "Work")(metadata=headers)
    claim = {"queue": queue, "worker": f"worker-{number}", "override_timeout": 3600}
    await stream.write(
        corndogs_pb2.WorkRequest(hello={"claim": claim}, credit=1).SerializeToString()
    )
    while not corndogs_pb2.WorkResponse.FromString(await stream.read()).tasks:
        pass
    return stream


async def list_all(channel: grpc.aio.Channel, expected: int) -> None:
    request, running = workers_pb2.ListConnectedWorkersRequest(page_size=1000), 0
    while True:
        page = workers_pb2.ListConnectedWorkersResponse.FromString(
            await call(channel, "ListConnectedWorkers", request)
        )
        running += sum(
            worker.running
            for worker in page.workers
            if worker.status == "connected" and worker.slots
        )
        request.page_token = page.next_page_token
        if not request.page_token:
            break
    if running != expected:
        sys.exit(f"only {running} of {expected} workers are listed with their task")


async def measure(
    cluster: Cluster, name: str, rounds: int, read: Callable[[], Awaitable[object]]
) -> None:
    first, repeated, processor = [], [], 0.0
    for _ in range(rounds):
        await asyncio.sleep(PAUSE_S)
        processor -= processor_ms(cluster)
        for times in (first, repeated):
            began = time.perf_counter()
            await read()
            times.append((time.perf_counter() - began) * 1000)
        processor += processor_ms(cluster)
    print(
        f"{name}: {statistics.median(first):.1f} ms, repeated immediately {statistics.median(repeated):.1f} ms;"
        f" processor time of all nodes for both {processor / rounds:.0f} ms"
    )


async def run(cluster: Cluster, workers: int, rounds: int) -> None:
    before_mb, channels, streams = memory_mb(cluster), [], []
    for first in range(0, workers, STREAMS_PER_CONNECTION):
        channel = grpc.aio.insecure_channel(
            cluster.addresses[len(channels) % 3],
            [("grpc.use_local_subchannel_pool", 1)],
        )
        channels.append(channel)
        numbers, queue = (
            range(first, min(first + STREAMS_PER_CONNECTION, workers)),
            f"queue-{len(channels)}",
        )
        await call(
            channel,
            "SubmitTasks",
            corndogs_pb2.SubmitTasksRequest(tasks=[{"queue": queue}] * len(numbers)),
        )
        streams += await asyncio.gather(
            *(connect(channel, number, queue) for number in numbers)
        )
    print(
        f"{len(streams)} workers; with their streams and tasks, all nodes grew by {memory_mb(cluster) - before_mb:.0f} MB"
    )
    page, overview = (
        workers_pb2.ListConnectedWorkersRequest(),
        figures_pb2.GetOverviewRequest(with_incidents=True),
    )
    await measure(
        cluster,
        "first page",
        rounds,
        lambda: call(channels[0], "ListConnectedWorkers", page),
    )
    await measure(cluster, "all pages", rounds, lambda: list_all(channels[0], workers))
    await measure(
        cluster, "overview", rounds, lambda: call(channels[0], "GetOverview", overview)
    )
    await asyncio.gather(*(channel.close() for channel in channels))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--workers", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as home:
        cluster = Cluster(Path(home))
        try:
            asyncio.run(run(cluster, arguments.workers, arguments.rounds))
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()

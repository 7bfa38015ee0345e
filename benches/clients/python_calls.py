"""Measures what the Python client's shortcuts save, each against its simpler alternative:

    CORNDOGS_BIN=target/release/corndogs python benches/clients/python_calls.py

Prints the client's CPU time per submit and the throughput, as medians of alternating rounds.
"""

import asyncio
import http.client
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "clients" / "python"), str(ROOT / "tests" / "python" / "support")]

from servers import Server

from corndogs_client import Client, Submit, SyncClient
from corndogs_client._submits import coroutines
from corndogs_client._transport.http_node import HttpNode
from corndogs_client._transport.node import path

ROUNDS = 7
SUBMITS_PER_CALLER = 100


def blocking(address: str) -> int:
    with SyncClient(address) as client:
        for _ in range(SUBMITS_PER_CALLER):
            client.submit(Submit("q", 1))
    return SUBMITS_PER_CALLER


def with_http_client(address: str) -> int:
    connection = http.client.HTTPConnection(address)

    async def call(_node: HttpNode, method: str, request: bytes, metadata: Any, *_: float) -> bytes:
        connection.request("POST", path(method), request, {"Content-Type": "application/proto", **dict(metadata)})
        return connection.getresponse().read()

    with patch.object(HttpNode, "call", call):
        return blocking(address)


def concurrent(address: str, callers: int, **options: Any) -> int:
    async def submit(client: Client) -> None:
        for _ in range(SUBMITS_PER_CALLER):
            await client.submit(Submit("q", 1))

    async def run() -> None:
        async with Client(address, **options) as client:
            await asyncio.gather(*(submit(client) for _ in range(callers)))

    asyncio.run(run())
    return callers * SUBMITS_PER_CALLER


def without_splitting(address: str) -> int:
    with patch.object(coroutines, "_MIN_SUBMITS_TO_SPLIT", sys.maxsize):
        return concurrent(address, 64)


CASES: dict[str, Callable[[str], int]] = {
    "blocking": blocking,
    "blocking, with http.client": with_http_client,
    "1 coroutine": lambda address: concurrent(address, 1),
    "1 coroutine, with gRPC": lambda address: concurrent(address, 1, channel_options=[("grpc.enable_retries", 0)]),
    "64 coroutines": lambda address: concurrent(address, 64),
    "64 coroutines, without splitting": without_splitting,
}


def measure(case: Callable[[str], int], address: str) -> tuple[float, float]:
    cpu, wall = time.process_time(), time.perf_counter()
    submits = case(address)
    return 1e6 * (time.process_time() - cpu) / submits, submits / (time.perf_counter() - wall)


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        server = Server(Path(directory))
        try:
            rounds = [[measure(case, f"127.0.0.1:{server.port}") for case in CASES.values()] for _ in range(ROUNDS)]
        finally:
            server.stop()
    for name, results in zip(CASES, zip(*rounds, strict=True), strict=True):
        cpu_us, rate = map(statistics.median, zip(*results, strict=True))
        print(f"{name:34} {cpu_us:6.0f} µs {rate:8,.0f}/s")


if __name__ == "__main__":
    main()

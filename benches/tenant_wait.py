"""Measures how long small customers wait beside a 50,000-task import, under a shared budget of 200,000 tokens per minute.

python benches/tenant_wait.py [--smooth] [--seconds N]
"""

from __future__ import annotations

import argparse
import random
import statistics
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from large_queues import Caller, Server, submit

QUEUES = ["openai", "anthropic"]
TOKENS_PER_MINUTE = 200_000
IMPORT_TASKS, IMPORT_TOKENS = 50_000, 2000
SMALL_PER_S, SMALL_TOKENS = 1, 500
WORKERS, CALL_S = 16, 0.5


@dataclass
class Measurements:
    """What the workers have observed."""

    waits_s: list[float] = field(default_factory=list)
    tokens: list[int] = field(default_factory=list)


def task(queue: str, customer: str, tokens: int) -> dict[str, Any]:
    metadata = {"customer": customer, "submitted": str(time.monotonic())}
    return {"queue": queue, "metadata": metadata, "costs": {"tokens": tokens}}


def work(server: Server, seen: Measurements, stop: threading.Event) -> None:
    call = Caller(server)
    while not stop.is_set():
        if claimed := call("GetNextTask", queues=QUEUES, waitMs=3000).get("task"):
            if claimed["metadata"]["customer"] != "importer":
                seen.waits_s.append(
                    time.monotonic() - float(claimed["metadata"]["submitted"])
                )
            seen.tokens.append(int(claimed["costs"]["tokens"]))
            time.sleep(CALL_S)
            call("CompleteTask", uuid=claimed["uuid"])


def submit_small_tasks(call: Caller, seconds: int) -> int:
    """Submits one task for each new customer, at random times. Returns their number."""
    rng, began = random.Random(1), time.monotonic()
    arrivals = sorted(rng.uniform(0, seconds) for _ in range(seconds * SMALL_PER_S))
    for number, arrival in enumerate(arrivals):
        time.sleep(max(0, began + arrival - time.monotonic()))
        call("SubmitTask", **task(rng.choice(QUEUES), f"small-{number}", SMALL_TOKENS))
    return len(arrivals)


def measure(server: Server, smooth: bool, seconds: int) -> None:
    call, seen, stop = Caller(server), Measurements(), threading.Event()
    for queue in QUEUES:
        call("SetQueue", queue=queue, groupBy="customer", fair=True)
    limit = {
        "name": "tokens",
        "queues": QUEUES,
        "unit": "tokens",
        "amount": TOKENS_PER_MINUTE,
        "per": 60,
    }
    call("SetLimit", limit=limit | ({"smooth": True} if smooth else {}))
    submit(call, IMPORT_TASKS, lambda _: task(QUEUES[0], "importer", IMPORT_TOKENS))
    with ThreadPoolExecutor(WORKERS) as pool:
        workers = [pool.submit(work, server, seen, stop) for _ in range(WORKERS)]
        try:
            submitted = submit_small_tasks(call, seconds)
            tokens, deadline = sum(seen.tokens), time.monotonic() + 70
            while len(seen.waits_s) < submitted and time.monotonic() < deadline:
                time.sleep(0.1)
        finally:
            stop.set()
        for worker in workers:
            worker.result()
    waits = seen.waits_s
    p95 = statistics.quantiles(waits, n=20, method="inclusive")[-1]
    print(
        f"{len(waits)} of {submitted} small tasks ran; {tokens * 60 / seconds:,.0f} tokens per minute in total"
    )
    print(
        f"wait: median {statistics.median(waits):.2f} s, p95 {p95:.2f} s, maximum {max(waits):.2f} s"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--smooth", action="store_true", help="spread the budget evenly"
    )
    parser.add_argument(
        "--seconds", type=int, default=120, help="how long small customers arrive"
    )
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        server = Server(Path(directory))
        try:
            measure(server, args.smooth, args.seconds)
        finally:
            server.stop()


if __name__ == "__main__":
    main()

"""Times lookups by unique key as the archive grows.

python benches/finished_lookup.py BINARY [TASKS ...]

The default sizes are 500,000 and 5 million tasks, which need about 8 GB in TMPDIR.
"""

import os
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

BATCH = 1000
LOOKUPS = 1000


def fill(call: Callable[..., Any], numbers: range) -> None:
    """Canceling in bulk is the cheapest way to finish tasks. Keys are hashed, so their order is irrelevant."""
    for first in range(0, len(numbers), BATCH):
        call("SubmitTasks", tasks=[{"uniqueKey": f"order-{number}"} for number in numbers[first : first + BATCH]])
        call("CancelTasks", target={"filter": {"queue": "default"}, "everything": True})


def measure(call: Callable[..., Any], tasks: int) -> None:
    lookups: dict[str, Callable[[str], bool]] = {
        "get": lambda key: call("GetTask", uniqueKey=key)["task"]["uniqueKey"] == key,
        "list": lambda key: len(call("ListTasks", filter={"uniqueKey": key})["tasks"]) == 1,
        "miss": lambda key: "task" not in call("GetTask", uniqueKey=f"no-{key}"),
    }
    for name, lookup in lookups.items():
        times_ms = []
        for _ in range(LOOKUPS):
            key = f"order-{random.randrange(tasks)}"
            began = time.perf_counter()
            is_correct = lookup(key)
            times_ms.append(1000 * (time.perf_counter() - began))
            assert is_correct, (name, key)
        percentiles = statistics.quantiles(times_ms, n=100)
        print(f"  {name:<4}  p50 {percentiles[49]:.2f} ms  p99 {percentiles[98]:.2f} ms", flush=True)


def main(binary: str, *sizes: str) -> None:
    os.environ["CORNDOGS_BIN"] = binary
    # The first module puts the second on the path, which reads that variable when it is imported.
    from large_queues import Caller
    from servers import Server, metric

    with tempfile.TemporaryDirectory() as home:
        server, filled = Server(Path(home), "--max-archive", "off"), 0
        try:
            for tasks in sorted(map(int, sizes)) or [500_000, 5_000_000]:
                began = time.monotonic()
                fill(Caller(server), range(filled, tasks))
                fill_s, filled = time.monotonic() - began, tasks
                assert metric(server.http_port, "corndogs_archive_tasks") == tasks
                memory = metric(server.http_port, "process_resident_memory_bytes") / 2**20
                print(f"{tasks:,} finished tasks, filled in {fill_s:.0f} s; memory {memory:.0f} MiB", flush=True)
                measure(Caller(server), tasks)
        finally:
            server.stop()


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    main(*sys.argv[1:])

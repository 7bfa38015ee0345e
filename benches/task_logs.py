"""Measures what task logs cost, in alternating rounds. Each round has its own workers, whose output is discarded.

python benches/task_logs.py BINARY [--tasks N] [--rounds N] [--concurrency N]

    The throughput of a Python worker with and without task logs. Each task logs ten lines and takes 10 ms.

python benches/task_logs.py BINARY --flood [--rounds N] [--seconds N] [--rate N]

    The latency of another queue's tasks on three nodes. Each node has a worker that logs almost twice as much as the node
    accepts. These workers run the same tasks in all rounds, so only the capture differs.
"""

import argparse
import asyncio
import logging
import math
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).resolve().parent
CLIENT = HERE.parent / "clients" / "python"
sys.path += [str(CLIENT), str(HERE.parent / "tests" / "python" / "support")]

from corndogs_client import App
from corndogs_client.testing import Server
from polling import until

# The workers import this module too, and would spend most of their startup on importing pytest.
if __name__ == "__main__":
    import servers

MODES = ("off", "failed", "all")
MIB = 1 << 20
# Each flooding attempt logs 60 KB, and takes a second.
FLOOD_CONCURRENCY = 32
# Excludes the burst that an idle node accepts.
WARM_UP_S = 1.5
app = App("bench")
flood_app = App("flood")
log = logging.getLogger("bench")


@app.task(keep_result=True)
def import_rows(number: int) -> None:
    for row in range(10):
        log.info("imported row %d of file %d", row, number)
    time.sleep(0.01)


@app.task(keep_result=True)
async def ping() -> None:
    pass


@flood_app.task
async def flood() -> None:
    # Long lines and a sleep, so that the handler itself needs little CPU time.
    for _ in range(15):
        log.info("x" * 4000)
    await asyncio.sleep(1)


@contextmanager
def working(name: str, *options: str, **variables: str) -> Iterator[None]:
    command = [sys.executable, "-m", "corndogs_client", f"task_logs:{name}", *options]
    variables = {**os.environ, "PYTHONPATH": str(CLIENT), **variables}
    with subprocess.Popen(command, cwd=HERE, env=variables, stderr=subprocess.DEVNULL) as worker:
        try:
            yield
        finally:
            worker.terminate()


def measure(mode: str, count: int, concurrency: int) -> float:
    """Returns the tasks per second, without the worker's startup and the submits."""
    tasks = []
    for first in range(0, count, 1000):
        tasks += app.client.submit_many(map(import_rows.task, range(count)[first : first + 1000]))
    with working("app", f"--logs={mode}", f"-c{concurrency}"):
        app.result(tasks[0])
        left, began = unfinished(), time.monotonic()
        while unfinished():
            time.sleep(0.02)
        return left / (time.monotonic() - began)


def unfinished() -> int:
    return sum(app.client.queue_counts("bench").states.values())


def compare_throughput(home: Path, options: argparse.Namespace) -> None:
    with ExitStack() as stack:
        server = Server(home)
        stack.callback(server.stop)
        os.environ["CORNDOGS_ADDRESS"] = server.address
        rounds = [
            {mode: measure(mode, options.tasks, options.concurrency) for mode in MODES} for _ in range(options.rounds)
        ]
    for mode in MODES:
        rate = statistics.median(rates[mode] for rates in rounds)
        ratios = [rates[mode] / rates["off"] for rates in rounds]
        print(f"{mode}: {rate:.0f} tasks/s; {statistics.median(ratios):.2f} of off ({min(ratios):.2f} to {max(ratios):.2f})")


@dataclass
class Round:
    submit_ms: list[float] = field(default_factory=list)
    completion_ms: list[float] = field(default_factory=list)
    stored_per_s: float = 0
    dropped_per_s: list[float] = field(default_factory=list)
    """By node, because of the rate limit."""

    def __str__(self) -> str:
        dropped = " + ".join(f"{each / MIB:.2f}" for each in self.dropped_per_s)
        latencies = f"submit {percentiles(self.submit_ms)}; to completion {percentiles(self.completion_ms)}"
        return f"{len(self.submit_ms)} tasks; {latencies}; stored {self.stored_per_s / MIB:.2f} MiB/s, dropped {dropped} MiB/s"


def percentiles(values: list[float]) -> str:
    cuts = statistics.quantiles(values, n=100, method="inclusive")
    return f"p50 {cuts[49]:.1f} ms, p99 {cuts[98]:.1f} ms"


def combine(rounds: list[Round]) -> Round:
    return Round(
        [each for one in rounds for each in one.submit_ms],
        [each for one in rounds for each in one.completion_ms],
        statistics.mean(one.stored_per_s for one in rounds),
        [statistics.mean(node) for node in zip(*(one.dropped_per_s for one in rounds), strict=True)],
    )


async def probe(result: Round, rate: int, seconds: float) -> None:
    """Submits on a fixed schedule, so that a stall delays every task that is due meanwhile."""

    async def time_task() -> None:
        began = time.monotonic()
        task = await app.aclient.submit(ping.task())
        result.submit_ms.append(1000 * (time.monotonic() - began))
        await app.aresult(task)
        result.completion_ms.append(1000 * (time.monotonic() - began))

    first, tasks = time.monotonic(), []
    for number in range(round(rate * seconds)):
        await asyncio.sleep(first + number / rate - time.monotonic())
        tasks.append(asyncio.create_task(time_task()))
    await asyncio.gather(*tasks)


def log_bytes(cluster: "servers.Cluster") -> list[float]:
    """The size of the stored logs, and what each node has dropped. No page is overwritten, so that size only grows."""
    dropped = (servers.metric(port, 'corndogs_task_log_dropped_bytes_total{reason="rate"}') for port in cluster.http_ports)
    return [cluster.metric('corndogs_history_bytes{kind="logs"}'), *(0 if math.isnan(each) else each for each in dropped)]


def flood_tasks(state: str) -> int:
    return app.client.queue_counts("flood").states.get(state, 0)


def measure_flood(cluster: "servers.Cluster", mode: str, rate: int, seconds: float) -> Round:
    result = Round()
    while flood_tasks("submitted") < 3 * FLOOD_CONCURRENCY * (WARM_UP_S + seconds + 5):
        app.client.submit_many([flood.task()] * 200)
    with ExitStack() as stack:
        for address in cluster.addresses:
            options = f"--logs={mode}", f"-c{FLOOD_CONCURRENCY}", "--prefetch=0", "--grace=0"
            stack.enter_context(working("flood_app", *options, CORNDOGS_ADDRESS=address))
        until(lambda: flood_tasks("submitted-working") > 2 * FLOOD_CONCURRENCY, "all flooding workers")
        asyncio.run(probe(Round(), rate, WARM_UP_S))
        before, began = log_bytes(cluster), time.monotonic()
        asyncio.run(probe(result, rate, seconds))
        after, elapsed = log_bytes(cluster), time.monotonic() - began
        result.stored_per_s, *result.dropped_per_s = ((new - old) / elapsed for old, new in zip(before, after, strict=True))
        if not flood_tasks("submitted"):
            sys.exit("the flood ended before the round, because the machine is overloaded; lower --rate")
    return result


def compare_latency(home: Path, options: argparse.Namespace) -> None:
    rounds: dict[str, list[Round]] = {"off": [], "all": []}
    with ExitStack() as stack:
        cluster = servers.Cluster(home)
        stack.callback(cluster.stop)
        os.environ["CORNDOGS_ADDRESS"] = ",".join(cluster.addresses)
        stack.enter_context(working("app", "--logs=off"))
        app.result(app.client.submit(ping.task()))
        for number in range(options.rounds):
            for mode, results in rounds.items():
                results.append(measure_flood(cluster, mode, options.rate, options.seconds))
                print(f"round {number + 1}, {mode}: {results[-1]}", flush=True)
    for mode, results in rounds.items():
        print(f"{mode}: {combine(results)}")
    if not all(combine(rounds["all"]).dropped_per_s):
        print("warning: the flood did not reach the rate limit of every node", file=sys.stderr)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--rounds", type=int, help="of each mode (default: 5, or 4 with --flood)")
    parser.add_argument("--tasks", type=int, default=5000)
    parser.add_argument("--concurrency", type=int, default=8)
    parser.add_argument("--flood", action="store_true")
    parser.add_argument("--seconds", type=float, default=4, help="of a round with --flood")
    parser.add_argument("--rate", type=int, default=100, help="other tasks per second with --flood")
    options = parser.parse_args()
    options.rounds = options.rounds or (4 if options.flood else 5)
    os.environ["CORNDOGS_BIN"] = servers.BINARY = options.binary
    with tempfile.TemporaryDirectory() as home:
        (compare_latency if options.flood else compare_throughput)(Path(home), options)


if __name__ == "__main__":
    main()

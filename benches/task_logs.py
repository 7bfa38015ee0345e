"""Compares the throughput of a Python worker with and without task logs, in alternating rounds.

python benches/task_logs.py BINARY [--tasks N] [--rounds N] [--concurrency N]

Each task logs ten lines and takes 10 ms. Each measurement has its own worker process, whose output is discarded.
"""

import argparse
import logging
import os
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

HERE = Path(__file__).resolve().parent
CLIENT = HERE.parent / "clients" / "python"
sys.path.append(str(CLIENT))

from corndogs_client import App
from corndogs_client.testing import Server

MODES = ("off", "failed", "all")
app = App("bench")
log = logging.getLogger("bench")


@app.task(keep_result=True)
def import_rows(number: int) -> None:
    for row in range(10):
        log.info("imported row %d of file %d", row, number)
    time.sleep(0.01)


def measure(mode: str, count: int, concurrency: int) -> float:
    """Returns the tasks per second, without the worker's startup and the submits."""
    command = [sys.executable, "-m", "corndogs_client", "task_logs:app", f"--logs={mode}", f"-c{concurrency}"]
    variables = {**os.environ, "PYTHONPATH": str(CLIENT)}
    tasks = []
    for first in range(0, count, 1000):
        tasks += app.client.submit_many(map(import_rows.task, range(count)[first : first + 1000]))
    with subprocess.Popen(command, cwd=HERE, env=variables, stderr=subprocess.DEVNULL) as worker:
        try:
            app.result(tasks[0])
            left, began = unfinished(), time.monotonic()
            while unfinished():
                time.sleep(0.02)
            return left / (time.monotonic() - began)
        finally:
            worker.terminate()


def unfinished() -> int:
    return sum(app.client.queue_counts("bench").states.values())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--tasks", type=int, default=5000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--concurrency", type=int, default=8)
    options = parser.parse_args()
    os.environ["CORNDOGS_BIN"] = options.binary
    with tempfile.TemporaryDirectory() as home, ExitStack() as stack:
        server = Server(Path(home))
        stack.callback(server.stop)
        os.environ["CORNDOGS_ADDRESS"] = server.address
        rounds = [
            {mode: measure(mode, options.tasks, options.concurrency) for mode in MODES} for _ in range(options.rounds)
        ]
    for mode in MODES:
        rate = statistics.median(rates[mode] for rates in rounds)
        ratios = [rates[mode] / rates["off"] for rates in rounds]
        print(f"{mode}: {rate:.0f} tasks/s; {statistics.median(ratios):.2f} of off ({min(ratios):.2f} to {max(ratios):.2f})")


if __name__ == "__main__":
    main()

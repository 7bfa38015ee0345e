"""Compares a batch handler with a single-task handler on tasks of which 1 % are bad, and checks every outcome.

python benches/batch_handlers.py BINARY [--tasks N] [--call-ms N] [--modes single return raise]

Each call of a handler takes --call-ms, like a round trip to a database. The worker has 8 slots.
"""

import argparse
import logging
import os
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "clients" / "python"))

from corndogs_client import App, TaskFilter
from corndogs_client.testing import Server

MODES = {"single": "single tasks", "return": "batches that return errors", "raise": "batches that raise"}


def check(number: int) -> Exception | None:
    return ValueError(f"bad input {number}") if number % 100 == 37 else None


def measure(address: str, mode: str, count: int, call_s: float) -> None:
    app = App("bench", address)
    sizes: list[int] = []
    good: set[int] = set()

    def many(numbers: list[int]) -> list[Exception | None]:
        sizes.append(len(numbers))
        time.sleep(call_s)
        errors = list(map(check, numbers))
        if mode != "return" and any(errors):
            raise next(filter(None, errors))
        good.update(number for number, error in zip(numbers, errors, strict=True) if error is None)
        return errors

    def one(number: int) -> None:
        many([number])

    function = app.task(max_attempts=2)(one) if mode == "single" else app.batch(size=100, max_attempts=2)(many)
    uuids = []
    for first in range(0, count, 1000):
        uuids += [task.uuid for task in app.client.submit_many(map(function.task, range(count)[first : first + 1000]))]
    began = time.monotonic()
    with app.working():
        while set(app.client.queue_counts("bench").states) - {"dead"}:
            time.sleep(0.05)
        seconds = time.monotonic() - began
    dead = {each.task.uuid: each.task.last_error for each in app.client.tasks.list(TaskFilter(queue="bench"))}
    assert dead == {uuid: f"ValueError: {check(number)}" for number, uuid in enumerate(uuids) if check(number)}
    assert len(good) + len(dead) == count
    batches = [size for size in sizes if size > 1] or [1]
    print(
        f"{MODES[mode]}: {count / seconds:.0f} tasks/s; {len(good)} completed, {len(dead)} dead with their own errors; "
        f"mean batch size {sum(sizes) / len(sizes):.1f}, or {sum(batches) / len(batches):.1f} without tasks that ran alone"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary")
    parser.add_argument("--tasks", type=int, default=100_000)
    parser.add_argument("--call-ms", type=float, default=0)
    parser.add_argument("--modes", nargs="+", choices=MODES, default=list(MODES))
    options = parser.parse_args()
    os.environ["CORNDOGS_BIN"] = options.binary
    logging.disable()
    for mode in options.modes:
        with tempfile.TemporaryDirectory() as home, ExitStack() as stack:
            server = Server(Path(home))
            stack.callback(server.stop)
            measure(server.address, mode, options.tasks, options.call_ms / 1000)


if __name__ == "__main__":
    main()

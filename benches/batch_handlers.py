"""Compares a batch handler with a single-task handler on tasks of which 1 % are bad, and checks every outcome.

python benches/batch_handlers.py BINARY [TASKS [CALL_MS]]

Each call of a handler takes CALL_MS (default: 0), like a round trip to a database. The worker has 8 slots.
"""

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

MODES = ("single tasks", "batches that return errors", "batches that raise")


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
        if mode != MODES[1] and any(errors):
            raise next(filter(None, errors))
        good.update(number for number, error in zip(numbers, errors, strict=True) if error is None)
        return errors

    def one(number: int) -> None:
        many([number])

    function = app.task(max_attempts=2)(one) if mode == MODES[0] else app.batch(size=100, max_attempts=2)(many)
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
        f"{mode}: {count / seconds:.0f} tasks/s; {len(good)} completed, {len(dead)} dead with their own errors; "
        f"mean batch size {sum(sizes) / len(sizes):.1f}, or {sum(batches) / len(batches):.1f} without tasks that ran alone"
    )


def main(binary: str, tasks: str = "100000", call_ms: str = "0") -> None:
    os.environ["CORNDOGS_BIN"] = binary
    logging.disable()
    for mode in MODES:
        with tempfile.TemporaryDirectory() as home, ExitStack() as stack:
            server = Server(Path(home))
            stack.callback(server.stop)
            measure(server.address, mode, int(tasks), float(call_ms) / 1000)


if __name__ == "__main__":
    main(*sys.argv[1:]) if sys.argv[1:] else sys.exit(__doc__)

"""Runs order sagas with failing steps, cancellations, deploys, and killed workers and leaders.

python benches/order_sagas.py BINARY [ORDERS [SECONDS_BETWEEN_FAULTS]]

Fails unless, by the ledger of a mock provider, every charged order is either shipped or refunded, exactly once.
"""

import asyncio
import itertools
import logging
import os
import random
import sqlite3
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta
from typing import Any

from local_cluster import kill_leader, spawn, three_nodes

from corndogs_client import App, Canceled, ChildFailed, RetryBackoff, StepFailed, current_job

ORDERS_PER_S = 10
WORKERS = 3
PATIENCE_S = 300
SECOND = timedelta(seconds=1)
BACKOFF = RetryBackoff(SECOND, cap=2 * SECOND)
ALLOWED = {
    ("charge ship", "shipped"),
    ("charge refund", "refunded"),
    ("charge refund", "canceled"),
    ("", "declined"),
    ("", "canceled"),
}
"""The provider's entries for an order, and how its task has ended."""
app = App("orders")


def ledger(statement: str, *parameters: object) -> list[Any]:
    with closing(sqlite3.connect(os.environ["ORDER_LEDGER"], timeout=60, isolation_level=None)) as database:
        database.execute("PRAGMA synchronous = OFF")
        return database.execute(statement, parameters).fetchall()


def provider(action: str, number: int) -> None:
    """A request whose idempotency key has succeeded before succeeds again, without an effect."""
    key = current_job().step_key
    time.sleep(random.uniform(0, 0.2))
    if ledger("UPDATE entries SET repeats = repeats + 1 WHERE key = ? RETURNING key", key):
        return
    if random.random() < 0.2 or (action == "ship" and number % 7 == 0):
        raise ConnectionError(f"cannot {action}")
    ledger("INSERT OR IGNORE INTO entries VALUES (?, ?, ?, 0)", key, number, action)
    # Some responses take longer than a deploy's grace period.
    time.sleep(random.expovariate(2))


@app.task
def ship(number: int) -> None:
    current_job().retrying(max_attempts=3, backoff=BACKOFF).step("ship", provider, "ship", number)


@app.task(handles_cancel=True, keep_result=True)
def order(number: int) -> str:
    job = current_job()
    try:
        job.retrying(max_attempts=3, backoff=BACKOFF).step("charge", provider, "charge", number)
    except StepFailed:
        return "declined"
    try:
        job.sleep("packing", SECOND)
        if number % 2:
            job.call("ship", ship.task(number))
        else:
            ship.function(number)
    except (StepFailed, ChildFailed, Canceled):
        job.retrying(max_attempts=100, backoff=BACKOFF).step("refund", provider, "refund", number)
        return "refunded"
    return "shipped"


def work() -> None:
    logging.disable()
    asyncio.run(app.worker(concurrency=32, lease=10 * SECOND, grace=SECOND).run())
    os._exit(0)


def customer(number: int, start: float) -> str:
    time.sleep(max(0, start + number / ORDERS_PER_S - time.monotonic()))
    task = order.submit(number)
    if random.random() < 0.3:
        time.sleep(random.uniform(0, 6))
        app.client.cancel(task)
    return task.uuid


def run_with_faults(cluster: Any, orders: int, interval_s: float) -> list[str]:
    workers = [spawn(work) for _ in range(WORKERS)]
    faults: Counter[str] = Counter()
    start = time.monotonic()
    with ThreadPoolExecutor(64) as pool:
        customers = [pool.submit(customer, number, start) for number in range(orders)]
        for fault in itertools.cycle(["killed workers", "deploys", "killed leaders"]):
            time.sleep(random.uniform(0.5, 1.5) * interval_s)
            is_idle = all(each.done() for each in customers) and set(app.client.queue_counts("orders").states) <= {
                "dead"
            }
            if is_idle or time.monotonic() > start + orders / ORDERS_PER_S + PATIENCE_S:
                break
            faults[fault] += 1
            if fault == "killed leaders":
                kill_leader(cluster)
                continue
            oldest = workers.pop(0)
            oldest.terminate() if fault == "deploys" else oldest.kill()
            workers.append(spawn(work))
    print(f"{orders} orders in {time.monotonic() - start:.0f} s: {dict(faults)}")
    return [each.result() for each in customers]


def outcome(number: int, uuid: str) -> tuple[str, str]:
    actions = ledger("SELECT action FROM entries WHERE number = ? ORDER BY rowid", number)
    task = app.client.get(uuid)
    assert task is not None, f"order {number} is lost"
    ending = app.result(uuid) if task.current_state == "completed" else task.current_state
    return " ".join(action for (action,) in actions), ending


def main(binary: str, orders: str = "2000", interval_s: str = "3") -> None:
    with three_nodes(binary) as cluster, closing(app.client):
        os.environ["ORDER_LEDGER"] = str(cluster.home / "ledger")
        ledger("CREATE TABLE entries (key PRIMARY KEY, number, action, repeats)")
        tasks = run_with_faults(cluster, int(orders), float(interval_s))
        outcomes = [outcome(number, uuid) for number, uuid in enumerate(tasks)]
        for (actions, ending), count in Counter(outcomes).most_common():
            print(f"{count:6} {ending}: {actions or 'not charged'}")
        print(f"the provider recognized {ledger('SELECT sum(repeats) FROM entries')[0][0]} repeated requests")
        wrong = {
            number: (each, app.steps(tasks[number])) for number, each in enumerate(outcomes) if each not in ALLOWED
        }
        assert not wrong, wrong


if __name__ == "__main__":
    main(*sys.argv[1:]) if sys.argv[1:] else sys.exit(__doc__)

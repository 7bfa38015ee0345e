"""Runs the gRPC guide's workers and submitter on three nodes, through leader kills and rolling restarts.

Each round kills the leader with SIGKILL, restarts each node gracefully, and replaces one worker after a SIGTERM.
The run fails if an order is duplicated or lost, or if a task is held beyond its lease. CORNDOGS_BIN names the server.
"""

import argparse
import itertools
import json
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parent / "python/support"))

from order_pipeline import STAGES, Pipeline, Session, call
from polling import PATIENCE, until
from servers import Cluster

WORKERS_PER_STAGE = 2
FAULTS = (
    "duplicate submits",
    "duplicate next tasks",
    "unfinished tasks",
    "lost orders",
    "tasks held beyond their lease",
)
# The server ends an expired lease at its next sweep, which an election can delay. This is a fraction of the lease.
SWEEP_ALLOWANCE = 1 / 3

# Submits orders with the guide's function until SIGTERM, and repeats a failed call as the guide instructs.
# It slows down while the workers are behind, so that no backlog builds up on a busy machine.
SUBMITTER = """
import itertools, pathlib, signal, sys, time
import grpc
from lease import stopping
from submit import submit

signal.signal(signal.SIGTERM, lambda *_: stopping.set())
for number in itertools.takewhile(lambda _: not stopping.is_set(), itertools.count()):
    while True:
        try:
            print("submitted", number, submit(str(number), ["book", "lamp"]).uuid, flush=True)
            break
        except grpc.RpcError as error:
            print("submit failed", error.code(), error.details(), flush=True)
            time.sleep(1)
    time.sleep(0.15)
    while number - pathlib.Path(sys.argv[1]).read_text().count("notified") > 20 and not stopping.is_set():
        time.sleep(0.15)
"""


def wait_for_progress(shop: Session) -> None:
    """Waits until new orders are submitted and receipts are sent, so that each fault occurs under load."""
    before = {prefix: len(shop.printed(prefix)) for prefix in ("submitted", "notified")}
    until(lambda: all(len(shop.printed(prefix)) > count + 1 for prefix, count in before.items()), "further orders")


def restart(cluster: Cluster, node: int, shop: Session) -> None:
    cluster.start(node)
    assert cluster.wait_ready(0, 1, 2), cluster.stderr(node)
    wait_for_progress(shop)


def run_load(cluster: Cluster, shop: Session, rounds: int) -> None:
    (shop.pipeline.home / "generated/submitter.py").write_text(SUBMITTER, encoding="utf-8")
    submitter = shop.start(f"exec python generated/submitter.py {shop.log}")
    workers = [(stage, shop.start_worker(stage)) for stage in STAGES * WORKERS_PER_STAGE]
    wait_for_progress(shop)
    for number in range(1, rounds + 1):
        leader = cluster.leader()
        cluster.kill(leader)
        wait_for_progress(shop)
        restart(cluster, leader, shop)

        stage, worker = workers.pop(0)
        worker.terminate()
        workers.append((stage, shop.start_worker(stage)))
        for node in range(3):
            cluster.processes[node].terminate()
            assert cluster.processes[node].wait(PATIENCE) == 0, cluster.stderr(node)
            restart(cluster, node, shop)
        assert worker.wait(PATIENCE) == 0, "a worker did not shut down gracefully"
        print(f"round {number}: {len(shop.printed('submitted'))} orders", flush=True)
    submitter.terminate()
    assert submitter.wait(PATIENCE) == 0, "the submitter failed"
    try:
        until(lambda: not call(cluster.addresses[0], "GetQueueTaskCounts"), "all tasks to finish", 2 * PATIENCE)
    except AssertionError:
        print("unfinished tasks:", call(cluster.addresses[0], "GetQueueAndStateCounts"))
    assert all(worker.poll() is None for _, worker in workers), "a worker has exited"


def list_tasks(address: str, queue: str) -> Iterator[dict[str, Any]]:
    page: dict[str, Any] = {"nextPageToken": ""}
    while "nextPageToken" in page:
        page = call(address, "ListTasks", filter={"queue": queue, "orArchived": True}, pageToken=page["nextPageToken"])
        yield from (listed["task"] for listed in page.get("tasks", []))


def measure(address: str, shop: Session) -> dict[str, float]:
    """Compares the server's tasks and their histories with the output of the submitter and the workers."""
    acknowledged = dict(line.split()[1:] for line in shop.printed("submitted"))
    orders, receipts = list(list_tasks(address, "orders")), list(list_tasks(address, "receipts"))
    completed = {task["uuid"] for task in orders if task["currentState"] == "completed"}
    work = Counter(line for prefix in ("charged", "packed", "notified") for line in shop.printed(prefix))
    steps = ("charged {}", "packed {} book", "packed {} lamp", "notified {}")

    kinds: Counter[str] = Counter()
    longest_s, overdue = 0.0, 0
    for task in orders + receipts:
        transitions = call(address, "GetTaskHistory", uuid=task["uuid"])["transitions"]
        kinds.update(transition["kind"] for transition in transitions)
        # A claim or a checkpoint starts the lease. The history omits heartbeats, so these durations are upper bounds.
        for start, end in itertools.pairwise(transitions):
            if start["kind"] == "claimed" or start.get("fromState") == start["toState"]:
                held_s = (int(end["time"]) - int(start["time"])) / 1e9
                longest_s = max(longest_s, held_s)
                overdue += held_s > int(task["claimTimeout"]) * (1 + SWEEP_ALLOWANCE)
    return {
        "orders": len(acknowledged),
        "duplicate submits": len({task["uuid"] for task in orders} - set(acknowledged.values())),
        "duplicate next tasks": max(0, len(receipts) - len(orders)),
        "unfinished tasks": sum(task["currentState"] != "completed" for task in orders + receipts),
        "lost orders": sum(
            uuid not in completed or not all(work[step.format(order)] for step in steps)
            for order, uuid in acknowledged.items()
        ),
        "tasks held beyond their lease": overdue,
        "claims": kinds["claimed"],
        "longest hold in seconds": round(longest_s, 1),
        "expired leases": kinds["timed_out"],
        "releases": kinds["released"],
        "failed attempts": kinds["failed"],
        "repeated steps": sum(work.values()) - len(work),
        "submit errors after gRPC's retries": len(shop.printed("submit failed")),
        "worker warnings": len(shop.printed("WARNING")),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=20)
    rounds = parser.parse_args().rounds
    home = Path(tempfile.mkdtemp(prefix="corndogs-grpc-failover-"))
    print(f"after a failure, the data and logs remain in {home}", flush=True)
    pipeline = Pipeline("python", home)
    cluster = Cluster(home)
    shop = Session(pipeline, f"ipv4:{','.join(cluster.addresses)}", home / "log")
    began = time.monotonic()
    try:
        run_load(cluster, shop, rounds)
        results = measure(cluster.addresses[0], shop)
    finally:
        shop.close()
        cluster.stop()
    print(json.dumps({"rounds": rounds, "seconds": round(time.monotonic() - began), **results}, indent=2))
    for name in FAULTS:
        assert results[name] == 0, f"{name}: {results[name]}"
    shutil.rmtree(home)


if __name__ == "__main__":
    main()

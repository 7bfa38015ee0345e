"""Runs the gRPC guide's workers and submitter on three nodes, through leader kills, rolling restarts and freezes.

Each round kills the leader with SIGKILL, and replaces one worker after a SIGTERM. It then restarts each node gracefully,
while requests up to the server's size limits are sent. Every fifth round also freezes a follower, and then the leader.
The run fails if any count in `FAULTS` is above 0. CORNDOGS_BIN names the server.
"""

import argparse
import contextlib
import itertools
import json
import shutil
import signal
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
ROUNDS_PER_FREEZE = 5
ORDERS_PER_FREEZE = 20
FAULTS = (
    "duplicate submits",
    "duplicate next tasks",
    "unfinished tasks",
    "lost orders",
    "tasks held beyond their lease",
    "orders charged twice",
    "orders stalled by a freeze",
    "failed calls in freezes",
    "failed calls in rolling restarts",
    "lost or duplicate large tasks",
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

# Submits batches until SIGTERM, on the guide's channel. Its arguments are a queue, a batch's tasks and a payload's bytes.
LARGE_SUBMITTER = """
import os, signal, sys, time
import grpc
from corndogs.v1alpha1 import corndogs_pb2 as pb
from lease import stopping
from rpc import key, stub
from submit import new_task

signal.signal(signal.SIGTERM, lambda *_: stopping.set())
queue, count, size = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
request = pb.SubmitTasksRequest(tasks=[new_task(queue, "new", os.urandom(size)) for _ in range(count)])
while not stopping.is_set():
    metadata = key()
    while True:
        try:
            stub.SubmitTasks(request, metadata=metadata)
            break
        except grpc.RpcError as error:
            print("submit failed", error.code(), error.details(), queue, flush=True)
            time.sleep(0.1)
    print("accepted", queue, flush=True)
    time.sleep(max(0.1, request.ByteSize() / 4e6))
"""
# Each queue's tasks in a batch, and bytes in a payload. gRPC's default retry buffers are 256 KiB or 1 MiB.
LARGE_REQUESTS = {
    "large-payloads": (1, 300_000),
    "largest-payloads": (1, 2**20),
    "largest-batches": (16, 2**20 - 1024),
}


def wait_for_progress(shop: Session) -> None:
    """Waits until new orders are submitted and receipts are sent, so that each fault occurs under load."""
    before = {prefix: len(shop.printed(prefix)) for prefix in ("submitted", "notified")}
    until(lambda: all(len(shop.printed(prefix)) > count + 1 for prefix, count in before.items()), "further orders")


def restart(cluster: Cluster, node: int, shop: Session) -> None:
    cluster.start(node)
    assert cluster.wait_ready(0, 1, 2), cluster.stderr(node)
    wait_for_progress(shop)


@contextlib.contextmanager
def count_failed_calls(shop: Session, counts: Counter[str], name: str) -> Iterator[None]:
    """Counts the calls that fail despite gRPC's retries."""

    def total() -> int:
        return len(shop.printed("submit failed")) + len(shop.printed("WARNING:root:call failed"))

    before = total()
    yield
    counts[name] += total() - before


@contextlib.contextmanager
def send_large_requests(cluster: Cluster, shop: Session, counts: Counter[str]) -> Iterator[None]:
    """Afterwards, checks that each request took effect once, and cancels its tasks to free their space."""

    def accepted(queue: str) -> int:
        return len(shop.printed(f"accepted {queue}"))

    before = {queue: accepted(queue) for queue in LARGE_REQUESTS}
    submitters = [
        shop.start(f"exec python generated/large_submitter.py {queue} {count} {size}")
        for queue, (count, size) in LARGE_REQUESTS.items()
    ]
    until(lambda: all(accepted(queue) > count for queue, count in before.items()), "large requests")
    yield
    for submitter in submitters:
        submitter.terminate()
        assert submitter.wait(PATIENCE) == 0, "a submitter of large requests failed"
    for queue, (count, _) in LARGE_REQUESTS.items():
        requests = accepted(queue) - before[queue]
        stored = int(call(cluster.addresses[0], "GetTaskStateCounts", queue=queue)["stateCounts"]["new"])
        counts["large requests"] += requests
        counts["lost or duplicate large tasks"] += abs(stored - requests * count)
        call(cluster.addresses[0], "CancelTasks", target={"filter": {"queue": queue}, "everything": True})


def freeze(cluster: Cluster, node: int, shop: Session, counts: Counter[str]) -> None:
    """Keeps a node frozen until the orders in progress and some new ones have finished. Its connections stay open."""
    orders = {f"notified {number}" for number in range(len(shop.printed("submitted")) + ORDERS_PER_FREEZE)}

    def unfinished() -> int:
        return len(orders - set(shop.printed("notified")))

    began = time.monotonic()
    cluster.processes[node].send_signal(signal.SIGSTOP)
    try:
        with contextlib.suppress(AssertionError):
            until(lambda: not unfinished(), "the orders")
        counts["orders stalled by a freeze"] += unfinished()
    finally:
        cluster.processes[node].send_signal(signal.SIGCONT)
    counts["longest freeze in seconds"] = max(counts["longest freeze in seconds"], round(time.monotonic() - began))
    assert cluster.wait_ready(0, 1, 2), cluster.stderr(node)
    wait_for_progress(shop)


def run_load(cluster: Cluster, shop: Session, rounds: int) -> Counter[str]:
    """Returns the counts that the final state does not show."""
    counts: Counter[str] = Counter()
    for name, text in (("submitter.py", SUBMITTER), ("large_submitter.py", LARGE_SUBMITTER)):
        (shop.pipeline.home / "generated" / name).write_text(text, encoding="utf-8")
    submitter = shop.start(f"exec python generated/submitter.py {shop.log}")
    workers = [(stage, shop.start_worker(stage)) for stage in STAGES * WORKERS_PER_STAGE]
    wait_for_progress(shop)
    for number in range(1, rounds + 1):
        with count_failed_calls(shop, counts, "failed calls in leader kills"):
            leader = cluster.leader()
            cluster.kill(leader)
            wait_for_progress(shop)
            restart(cluster, leader, shop)

        stage, worker = workers.pop(0)
        worker.terminate()
        workers.append((stage, shop.start_worker(stage)))
        with (
            count_failed_calls(shop, counts, "failed calls in rolling restarts"),
            send_large_requests(cluster, shop, counts),
        ):
            for node in range(3):
                cluster.processes[node].terminate()
                assert cluster.processes[node].wait(PATIENCE) == 0, cluster.stderr(node)
                restart(cluster, node, shop)
        assert worker.wait(PATIENCE) == 0, "a worker did not shut down gracefully"

        if number % ROUNDS_PER_FREEZE == 1:
            with count_failed_calls(shop, counts, "failed calls in freezes"):
                freeze(cluster, (cluster.leader() + 1) % 3, shop, counts)
                freeze(cluster, cluster.leader(), shop, counts)
        print(f"round {number}: {len(shop.printed('submitted'))} orders", flush=True)
    submitter.terminate()
    assert submitter.wait(PATIENCE) == 0, "the submitter failed"
    try:
        until(lambda: not call(cluster.addresses[0], "GetQueueTaskCounts"), "all tasks to finish", 2 * PATIENCE)
    except AssertionError:
        print("unfinished tasks:", call(cluster.addresses[0], "GetQueueAndStateCounts"))
    assert all(worker.poll() is None for _, worker in workers), "a worker has exited"
    return counts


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
        "orders charged twice": sum(work[f"charged {order}"] > 1 for order in acknowledged),
        "claims": kinds["claimed"],
        "longest hold in seconds": round(longest_s, 1),
        "expired leases": kinds["timed_out"],
        "releases": kinds["released"],
        "failed attempts": kinds["failed"],
        "repeated steps": sum(work.values()) - len(work),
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
        counts = run_load(cluster, shop, rounds)
        results = {**measure(cluster.addresses[0], shop), **counts}
    finally:
        shop.close()
        cluster.stop()
    print(json.dumps({"rounds": rounds, "seconds": round(time.monotonic() - began), **results}, indent=2))
    faults = {name: results[name] for name in FAULTS if results[name]}
    assert not faults, faults
    shutil.rmtree(home)


if __name__ == "__main__":
    main()

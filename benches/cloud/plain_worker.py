"""Measures how fast one worker with generated gRPC stubs drains a backlog, on the cluster of latency.py.

python benches/cloud/plain_worker.py [NAME=]BINARY ...

Ratios are computed round by round, relative to the first binary's separate calls on the same node.
"""

import argparse
import asyncio
import contextlib
import itertools
import os
import statistics
import sys
import tempfile
import time
import uuid
from pathlib import Path
from typing import Any

import grpc
from latency import COMMIT, cluster

# This subset has no imports, so its module stays out of the package `corndogs`, which pycorndogs also installs.
sys.path.append(str(Path(__file__).resolve().parents[1] / "peers/proto/corndogs/v1alpha1"))
messages, services = grpc.protos_and_services("corndogs.proto")  # type: ignore[attr-defined]

NODES = ("leader", "follower")
SEPARATE, COMBINED = "GetNextTask", "claim_next"
DEADLINE = 30


def drain(stub: Any, method: str, tasks: int) -> float:
    """Returns tasks per second, from the arrival of the first task to that of the last, as in a long backlog."""
    claim = messages.GetNextTaskRequest(queue=f"plain-{uuid.uuid4()}")
    submit = messages.SubmitTaskRequest(queue=claim.queue, payload=bytes(128))
    calls = [stub.SubmitTask.future(submit, timeout=DEADLINE) for _ in range(tasks + 1)]
    waiting = {call.result().task.uuid for call in calls}
    task = stub.GetNextTask(claim, timeout=DEADLINE).task
    waiting.remove(task.uuid)
    start = time.monotonic()
    for _ in range(tasks):
        request = messages.CompleteTaskRequest(uuid=task.uuid, queue=task.queue, attempt=task.attempt)
        if method == COMBINED:
            request.claim_next.CopyFrom(claim)
        response = stub.CompleteTask(request, metadata=[("idempotency-key", str(uuid.uuid4()))], timeout=DEADLINE)
        assert response.task.current_state == "completed", response
        is_claimed = response.HasField("claimed_task")
        task = response.claimed_task if is_claimed else stub.GetNextTask(claim, timeout=DEADLINE).task
        assert task.uuid in waiting, f"missing or duplicate task: {task}"
        waiting.remove(task.uuid)
    return tasks / (time.monotonic() - start)


def report(rates: dict[tuple[str, str, str], list[float]], baseline: str) -> None:
    print("| worker's node | binary | claims with | tasks/s | commit times per task | ratio (min-max) |")
    print("|---|---|---|--:|--:|--:|")
    for (node, name, method), values in rates.items():
        ratios = [rate / base for rate, base in zip(values, rates[node, baseline, SEPARATE], strict=True)]
        ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f}-{max(ratios):.2f})"
        rate = statistics.median(values)
        print(f"| {node} | {name} | {method} | {rate:.1f} | {1 / rate / COMMIT:.2f} | {ratio} |")


async def main(binaries: dict[str, str], rounds: int, tasks: int) -> None:
    async with contextlib.AsyncExitStack() as stack:
        stubs = {}
        for name, binary in binaries.items():
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            addresses = await stack.enter_async_context(cluster(binary, folder))
            for node, address in zip(NODES, addresses, strict=False):
                channel = stack.enter_context(grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]))
                stubs[node, name] = services.CorndogsServiceStub(channel)
        rates: dict[tuple[str, str, str], list[float]] = {}
        for _, node, name, method in itertools.product(range(rounds), NODES, binaries, (SEPARATE, COMBINED)):
            # This thread must stay free, because it runs the delayed links between the nodes.
            rate = await asyncio.to_thread(drain, stubs[node, name], method, tasks)
            rates.setdefault((node, name, method), []).append(rate)
        report(rates, next(iter(binaries)))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="[NAME=]BINARY")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--tasks", type=int, default=10, help="tasks in each measurement")
    options = parser.parse_args()
    named = {text.split("=", 1)[0]: os.path.abspath(text.split("=", 1)[-1]) for text in options.binaries}
    asyncio.run(main(named, options.rounds, options.tasks))

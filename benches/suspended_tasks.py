"""Compares a server that has many suspended tasks with one that has none.

python benches/suspended_tasks.py [--tasks 1000000] [--idle-seconds 60]

CORNDOGS_BIN names the binary. Each task has a payload of 100 bytes, and waits for a signal with a timeout of three days.
"""

import argparse
import os
import queue
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path += [str(ROOT / "tests" / "python" / "support"), str(ROOT / "clients" / "python")]

import grpc
from servers import PATIENCE, Server

from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._proto import steps_pb2

SERVICE = "/corndogs.v1alpha1.CorndogsService/"
BATCH = 1000
CREDIT = 4000
WAIT = pb.Wait(name="approved", timeout=3 * 86_400)
ROUNDS, CLAIMS_PER_ROUND = 5, 200
# Background work has pauses, so one quiet second does not mean that it has ended.
QUIET_S, SETTLE_LIMIT_S = 30, 300


class Node:
    """A server, and a connection to it."""

    def __init__(self, home: Path) -> None:
        home.mkdir()
        self.server = Server(home)
        self.channel = grpc.insecure_channel(f"127.0.0.1:{self.server.port}")

    def call(self, method: str, request: Any, response: Any) -> Any:
        send = self.channel.unary_unary(SERVICE + method)
        return response.FromString(send(request.SerializeToString(), timeout=PATIENCE, wait_for_ready=True))

    def claim(self, name: str) -> Any:
        return self.call("GetNextTask", pb.GetNextTaskRequest(queue=name), pb.GetNextTaskResponse).task

    def memory_mb(self, field: str) -> float:
        lines = Path(f"/proc/{self.server.process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(f"{field}:")) * 1024 / 1e6

    def disk_mb(self) -> float:
        return sum(file.stat().st_blocks for file in self.server.home.rglob("*")) * 512 / 1e6

    def cpu_ms(self) -> float:
        fields = Path(f"/proc/{self.server.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) * 1000 / os.sysconf("SC_CLK_TCK")


def submit(node: Node, tasks: int) -> None:
    task = pb.SubmitTaskRequest(queue="agents", payload=os.urandom(100))
    for first in range(0, tasks, BATCH):
        node.call("SubmitTasks", pb.SubmitTasksRequest(tasks=[task] * min(BATCH, tasks - first)), pb.SubmitTasksResponse)


def suspend(channel: grpc.Channel, queue_name: str, tasks: int) -> str:
    """Claims and suspends the tasks over one worker stream. Returns the uuid of the first."""
    requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
    requests.put(pb.WorkRequest(hello={"claim": {"queue": queue_name, "override_timeout": 600}}, credit=CREDIT))
    work = channel.stream_stream(SERVICE + "Work", pb.WorkRequest.SerializeToString, pb.WorkResponse.FromString)
    first, claimed, suspended = "", 0, 0
    try:
        for response in work(iter(requests.get, None), timeout=600):
            for answer in response.answers:
                assert answer.suspended, answer
            suspended += len(response.answers)
            if suspended == tasks:
                return first
            request = pb.WorkRequest(credit=suspended + CREDIT)
            for task in response.tasks:
                first, claimed = first or task.uuid, claimed + 1
                operation = request.acts.add(id=claimed).suspend
                operation.uuid, operation.attempt = task.uuid, task.attempt
                operation.waits.append(WAIT)
            requests.put(request)
    finally:
        requests.put(None)
    raise RuntimeError(f"the stream ended after {suspended} suspensions")


def fill(node: Node, tasks: int) -> str:
    began = time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        submitted = pool.submit(submit, node, tasks)
        first = suspend(node.channel, "agents", tasks)
        submitted.result()
    print(f"{tasks} tasks were submitted, claimed and suspended in {time.monotonic() - began:.1f} s", flush=True)
    return first


def wait_until_quiet(node: Node) -> None:
    """Waits until the background work after the setup has ended, so that it doesn't count as idle time."""
    began = quiet_since = time.monotonic()
    while time.monotonic() - quiet_since < QUIET_S and time.monotonic() - began < SETTLE_LIMIT_S:
        before = node.cpu_ms()
        time.sleep(1)
        if node.cpu_ms() - before > 50:
            quiet_since = time.monotonic()
    print(f"background work continued for {quiet_since - began:.0f} s", flush=True)


def claim_ms(node: Node) -> float:
    node.call("SubmitTask", pb.SubmitTaskRequest(queue="other"), pb.SubmitTaskResponse)
    began = time.perf_counter()
    task = node.claim("other")
    took = time.perf_counter() - began
    node.call("CompleteTask", pb.CompleteTaskRequest(uuid=task.uuid, attempt=task.attempt), pb.CompleteTaskResponse)
    return 1000 * took


def restart_ms(node: Node, is_graceful: bool) -> float:
    """Returns the time from the start of the new process until it is ready."""
    node.channel.close()
    (node.server.process.terminate if is_graceful else node.server.process.kill)()
    node.server.process.wait(PATIENCE)
    began = time.perf_counter()
    node.server.start_again()
    took = time.perf_counter() - began
    node.channel = grpc.insecure_channel(f"127.0.0.1:{node.server.port}")
    return 1000 * took


def compare(nodes: list[Node], idle_s: float) -> None:
    def row(title: str, measure: Callable[[Node], float]) -> None:
        print(f"{title:46}", *(f"{measure(node):12.2f}" for node in nodes), flush=True)

    print(f"{'':46} {'none':>12} {'suspended':>12}")
    before = {node: node.cpu_ms() for node in nodes}
    time.sleep(idle_s)
    row("idle CPU time, ms per second", lambda node: (node.cpu_ms() - before[node]) / idle_s)
    row("resident memory, MB", lambda node: node.memory_mb("VmRSS"))
    row("  of which anonymous, MB", lambda node: node.memory_mb("RssAnon"))
    row("data directory, MB", Node.disk_mb)
    claims: dict[Node, list[float]] = {node: [] for node in nodes}
    for node in nodes * ROUNDS:
        claims[node] += [claim_ms(node) for _ in range(CLAIMS_PER_ROUND)]
    row("claim in another queue, median, ms", lambda node: statistics.median(claims[node]))
    row("claim in another queue, 99th percentile, ms", lambda node: statistics.quantiles(claims[node], n=100)[98])
    row("restart after SIGKILL, ms", lambda node: restart_ms(node, is_graceful=False))
    row("restart after SIGTERM, ms", lambda node: restart_ms(node, is_graceful=True))
    row("resident memory after the restart, MB", lambda node: node.memory_mb("VmRSS"))


def check_resumption(node: Node, uuid: str) -> None:
    assert not node.claim("agents").uuid, "a suspended task was claimed"
    node.call("SignalTask", steps_pb2.SignalTaskRequest(uuid=uuid, name=WAIT.name), steps_pb2.SignalTaskResponse)
    assert node.claim("agents").uuid == uuid, "a signal did not resume its task"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=1_000_000)
    parser.add_argument("--idle-seconds", type=float, default=60)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as home:
        nodes = [Node(Path(home) / name) for name in ("none", "suspended")]
        try:
            first = fill(nodes[1], arguments.tasks)
            wait_until_quiet(nodes[1])
            compare(nodes, arguments.idle_seconds)
            check_resumption(nodes[1], first)
        finally:
            for node in nodes:
                node.channel.close()
                node.server.stop()


if __name__ == "__main__":
    main()

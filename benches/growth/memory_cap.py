"""Runs demanding workloads on three nodes whose memory is capped, restarts all nodes, and checks the cluster.

python benches/growth/memory_cap.py BINARY [--only WORKLOAD ...] [--scale 1] [--cap-mib 2048] [--watchdog] [--kill]

The exit status is 1 if a node dies, a leader is replaced, a submit to another queue fails, or tasks are missing.
README.md in the parent directory explains the measurements. Data goes to TMPDIR.
"""

import argparse
import base64
import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from nodes import MIB, CallError, Json, Node, NodeError, batches, start_cluster
from subjects import in_own_state, keyed

PROBE_INTERVAL_S, PROBE_DEADLINE_S = 0.1, 10
# After these errors, a call may have taken effect.
UNCERTAIN_CODES = {"unavailable", "deadline_exceeded"}
MAX_UNCERTAIN_BATCHES = 20
COLUMNS = [
    "Workload",
    "Phase",
    "Peak memory, MiB",
    "Final memory, MiB",
    "Elections",
    "Longest submit, ms",
    "Failed submits",
    "Tasks",
    "Notes",
]


@dataclass
class Cluster:
    nodes: list[Node]
    scale: float
    acknowledged: int = 0
    uncertain: int = 0
    notes: list[str] = field(default_factory=list)

    def scaled(self, count: int) -> int:
        return max(1, round(count * self.scale))

    def check_alive(self) -> None:
        for node in self.nodes:
            node.check_alive()

    def term(self) -> int:
        return self.nodes[0].wait_for(raft_term, "reporting its term")

    def wait_until_writable(self) -> None:
        for node in self.nodes:
            node.wait_until_ready()
            node.wait_for(lambda node: node.connect()("SubmitTask", queue="other"), "accepting submits")

    def fill(self, count: int, task: Callable[[int], Json]) -> None:
        call, failures = self.nodes[0].connect(), 0
        for tasks in batches(self.scaled(count), task):
            try:
                call.post("SubmitTasks", {"tasks": tasks})
                self.acknowledged += len(tasks)
            except CallError as error:
                self.check_alive()
                failures += 1
                self.uncertain += len(tasks) if error.code in UNCERTAIN_CODES else 0
                if error.code not in UNCERTAIN_CODES or failures == MAX_UNCERTAIN_BATCHES:
                    self.notes.append(f"filling ended with {error}")
                    return
                time.sleep(1)

    def order_by_key(self) -> None:
        try:
            self.nodes[0].connect()("SetQueue", queue="q", orderBy=["key"])
        except CallError as error:
            self.notes.append(f"the setting failed with {error}")

    def count_tasks(self) -> list[int]:
        """The number of tasks in the workload's queue, according to each node."""
        return [node.wait_for(task_count, "counting its tasks") for node in self.nodes]


def raft_term(node: Node) -> int:
    return int(json.loads(node.connect().post("Status", {}, "corndogs.cluster.v1alpha1.ClusterService"))["term"])


def task_count(node: Node) -> int:
    return int(node.connect()("GetQueueTaskCounts").get("queueCounts", {}).get("q", 0))


def few_keys(cluster: Cluster) -> None:
    cluster.order_by_key()
    cluster.fill(1_000_000, lambda number: keyed(number % 100))


def setting_first(cluster: Cluster) -> None:
    cluster.order_by_key()
    cluster.fill(1_000_000, keyed)


def backlog_first(cluster: Cluster) -> None:
    cluster.fill(1_000_000, keyed)
    cluster.order_by_key()


def many_states(cluster: Cluster) -> None:
    cluster.fill(100_000, in_own_state)


def duplicates(cluster: Cluster) -> None:
    task = {"queue": "q", "uniqueKey": "k"}
    cluster.nodes[0].connect()("SubmitTask", **task, payload=base64.b64encode(os.urandom(MIB)).decode())
    cluster.acknowledged += 1
    outcomes = set()
    for node in cluster.nodes:
        try:
            response = node.connect().post("SubmitTasks", {"tasks": [task] * min(1000, cluster.scaled(1000))})
            outcomes.add(f"a response of {len(response) / MIB:,.1f} MiB")
        except CallError as error:
            outcomes.add(f"the request failed with {error}")
    cluster.notes += outcomes


WORKLOADS: dict[str, Callable[[Cluster], None]] = {
    "100-keys": few_keys,
    "setting-first": setting_first,
    "backlog-first": backlog_first,
    "states": many_states,
    "duplicates": duplicates,
}


@dataclass
class Submits:
    longest_s: float = 0
    failures: int = 0


@contextlib.contextmanager
def probing(cluster: Cluster) -> Iterator[Submits]:
    """Submits to another queue in the background, through each node in turn."""
    submits, ended = Submits(), threading.Event()

    def probe() -> None:
        calls = [node.connect(PROBE_DEADLINE_S) for node in cluster.nodes]
        while not ended.wait(PROBE_INTERVAL_S):
            calls.append(calls.pop(0))
            began = time.monotonic()
            try:
                calls[0]("SubmitTask", queue="other")
            except CallError:
                submits.failures += 1
            submits.longest_s = max(submits.longest_s, time.monotonic() - began)

    thread = threading.Thread(target=probe)
    thread.start()
    try:
        yield submits
    finally:
        ended.set()
        thread.join()


def observe(cluster: Cluster, work: Callable[[Cluster], None], seconds: float) -> tuple[list[str], bool]:
    """Runs the work and then watches the cluster. Returns the table's cells from the elections on, and whether all is well."""
    cluster.wait_until_writable()
    term = cluster.term()
    with probing(cluster) as submits:
        work(cluster)
        for node in cluster.nodes:
            node.wait_until_regrouped("q")
        time.sleep(seconds)
    cluster.check_alive()
    elections, counts = cluster.term() - term, cluster.count_tasks()
    has_all = all(0 <= count - cluster.acknowledged <= cluster.uncertain for count in counts)
    tasks = f"all {min(counts):,}" if has_all else f"**{counts} of {cluster.acknowledged:,}**"
    cells = [str(elections), f"{1000 * submits.longest_s:,.0f}", str(submits.failures), tasks]
    return cells, has_all and not elections and not submits.failures


def report_phase(title: list[str], cluster: Cluster, work: Callable[[Cluster], None], seconds: float) -> bool:
    try:
        cells, is_well = observe(cluster, work, seconds)
    except (CallError, NodeError) as error:
        cells, is_well = ["", "", "", ""], False
        cluster.notes.append(f"**{error}**")
    memory = [max(node.peak_memory for node in cluster.nodes), max(node.memory() for node in cluster.nodes)]
    print("|", " | ".join([*title, *(f"{size / MIB:,.0f}" for size in memory), *cells, "; ".join(cluster.notes)]), "|", flush=True)
    cluster.notes.clear()
    return is_well


def run_workload(name: str, options: argparse.Namespace) -> bool:
    cap = {"kill_at" if options.watchdog else "rlimit": options.cap_mib * MIB}
    # A server detects only a cgroup's limit, and older ones don't have this option.
    has_option = b"--max-memory" in subprocess.check_output([options.binary, "run", "--help"])
    limit: list[object] = ["--max-memory", f"{options.cap_mib}MiB"] if has_option else []
    with tempfile.TemporaryDirectory() as home, contextlib.ExitStack() as stack:
        cluster = Cluster(start_cluster(stack, options.binary, Path(home), limit, **cap), options.scale)
        is_well = report_phase([name, "load"], cluster, WORKLOADS[name], options.seconds)
        for node in cluster.nodes:
            node.stop(signal.SIGKILL if options.kill else signal.SIGTERM)
        for node in cluster.nodes:
            node.start()
        return report_phase([name, "restart"], cluster, lambda _: None, options.seconds) and is_well


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path, help="a release build of the server")
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=list(WORKLOADS), metavar="WORKLOAD", help=", ".join(WORKLOADS))
    parser.add_argument("--scale", type=float, default=1, help="factor for the number of tasks")
    parser.add_argument("--cap-mib", type=int, default=2048, help="memory cap of each node")
    parser.add_argument(
        "--watchdog", action="store_true", help="kill a node whose resident memory exceeds the cap, instead of setting RLIMIT_DATA"
    )
    parser.add_argument("--kill", action="store_true", help="restart after SIGKILL instead of SIGTERM")
    parser.add_argument("--seconds", type=float, default=35, help="duration of the observation after the load, and after the restart")
    options = parser.parse_args()
    if min(options.scale, options.cap_mib, options.seconds) <= 0:
        parser.error("--scale, --cap-mib and --seconds must be positive")
    print(f"Each node is capped at {options.cap_mib:,} MiB by {'a watchdog' if options.watchdog else 'RLIMIT_DATA'}.\n")
    print(f"| {' | '.join(COLUMNS)} |\n|---|---|{'--:|' * 6}---|")
    results = [run_workload(name, options) for name in options.only]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())

"""Accounts for the work that three nodes do for each log entry.

python benches/replication_cost.py NAME=BINARY... [--clients 1,16,64] [--mode submit] [--over unary] [--rounds 3]

One client is connected to the leader, and more are spread over all nodes. The first binary generates the load for all.
Each round starts a new cluster for each binary, and the table shows medians. A follower's row is the mean of both.
It needs Linux, and perf with permission to read tracepoints. CPU time is measured without perf, in a separate pass.
"""

import argparse
import contextlib
import json
import re
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent / "cloud"))
from servers import free_ports, node_command, running, wait_until_succeeds

EVENTS = {
    "raw_syscalls:sys_enter": "system calls",
    "syscalls:sys_enter_fdatasync": "syncs",
    "syscalls:sys_enter_writev": "socket writes",
    "syscalls:sys_enter_sendto": "socket writes",
    "syscalls:sys_enter_epoll_wait": "polls",
}
NODE_COLUMNS = ["CPU µs", "log thread µs", "wakeups", "syncs", "socket writes", "polls", "system calls"]
CLUSTER_COLUMNS = ["tasks/s", "tasks per entry", "CPU µs per task"]

Measurements = dict[str, float]


@dataclass(frozen=True)
class Node:
    pid: int
    address: str
    http_port: int

    def metric(self, name: str) -> float:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.http_port}/metrics") as response:
            found = re.search(rf"^{name} (\S+)", response.read().decode(), re.M)
        return float(found[1]) if found else 0

    def thread_counts(self) -> Counter[str]:
        counts: Counter[str] = Counter()
        for thread in Path(f"/proc/{self.pid}/task").iterdir():
            with contextlib.suppress(OSError):
                time_us = int((thread / "schedstat").read_text().split()[0]) // 1000
                switches = re.search(r"^voluntary_ctxt_switches:\s+(\d+)", (thread / "status").read_text(), re.M)
                counts["CPU µs"] += time_us
                counts["log thread µs"] += time_us if (thread / "comm").read_text() == "log\n" else 0
                counts["wakeups"] += int(switches[1]) if switches else 0
        return counts


@contextlib.contextmanager
def cluster(binary: str) -> Iterator[list[Node]]:
    """Three new nodes, the leader first."""
    ports = free_ports(9)
    members = ",".join(f"{n + 1}=127.0.0.1:{ports[6 + n]}" for n in range(3))
    with tempfile.TemporaryDirectory() as data, contextlib.ExitStack() as stack:
        nodes = []
        for n in range(3):
            command = node_command(binary, Path(data, f"node{n}"), ports[n], ports[3 + n])
            command += ["--node-id", n + 1, "--members", members, "--peer-listen", f"127.0.0.1:{ports[6 + n]}"]
            pid = stack.enter_context(running(command, Path(data, f"node{n}.log")))
            nodes.append(Node(pid, f"127.0.0.1:{ports[n]}", ports[3 + n]))
        for node in nodes:
            wait_until_succeeds(binary, "task", "submit", "-q", "ready", "-a", node.address)
        nodes.sort(key=lambda node: -node.metric("corndogs_entry_commands_count"))
        # The leader remembers for a second that a follower has had a caller, which includes these scrapes.
        time.sleep(1.1)
        yield nodes


def run_load(command: list[str], leader: Node) -> tuple[float, float, float]:
    """Returns the tasks, their rate, and the log entries."""
    before = leader.metric("corndogs_entry_commands_count")
    lines = subprocess.run(command, check=True, capture_output=True, text=True).stdout.splitlines()
    report = json.loads(next(line for line in lines if line.startswith("{")))
    return report["tasks"], report["tasks_per_second"], leader.metric("corndogs_entry_commands_count") - before


def add_means(found: Measurements, counts: list[Counter[str]], entries: float) -> None:
    leader, *followers = counts
    for name in leader:
        found[f"leader {name}"] = leader[name] / entries
        found[f"follower {name}"] = statistics.mean(follower[name] for follower in followers) / entries


def read_events(report: Path) -> Counter[str]:
    counts: Counter[str] = Counter()
    for count, event in re.findall(r"^(\d+),,([\w:]+),", report.read_text(), re.M):
        counts[EVENTS[event]] += int(count)
    return counts


def measure(binary: str, load: list[str]) -> Measurements:
    with cluster(binary) as nodes, tempfile.TemporaryDirectory() as scratch:
        load = [*load, "-a", ",".join(node.address for node in nodes)]
        before = [node.thread_counts() for node in nodes]
        tasks, rate, entries = run_load(load, nodes[0])
        counts = [node.thread_counts() - earlier for node, earlier in zip(nodes, before, strict=True)]
        found = dict(zip(CLUSTER_COLUMNS, [rate, tasks / entries, sum(count["CPU µs"] for count in counts) / tasks], strict=True))
        add_means(found, counts, entries)

        reports = [Path(scratch, str(node.pid)) for node in nodes]
        for node, report in zip(nodes, reports, strict=True):
            load = ["perf", "stat", "-x,", "-e", ",".join(EVENTS), "-p", str(node.pid), "-o", str(report), "--", *load]
        entries = run_load(load, nodes[0])[2]
        add_means(found, [read_events(report) for report in reports], entries)
    return found


def print_table(results: dict[tuple[str, str], list[Measurements]]) -> None:
    columns = [*CLUSTER_COLUMNS, *(f"{name} per entry" for name in NODE_COLUMNS)]
    print(f"| Clients | Binary | Node | {' | '.join(columns)} |\n|--:|---|---|{'--:|' * len(columns)}")
    for (clients, name), rounds in results.items():
        for role in ("leader", "follower"):
            medians = [statistics.median(found[key] for found in rounds) for key in [*CLUSTER_COLUMNS, *(f"{role} {column}" for column in NODE_COLUMNS)]]
            print(f"| {clients} | {name} | {role} | {' | '.join(f'{value:,.{1 if value < 100 else 0}f}' for value in medians)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", nargs="+", metavar="NAME=BINARY")
    parser.add_argument("--clients", default="1,16,64")
    parser.add_argument("--mode", choices=["submit", "lifecycle"], default="submit")
    parser.add_argument("--over", choices=["unary", "stream"], default="unary")
    parser.add_argument("--seconds", default="2")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    binaries = {name: str(Path(path).resolve()) for name, path in (each.split("=", 1) for each in options.binaries)}
    load = [next(iter(binaries.values())), "bench", options.mode, "--over", options.over, "--seconds", options.seconds]
    results: dict[tuple[str, str], list[Measurements]] = defaultdict(list)
    for clients in options.clients.split(","):
        for number in range(options.rounds):
            for name, binary in list(binaries.items())[:: -1 if number % 2 else 1]:
                results[clients, name].append(measure(binary, [*load, "--backlog", clients, "--workers", clients, "-o", "json"]))
    print_table(results)


if __name__ == "__main__":
    main()

"""Prints what a node's calls, periodic work, memory and restart cost at a usual size, and at ten times that size.

python benches/growth/table.py BINARY [--only SUBJECT ...] [--scale 1]

README.md in the parent directory explains the measurements. Data goes to TMPDIR.
"""

import argparse
import signal
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from nodes import MIB, PAYLOAD, CallError, Json, Node, NodeError
from subjects import SUBJECTS, Subject, submit

Measurements = dict[str, float]

ACQUISITIONS = "corndogs_state_lock_acquisitions_total"
LONGEST_HOLD = "corndogs_state_lock_longest_hold_seconds"
COMMON_READS: dict[str, Json] = {
    "GetOverview": {},
    "GetOverview, incidents": {"withIncidents": True},
    "GetPipeline": {"queue": "q"},
    "ListTasks": {"filter": {"queue": "q"}},
}
WRITES = 15
MIN_READS, MAX_READS, READ_BUDGET_MS = 3, 7, 50
PROBE_INTERVAL_S = 0.05
CONCURRENT_NODES = 10
NOTABLE_RATIO = 3


class Trial:
    """The measurements of one subject at one size."""

    def __init__(self, node: Node, subject: Subject, count: int) -> None:
        self.node, self.subject, self.count = node, subject, count
        self.found: Measurements = {}
        self.has_lock_metrics = False

    def run(self, load: threading.Semaphore, period_s: float) -> None:
        """Holds `load` except while it waits, so that the idle phases of many trials overlap."""
        with load:
            self.fill()
            self.restart()
        # Background work continues after a node is ready.
        time.sleep(period_s)
        self.found["Restart, peak memory, MiB"] = self.node.peak_memory / MIB
        with load:
            self.subject.after_restart(self.node, self.count)
        self.measure_idle(period_s)
        with load:
            self.measure_writes()
            self.measure_reads()

    def fill(self) -> None:
        self.node.wait_until_ready()
        self.has_lock_metrics = self.node.metric(ACQUISITIONS) is not None
        before = self.node.cpu_ms()
        self.subject.before_submits(self.node, self.count)
        if self.subject.has_backlog:
            submit(self.node, self.count, self.subject.task)
        self.subject.after_submits(self.node, self.count)
        self.node.wait_until_regrouped("q")
        if self.subject.has_backlog:
            self.found["Filling, µs per item"] = 1000 * (self.node.cpu_ms() - before) / self.count
        self.found["Filling, peak memory, MiB"] = self.node.peak_memory / MIB

    def restart(self) -> None:
        self.node.stop(signal.SIGTERM)
        self.node.start()
        self.node.wait_until_ready()
        self.found["Restart, ms"] = self.node.cpu_ms()

    def measure_idle(self, period_s: float) -> None:
        before, began = self.node.cpu_ms(), time.monotonic()
        time.sleep(period_s)
        self.found["Idle, ms per second"] = (self.node.cpu_ms() - before) / (time.monotonic() - began)
        self.found["Idle, memory, MiB"] = self.node.memory() / MIB
        probe = partial(self.node.connect().post, "GetQueue", {"queue": "absent"})
        pause_ms, end = 0.0, time.monotonic() + period_s
        while time.monotonic() < end:
            pause_ms = max(pause_ms, self.cpu_ms_of(probe))
            time.sleep(PROBE_INTERVAL_S)
        self.found["Idle, longest pause, ms"] = pause_ms
        self.record_longest_hold("idle")

    def measure_writes(self) -> None:
        call = self.node.connect()
        tasks = [{"payload": PAYLOAD, **self.subject.task(self.count + number)} for number in range(WRITES)]

        def claim_and_complete(task: Json) -> None:
            claimed = call("GetNextTask", queue=task["queue"], currentState=task.get("currentState", ""))["task"]
            call("CompleteTask", uuid=claimed["uuid"], attempt=claimed["attempt"])

        self.measure_calls("SubmitTask", [partial(call.post, "SubmitTask", task) for task in tasks])
        self.measure_calls("GetNextTask and CompleteTask", [partial(claim_and_complete, task) for task in tasks])
        self.record_longest_hold("with writes")

    def measure_reads(self) -> None:
        call = self.node.connect()
        reads: dict[str, Callable[[], object]] = {"/metrics": self.node.scrape}
        for label, request in (COMMON_READS | self.subject.reads).items():
            reads[label] = partial(call.post, label.split(",")[0], request)
        for label, read in reads.items():
            self.measure_calls(label, [read] * MAX_READS, READ_BUDGET_MS)
            self.record_longest_hold("with reads")

    def measure_calls(self, label: str, calls: list[Callable[[], object]], budget_ms: float = float("inf")) -> None:
        """Takes the median, which excludes the periodic work that coincides with some calls."""
        counts_lock = self.has_lock_metrics and label.startswith(("SubmitTask", "GetNextTask", "GetOverview"))
        first, before = (self.acquisitions(), self.acquisitions()) if counts_lock else (0, 0)
        costs: list[float] = []
        for call in calls:
            costs.append(self.cpu_ms_of(call))
            if len(costs) >= MIN_READS and sum(costs) > budget_ms:
                break
        self.found[f"{label}, ms"] = statistics.median(costs)
        if counts_lock:
            of_scrape = before - first
            self.found[f"{label}, lock acquisitions"] = max(0, self.acquisitions() - before - of_scrape) / len(costs)

    def cpu_ms_of(self, call: Callable[[], object]) -> float:
        before = self.node.cpu_ms()
        call()
        return self.node.cpu_ms() - before

    def acquisitions(self) -> float:
        return self.node.metric(ACQUISITIONS) or 0

    def record_longest_hold(self, phase: str) -> None:
        if self.has_lock_metrics:
            label = f"Lock, longest hold {phase}, ms"
            self.found[label] = max(self.found.pop(label, 0), 1000 * (self.node.metric(LONGEST_HOLD) or 0))


def measure(binary: Path, subject: Subject, count: int, load: threading.Semaphore, period_s: float) -> tuple[Measurements, bool]:
    """Returns the measurements, and whether they are complete."""
    with tempfile.TemporaryDirectory() as home:
        trial = Trial(Node(binary, Path(home)), subject, count)
        try:
            trial.run(load, period_s)
        except (CallError, NodeError) as error:
            print(f"{subject.title}, {count:,}: {error}", file=sys.stderr)
            return trial.found, False
        finally:
            trial.node.stop()
    return trial.found, True


def sizes(subject: Subject, scale: float) -> tuple[int, int]:
    usual = max(1, round(subject.usual * scale))
    if subject.maximum:
        usual = min(usual, subject.maximum // 10)
    return usual, 10 * usual


def cell(value: float | None) -> str:
    return "failed" if value is None else f"{value:,.{2 if value < 1 else 1 if value < 100 else 0}f}"


def print_rows(subject: Subject, counts: tuple[int, int], small: Measurements, large: Measurements) -> None:
    print(f"| **{subject.title}** | Number | {counts[0]:,} | {counts[1]:,} | |")
    for label in small | large:
        ratio = large.get(label, 0) / small[label] if small.get(label) else 0
        shown = f"**{ratio:.1f}**" if ratio >= NOTABLE_RATIO else f"{ratio:.1f}" if ratio else ""
        print(f"| | {label} | {cell(small.get(label))} | {cell(large.get(label))} | {shown} |", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", type=Path, help="a release build of the server")
    parser.add_argument("--only", nargs="+", choices=SUBJECTS, default=list(SUBJECTS), metavar="SUBJECT", help=", ".join(SUBJECTS))
    parser.add_argument("--scale", type=float, default=1, help="factor for all sizes, up to the server's limits")
    parser.add_argument(
        "--period", type=float, default=10, metavar="SECONDS", help="duration of each idle phase; default: one incident check"
    )
    parser.add_argument("--jobs", type=int, default=1, help="number of nodes that are under load concurrently")
    options = parser.parse_args()
    if min(options.scale, options.period, options.jobs) <= 0:
        parser.error("--scale, --period and --jobs must be positive")
    plan = [(SUBJECTS[name], sizes(SUBJECTS[name], options.scale)) for name in options.only]
    print("| Subject | Measurement (times are the server's CPU time) | Usual size | Ten times | Ratio |\n|---|---|--:|--:|--:|")
    is_complete = True
    load, pool = threading.Semaphore(options.jobs), ThreadPoolExecutor(CONCURRENT_NODES)
    try:
        trials = [
            [pool.submit(measure, options.binary, subject, count, load, options.period) for count in counts] for subject, counts in plan
        ]
        for (subject, counts), pair in zip(plan, trials, strict=True):
            (small, has_small), (large, has_large) = (trial.result() for trial in pair)
            print_rows(subject, counts, small, large)
            is_complete &= has_small and has_large
    finally:
        pool.shutdown(cancel_futures=True)
    return 0 if is_complete else 1


if __name__ == "__main__":
    sys.exit(main())

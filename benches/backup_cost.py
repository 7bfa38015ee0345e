"""Measures what a backup every five minutes costs a saturated node, for several numbers of waiting tasks.

CORNDOGS_BIN=target/release/corndogs python benches/backup_cost.py [TASKS ...]

Each round runs `corndogs bench lifecycle` during a backup, and then for the same time without one. The ratios compare
these two windows, and the lost time is the window's length times the missing share of its throughput. A saturated node
has no spare CPU time to count, so the CPU seconds are those of the node and the command for a backup without load.
Finished tasks are deleted after a second, so that the load doesn't enlarge the state. Data and backups go to TMPDIR.
"""

import argparse
import base64
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

# The first module puts the second on the path.
from large_queues import Caller, submit
from servers import BINARY, Server, environment

INTERVAL_S = 300
PAYLOAD_BYTES = 128
# The load generator connects and fills its queue in this time.
LEAD_S = 0.3
# The number of digits after the point.
COLUMNS = {
    "backup, MB": 0,
    "duration, s": 1,
    "CPU, s": 2,
    "lifecycles/s without": 0,
    "throughput ratio": 2,
    "submit p99 without, ms": 1,
    "submit p99 ratio": 2,
    "duration, % of 5 min": 1,
    "CPU, % of a core": 2,
    "throughput lost, % of 5 min": 2,
}


@dataclass
class Window:
    """A period under load. `work_s` is the duration of the backup or pause within it."""

    seconds: float
    work_s: float
    tasks_per_s: float
    p99_ms: float


def back_up(server: Server) -> None:
    command = [BINARY, "backup", "--out", str(server.home / "state.backup"), "-a", f"127.0.0.1:{server.port}"]
    subprocess.run(command, stdout=subprocess.DEVNULL, env=environment(), check=True)


def under_load(server: Server, work: Callable[[], None], minimum_s: float) -> Window:
    command = [BINARY, "bench", "lifecycle", "-a", f"127.0.0.1:{server.port}", "-o", "json"]
    command += ["--workers", "64", "--over", "stream", "--backlog", "100", "--seconds", "3600"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=environment()) as load:
        try:
            time.sleep(LEAD_S)
            began = time.monotonic()
            work()
            work_s = time.monotonic() - began
            time.sleep(max(0, minimum_s - work_s))
            assert load.poll() is None, load.communicate()
        finally:
            load.send_signal(signal.SIGINT)
        output, errors = load.communicate()
    assert output, errors
    phase = json.loads(output)
    return Window(phase["seconds"], work_s, phase["tasks_per_second"], phase["operations"]["submit"]["p99_us"] / 1000)


def cpu_s(server: Server) -> float:
    """The CPU time of the node, and of all commands that have exited."""
    times = os.times()
    # The node's own metric counts only whole seconds.
    user, system = Path(f"/proc/{server.process.pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK") + times.children_user + times.children_system


def idle_backup_cpu_s(server: Server) -> float:
    # The first backup also writes the load's last changes to the checkpoint, which the node would do anyway.
    back_up(server)
    # An unchanged state would need no new snapshot.
    Caller(server)("SubmitTask", queue="waiting")
    before = cpu_s(server)
    back_up(server)
    return cpu_s(server) - before


def measure_round(server: Server, minimum_s: float, backup_cpu_s: float) -> dict[str, float]:
    during = under_load(server, lambda: back_up(server), minimum_s)
    without = under_load(server, lambda: time.sleep(during.work_s), minimum_s)
    ratio = during.tasks_per_s / without.tasks_per_s
    return {
        "backup, MB": (server.home / "state.backup").stat().st_size / 1e6,
        "duration, s": during.work_s,
        "CPU, s": backup_cpu_s,
        "lifecycles/s without": without.tasks_per_s,
        "throughput ratio": ratio,
        "submit p99 without, ms": without.p99_ms,
        "submit p99 ratio": during.p99_ms / without.p99_ms,
        "duration, % of 5 min": 100 * during.work_s / INTERVAL_S,
        "CPU, % of a core": 100 * backup_cpu_s / INTERVAL_S,
        "throughput lost, % of 5 min": 100 * (1 - ratio) * during.seconds / INTERVAL_S,
    }


def spread(values: list[float], digits: int) -> str:
    median, least, most = (f"{value:.{digits}f}" for value in (statistics.median(values), min(values), max(values)))
    return median if least == most else f"{median} ({least} to {most})"


def waiting_task(_: int) -> dict[str, str]:
    return {"queue": "waiting", "payload": base64.b64encode(os.urandom(PAYLOAD_BYTES)).decode()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tasks", type=int, nargs="*", default=[10_000, 100_000, 500_000])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3, help="the minimum length of a window")
    options = parser.parse_args()
    print(f"| waiting tasks | {' | '.join(COLUMNS)} |\n|{'--:|' * (len(COLUMNS) + 1)}", flush=True)
    with tempfile.TemporaryDirectory() as home:
        server = Server(Path(home), "--archive-retention", "1s")
        try:
            stored = 0
            for tasks in sorted(options.tasks):
                submit(Caller(server), tasks - stored, waiting_task)
                stored = tasks
                backup_cpu_s = idle_backup_cpu_s(server)
                rounds = []
                for number in range(options.rounds):
                    rounds.append(measure_round(server, options.seconds, backup_cpu_s))
                    print(f"{tasks} tasks, round {number + 1}: {rounds[-1]}", file=sys.stderr)
                cells = [spread([result[column] for result in rounds], digits) for column, digits in COLUMNS.items()]
                print(f"| {tasks:,} | {' | '.join(cells)} |", flush=True)
        finally:
            server.stop()


if __name__ == "__main__":
    main()

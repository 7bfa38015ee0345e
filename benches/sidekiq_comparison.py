"""Compares Sidekiq on Corndogs and on Redis: its throughput, or the jobs that it loses while processes are killed.

    clients/ruby/install.sh
    CORNDOGS_BIN=target/release/corndogs python benches/sidekiq_comparison.py speed
    CORNDOGS_BIN=target/release/corndogs python benches/sidekiq_comparison.py crashes

It also needs `redis-server`. Workers have ten threads. Redis is never killed.
"""

import argparse
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "tests/python/support"))

from servers import Cluster, Server, environment, free_ports  # noqa: E402
from sidekiq import ruby  # noqa: E402

JOBS = HERE / "clients" / "sidekiq_jobs.rb"
LINE_BYTES = 32
IDLE_S = 25
REDIS_OPTIONS = {
    "corndogs": [],
    "corndogs prefetch": [],
    "redis always": ["--appendonly", "yes", "--appendfsync", "always"],
    "redis defaults": [],
}
# The number of jobs, their duration, and the number of queues. All jobs are in the last queue.
WORKLOADS = {"empty": (8000, 0, 1), "50ms": (600, 0.05, 1), "strict": (8000, 0, 16)}


class Setup(ExitStack):
    def __init__(self, storage: str, is_cluster: bool = False) -> None:
        super().__init__()
        self.home = Path(self.enter_context(tempfile.TemporaryDirectory()))
        port = free_ports(1)[0]
        self.variables, self.server = {"REDIS_URL": f"redis://127.0.0.1:{port}"}, None
        self.start("redis-server", "--bind", "127.0.0.1", "--port", str(port), *REDIS_OPTIONS[storage])
        if storage == "corndogs prefetch":
            self.variables["PREFETCH"] = "1"
        if storage.startswith("corndogs"):
            self.server = (Cluster if is_cluster else Server)(self.home)
            self.callback(self.server.stop)
            addresses = self.server.addresses if is_cluster else [f"127.0.0.1:{self.server.port}"]
            self.variables["CORNDOGS_ADDRESS"] = ",".join(addresses)

    def start(self, *command: str | Path) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(command, cwd=self.home, env=environment(**self.variables), stdout=subprocess.DEVNULL)
        self.callback(self.enter_context(process).kill)
        return process

    def enqueue(self, jobs: int, seconds: float, queues: int) -> None:
        code = f"Numbered.set(queue: 'q{queues - 1}').perform_bulk(Array.new({jobs}) {{ [_1, {seconds}] }})"
        assert self.start(ruby(), "-r", JOBS, "-e", code).wait() == 0

    def worker(self, queues: int = 1) -> subprocess.Popen[bytes]:
        return self.start(ruby(), "-S", "sidekiq", "-r", JOBS, "-c10", *(f"-qq{number}" for number in range(queues)))

    def runs(self, count: int) -> list[list[str]]:
        """Waits for this many runs, or until the workers are idle."""
        ledger = self.home / "ledger"
        while ledger.stat().st_size < count * LINE_BYTES and time.time() - ledger.stat().st_mtime < IDLE_S:
            time.sleep(0.05)
        return [line.split() for line in ledger.read_text().splitlines()]


def throughput(storage: str, jobs: int, seconds: float, queues: int) -> float:
    with Setup(storage) as setup:
        setup.enqueue(jobs, seconds, queues)
        setup.worker(queues)
        times = sorted(float(at) for _, at in setup.runs(jobs))
    warmup = jobs // 10
    return (jobs - warmup) / (times[jobs - 1] - times[warmup - 1])


def speed(workloads: list[str], rounds: int) -> None:
    for name in workloads:
        results = [{storage: throughput(storage, *WORKLOADS[name]) for storage in REDIS_OPTIONS} for _ in range(rounds)]
        for storage in REDIS_OPTIONS:
            ratio = statistics.median(each["corndogs"] / each[storage] for each in results)
            print(f"{name}, {storage}: {[round(each[storage]) for each in results]} jobs/s, median ratio {ratio:.2f}", flush=True)


def crashes(storage: str, jobs: int = 20_000, kills: int = 12) -> None:
    with Setup(storage, is_cluster=True) as setup:
        setup.enqueue(jobs, 0.01, 1)
        workers, leaders = [setup.worker(), setup.worker()], 0
        for kill in range(kills):
            setup.runs(jobs * (kill + 1) // (kills + 1))
            workers.pop(0).kill()
            workers.append(setup.worker())
            if setup.server and kill % 3 == 1:
                setup.server.kill(leader := setup.server.leader())
                setup.server.start(leader)
                leaders += 1
        numbers = [number for number, _ in setup.runs(2 * jobs)]
    lost, repeated = jobs - len(set(numbers)), len(numbers) - len(set(numbers))
    print(f"{storage}: {jobs} jobs, {kills} workers and {leaders} leaders killed: {lost} lost, {repeated} repeated", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("measurement", choices=["speed", "crashes"])
    parser.add_argument("--workloads", nargs="+", choices=list(WORKLOADS), default=list(WORKLOADS))
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if options.measurement == "speed":
        speed(options.workloads, options.rounds)
    else:
        crashes("corndogs")
        crashes("redis always")


if __name__ == "__main__":
    main()

"""The servers and the two workers of a setup, their ledger, and the faults."""

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, NamedTuple

import redis
from canvas_generator import LONGEST_ETA_S
from harness import until
from proxy import Proxy
from scenario import LONG_FAULT_S
from servers import PATIENCE, Cluster, environment, free_ports
from workers import process_tree

LEASE_S = 3
FAULTS = ["kill-worker", "kill-process", "freeze", "disconnect", "deploy", "failover", "outage"]
DOWNTIME_S = {"failover": 2, "outage": 1, "long-outage": 14}
# The timeout must exceed every ETA. By default, kombu looks for expired messages only every 100 seconds.
REDIS_REDELIVERY = {
    "visibility_timeout": LONGEST_ETA_S + 2,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
    "unacked_mutex_expire": 5,
}


class Run(NamedTuple):
    """One call of a handler."""

    step: str
    retries: int
    inputs: str
    task: str
    """The broker's id of the task; empty for an inline error callback."""
    pid: int
    at: float
    is_held: bool


class Redis:
    def __init__(self, home: Path, is_durable: bool) -> None:
        [self.port] = free_ports(1)
        self.command = ["redis-server", "--bind", "127.0.0.1", "--port", str(self.port), "--dir", str(home)]
        self.command += ["--logfile", "redis.log", "--appendfsync", "always"]
        self.command += ["--appendonly", "yes" if is_durable else "no"]
        self.client = redis.Redis("127.0.0.1", self.port)

    def start(self) -> None:
        self.process = subprocess.Popen(self.command)
        until(self.is_ready, "Redis", PATIENCE)

    def is_ready(self) -> bool:
        with suppress(redis.ConnectionError):
            return bool(self.client.ping())
        return False

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


def signal_tree(worker: subprocess.Popen[bytes], number: int) -> None:
    """Signals the worker's process group, which includes its pool."""
    with suppress(ProcessLookupError):
        if worker.returncode is None:
            os.killpg(worker.pid, number)


class Deployment(ExitStack):
    def __init__(self, setup: str, home: Path, clients: list[Path]) -> None:
        super().__init__()
        self.setup, self.home, self.clients = setup, home, clients
        self.on_corndogs = setup in ("corndogs", "redis-backend")
        self.runs: list[Run] = []

    def start(self) -> None:
        self.home.mkdir(parents=True)
        self.ledger = self.enter_context((self.home / "ledger").open("a+b"))
        if self.setup != "corndogs":
            self.redis = Redis(self.home, is_durable=self.setup == "redis")
            self.callback(self.redis.kill)
            self.redis.start()
        if self.on_corndogs:
            self.cluster = Cluster(self.home)
            self.callback(self.cluster.stop)
        ports = self.cluster.ports if self.on_corndogs else [self.redis.port]
        self.addresses = [f"127.0.0.1:{port}" for port in ports]
        self.proxies = [[self.enter_context(Proxy(port)) for port in ports] for _ in self.clients]
        self.workers = [self.start_worker(slot) for slot in range(2)]

    def settings(self, addresses: list[str]) -> dict[str, Any]:
        url = ";".join(f"{'corndogs' if self.on_corndogs else 'redis'}://{address}" for address in addresses)
        settings = {"broker_url": url, "result_backend": url, "ledger": self.ledger.name, "worker_lost_wait": 2}
        if self.setup == "oracle":
            # Redis then holds every unfinished task, which shows when the programs have ended.
            return {**settings, "task_acks_late": True}
        if self.setup == "redis-backend":
            settings["result_backend"] = f"redis://127.0.0.1:{self.redis.port}"
        return {**settings, "broker_transport_options": {"lease": LEASE_S} if self.on_corndogs else REDIS_REDELIVERY}

    def start_worker(self, slot: int) -> subprocess.Popen[bytes]:
        addresses = self.addresses if self.setup == "oracle" else [proxy.address for proxy in self.proxies[slot]]
        command = [sys.executable, "-Bm", "canvas_tasks", json.dumps(self.settings(addresses))]
        variables = environment(WORKER_SLOT=str(slot), PYTHONPATH=f"{self.clients[slot]}:{Path(__file__).parent}")
        with open(self.home / f"worker{slot}.log", "ab") as log:
            worker = subprocess.Popen(
                command, cwd=self.home, env=variables, stdout=log, stderr=log, start_new_session=True
            )
        self.callback(worker.wait)
        self.callback(signal_tree, worker, signal.SIGKILL)
        return worker

    def supervise(self) -> bool:
        """Restarts the workers that have exited, and returns whether both have a pool."""
        for slot, worker in enumerate(self.workers):
            if worker.poll() is not None:
                print(f"{self.setup}: worker {slot} exited unexpectedly with {worker.returncode}", flush=True)
                self.workers[slot] = self.start_worker(slot)
        return all(len(process_tree(worker.pid)) > 1 for worker in self.workers)

    def read_ledger(self) -> list[Run]:
        """Returns the new runs."""
        *lines, incomplete = self.ledger.read().split(b"\n")
        self.ledger.seek(-len(incomplete), os.SEEK_CUR)
        # A kill can truncate a write at a page boundary; the next run then continues that line.
        new = [Run(*json.loads(line[line.rindex(b'["') :])) for line in lines]
        self.runs += new
        return new

    def runs_since(self, slot: int, since: float) -> list[Run]:
        self.read_ledger()
        pool = process_tree(self.workers[slot].pid)
        return [run for run in self.runs if run.at > since and run.pid in pool]

    def inject(self, fault: str, slot: int, pid: int = 0, leader: int = 0) -> None:
        """Returns when the fault has ended."""
        worker = self.workers[slot]
        if fault == "kill-process":
            assert pid > 0
            os.kill(pid, signal.SIGKILL)
        elif fault == "kill-worker":
            signal_tree(worker, signal.SIGKILL)
            self.workers[slot] = self.start_worker(slot)
        elif fault == "deploy":
            worker.terminate()
            self.workers[slot] = self.start_worker(slot)
        elif fault == "freeze":
            signal_tree(worker, signal.SIGSTOP)
            time.sleep(LONG_FAULT_S)
            signal_tree(worker, signal.SIGCONT)
        elif fault == "disconnect":
            for proxy in self.proxies[slot]:
                proxy.close()
            time.sleep(LONG_FAULT_S)
            for proxy in self.proxies[slot]:
                proxy.reopen()
        elif self.on_corndogs:
            nodes = [leader] if fault == "failover" else [0, 1, 2]
            for node in nodes:
                self.cluster.kill(node)
            time.sleep(DOWNTIME_S[fault])
            for node in nodes:
                self.cluster.start(node)
            assert self.cluster.wait_ready(*nodes), "a node did not restart"
        else:
            # An immediate restart stands for a failover that loses no writes.
            self.redis.kill()
            time.sleep(0 if fault == "failover" else DOWNTIME_S[fault])
            self.redis.start()

"""Worker processes behind their own proxies, and the ledger that their handlers write."""

import itertools
import math
import os
import signal
import sys
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from gate import Gate
from harness import BY_CONNECT, HERE, WORKERS, Adapter, until
from ledger import Process, Run
from plan import Plan
from proxy import Proxy

FRAMEWORKS = {name: [sys.executable, str(HERE / "adapters" / "frameworks.py"), name] for name in ("celery", "django")}


def process_tree(pid: int) -> list[int]:
    children = []
    with suppress(OSError):
        for path in Path(f"/proc/{pid}/task").glob("*/children"):
            with suppress(OSError):
                children += map(int, path.read_text().split())
    return [pid, *(each for child in children for each in process_tree(child))]


def is_stopped(thread: Path) -> bool:
    with suppress(OSError):
        return (thread / "stat").read_text().rpartition(") ")[2][:1] in "TZ"
    return True


class Balancer(Proxy):
    """One address for all nodes, as `corndogs work` needs it."""

    def __init__(self, ports: list[int]) -> None:
        self._ports = itertools.cycle(ports)
        super().__init__(ports[0])

    def next_port(self) -> int:
        return next(self._ports)


class Worker(Process, ExitStack):
    def __init__(self, plan: Plan, queue: str, ports: list[int], log: Path) -> None:
        Process.__init__(self, log.stem)
        ExitStack.__init__(self)
        self.listed_as = ""
        self.is_victim = False
        if "polling" in plan.features:
            gates = [self.enter_context(Gate(port, plan.runtime in BY_CONNECT)) for port in ports]
            for gate in gates:
                gate.reject_streams()
            ports = [gate.port for gate in gates]
        ports = plan.chance.sample(ports, len(ports))
        proxies = [Balancer(ports)] if plan.runtime == "cli" else map(Proxy, ports)
        self.proxies = list(map(self.enter_context, proxies))
        addresses = ",".join(proxy.address for proxy in self.proxies)
        self.adapter = Adapter((WORKERS | FRAMEWORKS)[plan.runtime], addresses, log, {})
        self.callback(self.signal, signal.SIGKILL)
        threading.Thread(target=self._await_exit, daemon=True).start()
        self.adapter.do("work", queue=queue, **plan.worker_options())

    def _await_exit(self) -> None:
        self.adapter.process.wait()
        self.exited_at = time.time()

    def signal(self, number: int) -> None:
        """Signals the worker and its task processes, as a fault of their machine would."""
        for pid in process_tree(self.adapter.process.pid) if self.exited_at == math.inf else ():
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def terminate(self) -> None:
        self.stopped_at = time.time()
        self.adapter.process.terminate()

    def kill(self) -> None:
        self.stopped_at, self.is_killed = min(self.stopped_at, time.time()), True
        self.signal(signal.SIGKILL)
        until(lambda: self.exited_at < math.inf, "a killed worker's exit")

    def freeze(self) -> None:
        """SIGSTOP takes effect only once one of the threads handles it. Until then, the others can still start a task."""
        self.signal(signal.SIGSTOP)
        until(lambda: all(map(is_stopped, Path(f"/proc/{self.adapter.process.pid}/task").glob("*"))), "a frozen worker")

    def runs(self) -> list[Run]:
        runs, running = [], {}
        for event in list(self.adapter.events):
            key = event.get("task"), event.get("attempt")
            if event["event"] == "start":
                runs.append(Run(*key, self, event["at"], self.exited_at))
                running.setdefault(key, []).append(runs[-1])
            elif event["event"] == "stop":
                run = running[key].pop(0)
                run.stop, run.finished = event["at"], event["finished"]
        return runs

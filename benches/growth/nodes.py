"""Server processes on loopback, with their CPU time and memory, and JSON calls to them. Linux only."""

import base64
import contextlib
import http.client
import json
import re
import resource
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "benches"), str(ROOT / "tests" / "python" / "support")]

from cloud.servers import node_command
from servers import environment, free_ports

Json = dict[str, Any]
T = TypeVar("T")

BATCH = 1000
MIB = 1 << 20
PATIENCE_S = 900
PAYLOAD = base64.b64encode(b"x" * 128).decode()
TASK_SERVICE = "corndogs.v1alpha1.CorndogsService"


class CallError(Exception):
    """A call that was rejected, or that got no response (`unavailable`). A lack of disk space or memory has the code `disk_full`."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code


class NodeError(Exception):
    """A node that has exited, or has not reached an expected state."""


class Connection:
    """One HTTP connection, which is opened again after a failure."""

    def __init__(self, port: int, timeout_s: float = PATIENCE_S) -> None:
        self._link = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout_s)

    def __call__(self, method: str, /, **request: Any) -> Json:
        return dict(json.loads(self.post(method, request)))

    def post(self, method: str, request: Json, service: str = TASK_SERVICE) -> bytes:
        return self.fetch(f"/{service}/{method}", json.dumps(request).encode())

    def fetch(self, path: str, body: bytes | None = None) -> bytes:
        try:
            self._link.request("POST" if body else "GET", path, body, {"content-type": "application/json"})
            response = self._link.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            self._link.close()
            raise CallError("unavailable", f"{path}: {error!r}") from error
        if response.status != 200:
            body_of_error = json.loads(content) if content.startswith(b"{") else {}
            code = "disk_full" if body_of_error.get("reason") == "disk_full" else body_of_error.get("code", str(response.status))
            raise CallError(code, f"{path}: {body_of_error.get('message', content[:200])}")
        return content


class Node:
    """A server that keeps its data directory and ports across restarts."""

    def __init__(self, binary: Path, home: Path, *options: object, rlimit: int | None = None, kill_at: int | None = None) -> None:
        """`rlimit` is the process's RLIMIT_DATA, and `kill_at` the anonymous memory at which it is killed, in bytes."""
        home.mkdir(parents=True, exist_ok=True)
        self.port, self.http_port = free_ports(2)
        self.peak_memory = 0
        self._command = [str(part) for part in [*node_command(str(binary), home / "data", self.port, self.http_port), *options]]
        self._log = home / "log"
        self._rlimit, self._kill_at = rlimit, kill_at
        self.start()

    def start(self) -> None:
        with self._log.open("a") as log:
            self.process = subprocess.Popen(self._command, stdout=log, stderr=log, env=environment())
        if self._rlimit:
            resource.prlimit(self.process.pid, resource.RLIMIT_DATA, (self._rlimit, self._rlimit))
        self.peak_memory = 0
        threading.Thread(target=self._watch_memory, args=[self.process], daemon=True).start()

    def stop(self, signal_number: int = signal.SIGKILL) -> None:
        self.process.send_signal(signal_number)
        self.process.wait(PATIENCE_S)

    def connect(self, timeout_s: float = PATIENCE_S) -> Connection:
        return Connection(self.port, timeout_s)

    def check_alive(self) -> None:
        if (status := self.process.poll()) is not None:
            last_line = "".join(self._log.read_text(errors="replace").splitlines()[-1:])
            raise NodeError(f"a node exited with status {status} at {self.peak_memory / MIB:,.0f} MiB: {last_line[:200]}")

    def wait_for(self, attempt: Callable[["Node"], T | None], description: str, interval_s: float = 0.05) -> T:
        """Repeats the attempt until it neither fails nor returns None."""
        deadline = time.monotonic() + PATIENCE_S
        while time.monotonic() < deadline:
            self.check_alive()
            with contextlib.suppress(CallError):
                if (result := attempt(self)) is not None:
                    return result
            time.sleep(interval_s)
        raise NodeError(f"after {PATIENCE_S} s, a node is not {description}")

    def wait_until_ready(self) -> None:
        self.wait_for(lambda node: Connection(node.http_port).fetch("/readyz"), "ready")
        self.peak_memory = max(self.peak_memory, self.memory())

    def wait_until_regrouped(self, queue: str) -> None:
        def regrouped(node: Node) -> Json | None:
            figures: Json = node.connect()("GetQueue", queue=queue).get("figures", {})
            return None if figures.get("regrouping") else figures

        self.wait_for(regrouped, "regrouped", 0.5)

    def cpu_ms(self) -> float:
        # The id that clock_getcpuclockid(3) returns. Unlike /proc, this clock counts nanoseconds and includes ended threads.
        return 1000 * time.clock_gettime(~self.process.pid << 3 | 2)

    def memory(self) -> int:
        """Anonymous resident memory in bytes, which the kernel cannot reclaim; 0 after an exit."""
        with contextlib.suppress(OSError):
            if found := re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{self.process.pid}/status").read_text()):
                return 1024 * int(found[1])
        return 0

    def scrape(self) -> str:
        return Connection(self.http_port).fetch("/metrics").decode()

    def metric(self, name: str) -> float | None:
        found = re.search(rf"^{name} (\S+)", self.scrape(), re.M)
        return float(found[1]) if found else None

    def _watch_memory(self, process: subprocess.Popen[bytes]) -> None:
        # The kernel's own peak, VmHWM, includes mapped files.
        while process.poll() is None:
            self.peak_memory = max(self.peak_memory, self.memory())
            if self._kill_at and self.peak_memory > self._kill_at:
                process.kill()
            time.sleep(0.02 if self._kill_at else 0.1)


def start_cluster(stack: contextlib.ExitStack, binary: Path, home: Path, options: list[object], **cap: int) -> list[Node]:
    """Starts three nodes, which the stack stops."""
    peers = {number: f"127.0.0.1:{port}" for number, port in enumerate(free_ports(3), 1)}
    members = ",".join(f"{number}={peer}" for number, peer in peers.items())
    nodes = []
    for number, peer in peers.items():
        nodes.append(Node(binary, home / str(number), "--node-id", number, "--members", members, "--peer-listen", peer, *options, **cap))
        stack.callback(nodes[-1].stop)
    return nodes


def batches(count: int, task: Callable[[int], Json]) -> Iterator[list[Json]]:
    for first in range(0, count, BATCH):
        yield [{"payload": PAYLOAD, **task(number)} for number in range(first, min(first + BATCH, count))]

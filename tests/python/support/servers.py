"""Real servers for tests. CORNDOGS_BIN names the program; the default is this tree's release build."""

import contextlib
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.request
import zlib
from pathlib import Path

import pytest
from polling import PATIENCE

ROOT = Path(__file__).resolve().parents[3]
BINARY = os.environ.get("CORNDOGS_BIN", str(ROOT / "target" / "release" / "corndogs"))
PORT_TRIES = 10

# A shell's background jobs ignore SIGINT, and what they start inherits that: then no Ctrl-C would reach a script.
signal.signal(signal.SIGINT, signal.default_int_handler)


def reserved_ports():
    """Ports below those of outgoing connections, from blocks that no concurrent test process uses.

    A process reserves a block by holding its first port for UDP.
    """
    while True:
        first = random.SystemRandom().randrange(10_000, 31_760, 64)
        with socket.socket(type=socket.SOCK_DGRAM) as reservation:
            try:
                reservation.bind(("127.0.0.1", first))
            except OSError:
                continue
            reservation.detach()
        yield from range(first, first + 64)


PORTS, PORTS_LOCK = reserved_ports(), threading.Lock()


def free_ports(count):
    """Different ports that stay free while their servers are down."""
    ports = []
    while len(ports) < count:
        with PORTS_LOCK, socket.socket() as tried, contextlib.suppress(OSError):
            tried.bind(("127.0.0.1", next(PORTS)))
            ports.append(tried.getsockname()[1])
    return ports


def environment(**variables):
    """This process's environment, without variables that would configure the program."""
    ours = ("CORNDOGS_", "DEFAULT_QUEUE", "DEFAULT_STARTING_STATE", "DEFAULT_TIMEOUT", "LOGLEVEL")
    kept = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    return {**kept, **variables}


def io_threads(node=None):
    """The variable that selects a server's threading mode, by the rules of tests/common/io_threads.rs."""
    count = os.environ.get("CORNDOGS_TEST_IO_THREADS")
    if not count and node is not None:
        test = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")[0]
        count = str((zlib.crc32(test.encode()) + int(os.environ.get("CORNDOGS_SEED") or 1) + node) % 2 * 2)
    return {"CORNDOGS_IO_THREADS": count} if count else {}


def is_ready(process, http_port):
    """Waits until a server is ready; False if it ends or takes too long."""
    patience = time.monotonic() + PATIENCE
    while time.monotonic() < patience and process.poll() is None:
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{http_port}/readyz", timeout=5):
                return True
        except (urllib.error.URLError, OSError):
            time.sleep(0.01)
    return False


def metric(http_port, name):
    """A metric without labels; not a number if the node doesn't have it."""
    with urllib.request.urlopen(f"http://127.0.0.1:{http_port}/metrics", timeout=PATIENCE) as answer:
        lines = answer.read().decode().splitlines()
    return float(next((line.split()[1] for line in lines if line.startswith(f"{name} ")), "nan"))


class ServerClock:
    """The clock of the servers that are started with it, which a test advances instead of waiting. Release builds ignore it."""

    def __init__(self, home):
        self._file = home / "clock"
        self._file.write_bytes(bytes(8))
        self._offset_ms = 0
        self.variables = {"CORNDOGS_TEST_CLOCK_FILE": str(self._file)}

    def now(self):
        """The servers' equivalent of `time.time()`."""
        return time.time() + self._offset_ms / 1000

    def start_minute(self):
        """Statistics are kept by the minute, so a test's result can depend on where a minute ends."""
        self.advance(60.1 - self.now() % 60)

    def advance(self, seconds):
        """Leases that end within this time expire."""
        offset_ms = self._offset_ms + round(seconds * 1000)
        # In place: the servers keep the file open, and would read a truncated one as no offset.
        with open(self._file, "r+b") as file:
            file.write(offset_ms.to_bytes(8, "little"))
        self._offset_ms = offset_ms


class Server:
    """A server process with its data directory."""

    def __init__(self, home, *options, clock=None):
        self.home = home
        self.variables = clock.variables if clock else {}
        self.options = options
        for _ in range(PORT_TRIES):
            self.port, self.http_port = free_ports(2)
            self.process = self._spawn(options)
            if is_ready(self.process, self.http_port):
                return
            if "cannot listen" not in self.stderr():
                break
        raise RuntimeError(f"the server did not start:\n{self.stderr()}")

    def _spawn(self, options):
        command = [BINARY, "run", "--data-dir", str(self.home / "data")]
        command += ["--listen", f"127.0.0.1:{self.port}", "--http-listen", f"127.0.0.1:{self.http_port}"]
        with open(self.home / "stderr", "w", encoding="utf-8") as stderr:
            return subprocess.Popen([*command, *options], stderr=stderr, env=environment(**io_threads() | self.variables))

    def stderr(self):
        return (self.home / "stderr").read_text(encoding="utf-8")

    def start_again(self):
        """Starts it at the same ports, once it has ended."""
        self.process = self._spawn(self.options)
        assert is_ready(self.process, self.http_port), self.stderr()

    def syncs(self):
        """How often the log was synced."""
        return metric(self.http_port, "corndogs_log_fsync_seconds_count")

    def stop(self):
        self.process.terminate()
        return self.process.wait(PATIENCE)


class Cluster:
    """Three nodes, which can be killed and started again."""

    def __init__(self, home, *options, clock=None):
        self.home = home
        self.variables = clock.variables if clock else {}
        self.options = options
        self.processes = {}
        for _ in range(PORT_TRIES):
            ports = free_ports(9)
            self.ports, self.peer_ports, self.http_ports = ports[:3], ports[3:6], ports[6:]
            for node in range(3):
                self.start(node)
            if self.wait_ready(*range(3)):
                return
            self.stop()
            if not any("cannot listen" in self.stderr(node) for node in range(3)):
                break
        raise RuntimeError("\n".join(["the cluster did not start:", *map(self.stderr, range(3))]))

    @property
    def addresses(self):
        return [f"127.0.0.1:{port}" for port in self.ports]

    def command(self, node):
        """The command that starts a node with its existing data."""
        members = ",".join(f"{peer + 1}=127.0.0.1:{port}" for peer, port in enumerate(self.peer_ports))
        command = [BINARY, "run", "--node-id", str(node + 1), "--members", members]
        command += ["--data-dir", str(self.home / f"node{node}"), "--listen", self.addresses[node]]
        command += ["--peer-listen", f"127.0.0.1:{self.peer_ports[node]}"]
        return [*command, "--http-listen", f"127.0.0.1:{self.http_ports[node]}", *self.options]

    def start(self, node):
        """Starts a node."""
        variables = environment(**io_threads(node) | self.variables)
        with open(self.home / f"stderr{node}", "a", encoding="utf-8") as stderr:
            self.processes[node] = subprocess.Popen(self.command(node), stderr=stderr, env=variables)

    def kill(self, node):
        """kill -9."""
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def leader(self):
        """Waits for a leader, and returns its id."""
        patience = time.monotonic() + PATIENCE
        while time.monotonic() < patience:
            for node in self.processes:
                command = [BINARY, "cluster", "status", "-a", self.addresses[node], "--format", "json"]
                ran = subprocess.run(command, capture_output=True, env=environment(), check=False, timeout=PATIENCE)
                leader = json.loads(ran.stdout)["leader"] if ran.returncode == 0 else None
                if leader is not None and leader - 1 in self.processes:
                    return leader - 1
            time.sleep(0.05)
        raise RuntimeError(f"no leader in {PATIENCE} s")

    def metric(self, name):
        """A metric without labels, whose value is the same on all nodes; not a number while the node can't know it."""
        node = next(iter(self.processes))
        return metric(self.http_ports[node], name)

    def stderr(self, node):
        return (self.home / f"stderr{node}").read_text(encoding="utf-8")

    def stop(self):
        """Stops all running nodes; returns their exit codes."""
        for process in self.processes.values():
            process.terminate()
        codes = [process.wait(PATIENCE) for process in self.processes.values()]
        self.processes = {}
        return codes

    def wait_ready(self, *nodes):
        """Waits until these nodes are ready; False if one isn't."""
        return all([is_ready(self.processes[node], self.http_ports[node]) for node in nodes])


def delete_data(directories):
    """Each node preallocates its log, so the data of all tests would take about 20 GB. The nodes' stderr is kept."""
    for directory in directories:
        shutil.rmtree(directory, ignore_errors=True)


@pytest.fixture
def start(tmp_path_factory):
    """Starts servers. They are stopped after the test, and must exit with code 0."""
    servers, own_homes = [], []

    def start_server(*options, home=None, clock=None):
        if home is None:
            home = tmp_path_factory.mktemp("server")
            own_homes.append(home)
        server = Server(home, *options, clock=clock)
        servers.append(server)
        return server

    yield start_server
    codes = [server.stop() for server in servers]
    assert codes == [0] * len(servers)
    delete_data(home / "data" for home in own_homes)


@pytest.fixture
def clock(tmp_path_factory):
    """A clock to pass to `start`."""
    return ServerClock(tmp_path_factory.mktemp("clock"))


@pytest.fixture
def server(start):
    """A server with default options."""
    return start()


@pytest.fixture
def cluster(tmp_path_factory):
    """Three nodes with default options, which must exit with code 0 after the test."""
    nodes = Cluster(tmp_path_factory.mktemp("cluster"))
    yield nodes
    running = len(nodes.processes)
    assert nodes.stop() == [0] * running
    delete_data(nodes.home.glob("node?"))

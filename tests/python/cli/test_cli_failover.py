"""Commands with several addresses move to another node, and apply each change once."""

import contextlib
import select
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

from servers import BINARY, PATIENCE, Cluster, Server, environment, free_ports
from test_cli import FAILED
from test_guesses import Shell, running

MARKER = "lose-this-response"


def shell(*ports: int) -> Shell:
    sh = Shell(ports[0])
    sh.address = ["--address", ",".join(f"127.0.0.1:{port}" for port in ports)]
    return sh


@contextlib.contextmanager
def failing_node(server: Server, instead: Callable[[], object] | None = None) -> Iterator[Shell]:
    """Two addresses of a proxy. It disconnects at the first request with the marker: after the server has responded,
    or after running `instead`."""
    has_failed = threading.Event()

    def forward(client: socket.socket) -> None:
        with client, socket.create_connection(("127.0.0.1", server.port)) as node, contextlib.suppress(OSError):
            while data := (source := select.select([client, node], [], [])[0][0]).recv(1 << 16):
                if source is client and MARKER.encode() in data and not has_failed.is_set():
                    has_failed.set()
                    if instead:
                        instead()
                    else:
                        await_response(client, node, data)
                    return
                (node if source is client else client).sendall(data)

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=forward, args=[listener.accept()[0]], daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        yield shell(*[listener.getsockname()[1]] * 2)
        listener.shutdown(socket.SHUT_RDWR)
    assert has_failed.is_set()


def await_response(client: socket.socket, node: socket.socket, request: bytes) -> None:
    """Forwards a request, and discards the server's HTTP/2 frames up to its HEADERS frame."""
    node.sendall(request)
    while True:
        if client in select.select([client, node], [], [])[0]:
            node.sendall(client.recv(1 << 16))
        elif (header := node.recv(9, socket.MSG_WAITALL))[3] == 1:
            return
        else:
            node.recv(int.from_bytes(header[:3], "big"), socket.MSG_WAITALL)


def test_dead_and_hung_nodes_are_skipped_and_named(server: Server) -> None:
    [dead] = free_ports(1)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        hung = listener.getsockname()[1]
        shell(dead, hung, server.port).submit()
        error = shell(dead, hung).text("task submit --deadline 300ms", code=FAILED)
    assert f":{dead}: " in error and f":{hung}: no response" in error
    assert "corndogs run" not in error and "may have been applied" not in error


def test_change_with_a_lost_response_is_applied_once(server: Server) -> None:
    direct = Shell(server.port)
    with failing_node(server) as sh:
        uuid = sh.submit(f"--payload {MARKER}")
    assert direct.listed("") == [uuid]
    for unrepeatable in [
        f"stats annotate {MARKER}",
        f"task update-many -q mail --everything --max-tasks 5 --new-state {MARKER}",
        f"task cancel-many -q mail --everything --idempotency-key {MARKER}",
        f"task sweep-timeouts -q {MARKER} --at 2100-01-01T00:00:00Z",
    ]:
        with failing_node(server) as sh:
            assert "may have been applied" in sh.text(unrepeatable, code=FAILED)


def test_interrupted_requeue_skips_tasks_that_are_dead_again(server: Server) -> None:
    direct = Shell(server.port)
    first, second = direct.failed(MARKER, -1), direct.failed(MARKER, -1)

    def first_step() -> None:
        direct(f"task requeue {first}")
        direct("task claim -q mail")
        direct(f"task fail {first} --message {MARKER} --retry-after -1")

    with failing_node(server, instead=first_step) as sh:
        assert "continued on another node" in sh.text(f"task requeue-many --last-error {MARKER}")
    assert (direct.listed("--status dead"), direct.listed("--status waiting")) == ([first], [second])


def test_worker_and_watch_outlive_their_node(cluster: Cluster, server: Server, tmp_path: Path) -> None:
    leader = cluster.leader()
    ports = cluster.ports[leader:] + cluster.ports[:leader]
    sh, log = shell(*ports), tmp_path / "log"
    watch = ["timeout", str(PATIENCE), BINARY, "task", "list", "--status", "completed", "--watch", "--json", *sh.address]
    handler = f'echo "$CORNDOGS_ADDRESS" >> {log}; kill -9 {cluster.processes[leader].pid}'
    with subprocess.Popen(watch, stdout=subprocess.PIPE, text=True, env=environment()) as watcher:
        assert watcher.stdout and watcher.stdout.readline()
        with running(sh, BINARY, "work", "-q", "mail", "--", "sh", "-c", handler):
            uuid = sh(f"task submit -q mail --wait {PATIENCE}s")["task"]["uuid"]
        assert any(uuid in line for line in watcher.stdout)
        watcher.terminate()
    assert log.read_text().split() == [sh.address[1]]

    cluster.kill(leader)
    cluster.kill((leader + 1) % 3)
    uuid = Shell(server.port).submit()
    assert shell(ports[2], server.port).listed("") == [uuid]

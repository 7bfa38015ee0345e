"""`corndogs work --post` against an endpoint whose responses the tests script."""

import base64
import contextlib
import json
import os
import queue
import signal
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import trustme
from document_reader import blocks
from servers import BINARY, PATIENCE, Server, ServerClock, environment, free_ports
from standardwebhooks import Webhook
from test_cli import USAGE, Cli
from test_limits import until


class Request(BaseHTTPRequestHandler):
    """A request that waits until the test responds to it."""

    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        self.body = self.rfile.read(int(self.headers["content-length"]))
        self.finished = threading.Event()
        self.server.received.put(self)
        self.finished.wait(PATIENCE)

    def respond(self, status: int = 200, body: bytes = b"", headers: str = "") -> None:
        head = f"HTTP/1.1 {status} X\r\ncontent-length: {len(body)}\r\n{headers}\r\n"
        with contextlib.suppress(ConnectionError):
            self.wfile.write(head.encode() + body)
        self.finished.set()

    def hang_up(self, after: bytes = b"") -> None:
        self.wfile.write(after)
        self.close_connection = True
        self.finished.set()

    def expect_abort(self) -> None:
        self.connection.settimeout(PATIENCE)
        assert self.rfile.read(1) == b""
        self.finished.set()


class Push:
    """A server, a worker and its endpoint."""

    def __init__(self, server: Server, stack: contextlib.ExitStack) -> None:
        self.cli, self.stack, self.log = Cli(server.port), stack, server.home / "worker"
        [self.port] = free_ports(1)
        self.received: queue.Queue[Request] = queue.Queue()

    def listen(self, tls: ssl.SSLContext | None = None) -> contextlib.ExitStack:
        listening = self.stack.enter_context(contextlib.ExitStack())
        endpoint = listening.enter_context(ThreadingHTTPServer(("127.0.0.1", self.port), Request))
        endpoint.received = self.received
        if tls:
            endpoint.socket = tls.wrap_socket(endpoint.socket, server_side=True)
        threading.Thread(target=endpoint.serve_forever, args=[0.02], daemon=True).start()
        listening.callback(endpoint.shutdown)
        return listening

    def work(self, *options: str | Path, scheme: str = "http", **variables: str) -> subprocess.Popen[bytes]:
        command = [BINARY, "work", "-q", "q", "--post", f"{scheme}://127.0.0.1:{self.port}/in?key=hidden", *self.cli.address, *options]
        with self.log.open("a") as log:
            worker = self.stack.enter_context(subprocess.Popen(command, stderr=log, env=environment(**variables)))
        self.stack.callback(worker.kill)
        return worker

    def submit(self, *options: str, stdin: bytes = b"") -> str:
        return self.cli.task("task", "submit", "-q", "q", "--max-attempts", "1", *options, stdin=stdin)["uuid"]

    def next(self) -> Request:
        return self.received.get(timeout=PATIENCE)

    def wait_for(self, uuid: str, state: str) -> dict[str, Any]:
        until(lambda: self.cli.call("GetTask", uuid=uuid)["task"]["currentState"] == state)
        return self.cli.json("task", "get", uuid)

    def wait_for_log(self, text: str) -> None:
        until(lambda: text in self.log.read_text())


@pytest.fixture
def push(server: Server) -> Iterator[Push]:
    with contextlib.ExitStack() as stack:
        push = Push(server, stack)
        yield push
    log = push.log.read_text()
    print(log)
    assert "hidden" not in log


def test_payloads_and_results_are_unchanged_and_share_a_connection(push: Push) -> None:
    push.listen()
    push.work("-H", "X-Team: a", "--content-type", "image/png", "-j", "3")
    uuid = push.submit("--payload-file", "-", "--metadata", "name=Zoë", "--keep-result", stdin=bytes(range(256)))
    first = push.next()
    assert (first.path, first.body) == ("/in?key=hidden", bytes(range(256)))
    names = ["x-team", "content-type", "corndogs-task-uuid", "corndogs-task-queue", "corndogs-task-attempt"]
    assert [first.headers.get_all(name) for name in names] == [["a"], ["image/png"], [uuid], ["q"], ["1"]]
    assert json.loads(first.headers["corndogs-task-metadata"]) == {"name": "Zoë"}
    first.respond(201, b"\xff" * 65536)
    assert base64.b64decode(push.wait_for(uuid, "completed")["result"]) == b"\xff" * 65536
    assert "cli/" in json.dumps(push.cli.json("worker", "list"))

    uuid = push.submit("--keep-result")
    second = push.next()
    assert second.client_address == first.client_address
    second.respond(200, bytes(1 << 20))
    assert "more than 65536 bytes" in push.wait_for(uuid, "completed")["result_missing"]


def test_accepted_request_moves_the_task_to_the_next_state(push: Push) -> None:
    push.listen()
    push.work("--state", "new", "--next-state", "paid")
    uuid = push.submit("--state", "new", "--payload", "4711", "--priority", "3", "--keep-result")
    push.next().respond(200, b"charged")
    task = push.wait_for(uuid, "paid")["task"]
    assert (base64.b64decode(task["payload"]), task["priority"]) == (b"4711", 3)


def test_keys_and_headers_are_reloaded_unless_invalid(push: Push, tmp_path: Path) -> None:
    old, new = ("whsec_" + base64.b64encode(letter * 32).decode() for letter in (b"a", b"b"))
    keys, headers = tmp_path / "keys", tmp_path / "headers"
    keys.write_text(old)
    headers.write_text("Authorization: old")
    push.listen()
    push.work("--secret-file", keys, "--header-file", headers)

    def deliver(*valid: str) -> dict[str, str]:
        uuid, request = push.submit("--payload", '{ "é":1 }'), push.next()
        sent = dict(request.headers)
        assert sent["webhook-id"] == uuid
        assert all(Webhook(key).verify(request.body, sent) == {"é": 1} for key in valid)
        request.respond()
        return sent

    deliver(old)
    keys.write_text(f"{new}\n{old}\n")
    headers.write_text("Authorization: new")
    until(lambda: " " in (sent := deliver(old))["webhook-signature"] and sent["authorization"] == "new")
    keys.write_text("hidden")
    until(lambda: deliver(old, new) and "keys is missing or invalid" in push.log.read_text())


def test_errors_redirects_and_broken_responses_fail_the_attempt(push: Push) -> None:
    push.listen()
    push.work("--dead-on", "422")
    for response, error in [
        (b"", "no complete HTTP response"),
        (b"HTTP/1.1 500 X\r\n\r\nno\n database", "HTTP 500 Internal Server Error: no database"),
        (b"HTTP/1.1 308 X\r\nlocation: /in/?key=hidden\r\n\r\n", "HTTP 308 Permanent Redirect to /in/ (redirects"),
        (b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf", "no complete HTTP response"),
        (b"HTTP/1.1 200 OK\r\ncontent-length: 99999\r\n\r\n" + bytes(70_000), "no complete HTTP response"),
    ]:
        uuid = push.submit()
        push.next().hang_up(response)
        assert push.wait_for(uuid, "dead")["task"]["last_error"].startswith(error)
    unlimited = push.cli.task("task", "submit", "-q", "q")["uuid"]
    push.next().respond(422)
    push.wait_for(unlimited, "dead")
    assert push.received.empty()


def test_throttling_uses_no_attempt_and_pauses_a_limit(push: Push) -> None:
    push.cli.run("limit", "set", "api", "-q", "q", "--amount", "5")
    push.listen()
    push.work("--pause-limit", "api", "--pause-limit", "unknown")
    uuid = push.submit()
    push.next().respond(429)
    retry = push.next()
    assert (retry.headers["corndogs-task-attempt"], retry.headers["corndogs-task-failed-attempts"]) == ("2", "0")
    retry.respond(503, headers="retry-after: 3600\r\n")
    task = push.wait_for(uuid, "submitted")["task"]
    assert task["not_before"] - task["update_time"] == 3600 * 10**9
    assert b"paused" in push.cli.run("task", "get", push.submit()).stdout
    assert push.log.read_text().count("warning: ") == 1


def test_failing_endpoint_gets_single_requests_until_one_succeeds(push: Push) -> None:
    push.listen()
    push.work("-j", "2", "--probe-after", "2", "--retry-on", "401")
    counted = push.submit()
    push.next().respond(503)
    push.wait_for(counted, "dead")
    uncounted = push.submit()
    push.next().respond(401, headers="retry-after: 3600\r\n")
    assert push.wait_for(uncounted, "submitted")["task"]["failed_attempts"] == 0
    push.wait_for_log("sending one at a time")

    tasks = [push.submit() for _ in range(3)]
    probe = push.next()
    assert push.cli.task("task", "get", tasks[1])["current_state"] == "submitted"
    probe.respond()
    for concurrent in [push.next(), push.next()]:
        concurrent.respond()
    push.wait_for_log("accepts requests again")


def test_nothing_is_claimed_while_the_endpoint_is_down(push: Push) -> None:
    first = push.submit()
    push.work("-j", "4")
    push.wait_for_log("not claiming tasks until it is reachable")
    with push.listen():
        request = push.next()
        assert request.headers["corndogs-task-attempt"] == "1"
        request.respond(headers="connection: close\r\n")
        push.wait_for(first, "completed")
    refused = push.submit()
    until(lambda: "cannot connect" in push.cli.task("task", "get", refused)["last_error"])
    untouched = push.submit()
    assert push.wait_for(untouched, "submitted")["task"]["attempt"] == 0
    push.listen()
    for _ in range(2):
        push.next().respond()
    assert [push.wait_for(uuid, "completed")["task"]["attempt"] for uuid in (refused, untouched)] == [2, 1]


def test_backlog_names_the_unreachable_endpoint_unless_the_queue_is_paused(start: Callable[..., Server], clock: ServerClock) -> None:
    with contextlib.ExitStack() as stack:
        push = Push(start(clock=clock), stack)
        push.submit()
        push.work()
        until(lambda: push.cli.json("worker", "list")["workers"])
        clock.advance(120)
        until(lambda: "endpoint is reachable" in json.dumps(push.cli.json("overview")["incidents"]))
        push.cli.run("queue", "pause", "q")
        assert "endpoint" not in json.dumps(push.cli.json("overview")["incidents"])


def test_request_is_resent_if_an_idle_connection_closes(push: Push) -> None:
    push.listen()
    _, uuid = push.submit(), push.submit()
    push.work()
    push.next().respond()
    push.next().hang_up()
    push.next().respond()
    push.wait_for(uuid, "completed")


def test_slow_request_keeps_its_lease_and_its_slot_until_it_is_canceled(push: Push) -> None:
    push.listen()
    slow, _ = push.submit(), push.submit()
    push.work("--lease", "5s")
    request = push.next()
    expires_at = push.cli.task("task", "get", slow)["expires_at"]
    until(lambda: int(push.cli.call("GetTask", uuid=slow)["task"]["expiresAt"]) > expires_at)
    assert push.received.empty()
    push.cli.run("task", "cancel", slow)
    request.expect_abort()
    push.next().respond()


def test_timeout_aborts_the_request(push: Push) -> None:
    push.listen()
    push.work("--timeout", "1s")
    uuid = push.submit()
    push.next().expect_abort()
    assert "time limit of 1s" in push.wait_for(uuid, "dead")["task"]["last_error"]


def test_queues_time_limit_aborts_the_request_and_is_named(push: Push) -> None:
    push.listen()
    push.cli.run("queue", "set", "q", "--time-limit", "1s")
    push.work()
    push.submit()
    push.next().expect_abort()
    push.wait_for_log("attempt 1 failed: the attempt exceeded its queue's time limit of 1s")


def test_shutdown_ignores_a_duplicate_signal_and_a_later_one_releases_tasks(push: Push) -> None:
    push.listen()
    worker = push.work("-j", "3")
    (finished, first), (released, second) = ((push.submit(), push.next()) for _ in range(2))
    worker.send_signal(signal.SIGINT)
    worker.terminate()
    push.wait_for_log("waiting for 2 in flight")
    time.sleep(1)
    first.respond()
    push.wait_for(finished, "completed")
    worker.terminate()
    second.expect_abort()
    assert worker.wait(PATIENCE) == 0
    assert push.wait_for(released, "submitted")["task"]["last_error"] == ""
    push.wait_for_log("stopped: 1 completed, 0 failed")


def test_response_during_a_server_outage_is_recorded_without_redelivery(push: Push, server: Server) -> None:
    push.listen()
    push.work("--lease", "10m")
    uuid, request = push.submit(), push.next()
    server.process.kill()
    server.process.wait()
    request.respond()
    server.start_again()
    push.wait_for(uuid, "completed")
    assert push.submit() == push.next().headers["corndogs-task-uuid"]


def test_outcome_whose_lease_ended_during_an_outage_is_logged(push: Push, server: Server) -> None:
    push.listen()
    worker = push.work("--lease", "10m")
    uuid, request = push.submit(), push.next()
    server.process.send_signal(signal.SIGSTOP)
    request.respond(500)
    push.wait_for_log("attempt 1 failed")
    worker.send_signal(signal.SIGSTOP)
    server.process.kill()
    server.process.wait()
    server.start_again()
    push.cli.run("task", "cancel", uuid)
    worker.send_signal(signal.SIGCONT)
    push.wait_for_log("the outcome was not recorded")


def test_worker_exits_after_its_role_is_revoked(start: Callable[..., Server], tmp_path: Path) -> None:
    access = tmp_path / "access.toml"
    access.write_text('[anybody]\nmay = [{ roles = ["submit", "work"], queues = ["q"] }]\n')
    with contextlib.ExitStack() as stack:
        push = Push(start("--access", str(access)), stack)
        push.listen()
        worker, uuid = push.work("--deadline", "1s"), push.submit()
        push.next().respond()
        push.wait_for(uuid, "completed")
        access.write_text(access.read_text().replace(', "work"', ""))
        assert worker.wait(PATIENCE) == 1
        assert "UNAUTHENTICATED" in push.log.read_text().splitlines()[-1]


def test_https_endpoint_needs_a_trusted_certificate(push: Push, tmp_path: Path) -> None:
    ca, tls = trustme.CA(), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    ca.issue_cert("127.0.0.1").configure_cert(tls)
    ca.cert_pem.write_to_path(tmp_path / "right")
    trustme.CA().cert_pem.write_to_path(tmp_path / "wrong")
    push.listen(tls)
    uuid = push.submit()
    push.work(scheme="https", SSL_CERT_FILE=str(tmp_path / "wrong"))
    push.wait_for_log("invalid peer certificate")
    push.work(scheme="https", SSL_CERT_FILE=str(tmp_path / "right"))
    push.next().respond()
    assert push.wait_for(uuid, "completed")["task"]["attempt"] == 1


def test_invalid_options_are_usage_errors(server: Server) -> None:
    cli, post = Cli(server.port), f"--post http://127.0.0.1:{server.http_port}"
    for options, error in [
        (f"{post} -- true", "cannot be used with"),
        ("--header a:b -- true", "cannot be used with"),
        (f"{post} --secret-file /dev/null", "whsec_"),
        (f"{post} --dead-on 429", "always retries"),
        (f"{post} --dead-on 502 --retry-on 502", "always retries"),
        (f"{post} --queue-weight mail", "NAME=NUMBER"),
    ]:
        assert error in cli.run("work", *cli.address, *options.split(), address=[], code=USAGE).stderr.decode()


@pytest.mark.slow
def test_example_in_the_guide_works(push: Push, tmp_path: Path) -> None:
    receiver, commands = blocks("docs/guides/http-push.md")[:2]
    (tmp_path / "receiver.py").write_text(receiver.text)
    (tmp_path / "corndogs").symlink_to(BINARY)
    # The first command installs packages that the tests already have.
    script = commands.text.split("\n", 1)[1].replace("8000", str(push.port))
    path = f"{tmp_path}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    variables = environment(PATH=path, CORNDOGS_ADDRESS=push.cli.address[1], PYTHONUNBUFFERED="1")
    with push.log.open("a") as log:
        shell = subprocess.Popen(["bash", "-ec", script], cwd=tmp_path, env=variables, stdout=log, stderr=log, start_new_session=True)
    push.stack.enter_context(shell)
    push.stack.callback(os.killpg, shell.pid, signal.SIGKILL)
    push.wait_for_log("got hello")


def test_result_above_the_servers_message_limit_does_not_block_the_worker(start: Callable[..., Server]) -> None:
    with contextlib.ExitStack() as stack:
        push = Push(start("--max-payload", "1KiB", "--max-message", "32KiB"), stack)
        push.listen()
        push.work()
        uuid = push.submit("--keep-result")
        push.next().respond(200, bytes(60_000))
        assert "--max-message" in push.wait_for(uuid, "completed")["result_missing"]

"""Stored incidents, and their messages to a webhook."""

import base64
import contextlib
import hashlib
import hmac
import json
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from servers import BINARY, PATIENCE, Cluster, environment
from test_cli import FAILED
from test_cli_incidents import until
from test_on_call import Node

SECRET = "T0KEN"


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body, status = self.rfile.read(int(self.headers["content-length"])), self.server.status
        self.server.last_path = self.path
        if status == 200:
            self.server.accepted[self.headers["corndogs-task-uuid"]] = (self.headers, body)
        self.send_response(status)
        self.send_header("content-length", str(len(self.path)))
        self.end_headers()
        self.wfile.write(self.path.encode())

    def log_message(self, *_):
        pass


class Webhook(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url, self.status, self.accepted = f"http://127.0.0.1:{self.server_port}/{SECRET}", 200, {}

    def bodies(self):
        return [json.loads(body) for _, body in list(self.accepted.values())]

    def events(self):
        return [f"{one['kind']} {one['event']}" for body in self.bodies() for one in body["incidents"]]


@contextlib.contextmanager
def serve_webhook(tls=None):
    with Webhook() as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


@pytest.fixture
def webhook():
    with serve_webhook() as server:
        yield server


def advance_until(clock, holds):
    patience = time.monotonic() + PATIENCE
    while not holds():
        assert time.monotonic() < patience
        clock.advance(10)
        time.sleep(0.3)


def history(node, token=None):
    headers = token and {"authorization": f"Bearer {token}"}
    return node.call("GetOverview", headers, withIncidents=True, withHistory=True).get("incidents", [])


def kill_tasks(node, queue, count, error):
    node.submit(queue, count, "private", maxAttempts=1)
    for _ in range(count):
        node.fail(queue, error)


def new_certificate(home, days=1):
    files = home / "tls.crt", home / "tls.key"
    command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days {days} -subj /CN=corndogs"
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run([*command.split(), *extensions, "-out", files[0], "-keyout", files[1]], capture_output=True, check=True)
    return files


def run(*arguments, **variables):
    return subprocess.run([BINARY, *arguments], capture_output=True, text=True, env=environment(**variables), check=False)


def test_message_survives_a_failover_and_a_lost_quorum_is_reported(tmp_path, clock, webhook):
    cluster = Cluster(tmp_path, "--notify-url", webhook.url, clock=clock)
    try:
        leader = cluster.leader()
        survivor, other = (at for at in range(3) if at != leader)
        node, webhook.status = Node(cluster.ports[survivor]), 500
        node.run("overview", "--check")
        node.submit("corndogs.notifications", payload="forged", priority=2**63 - 1)
        kill_tasks(node, "mail", 2, "no route")
        advance_until(clock, lambda: "webhook" in node.incidents())
        assert SECRET not in node.run("overview", "--check", code=FAILED).stdout.decode()
        cluster.kill(leader)
        cluster.leader()
        webhook.status = 200
        advance_until(clock, webhook.events)
        cluster.kill(other)
        advance_until(clock, lambda: "quorum opened" in webhook.events())
        for stopped in (leader, other):
            cluster.start(stopped)
        assert cluster.wait_ready(0, 1, 2)
        advance_until(clock, lambda: "quorum resolved" in webhook.events())
        assert [one for one in webhook.events() if "node" not in one] == ["failing opened", "quorum opened", "quorum resolved"]
        assert len({json.dumps([one["id"] for one in history(Node(port))]) for port in cluster.ports}) == 1
        assert {body["cluster"]["id"] for body in webhook.bodies()} == {node.json("cluster", "status")["cluster_id"]}
        assert b"private" not in b"".join(body for _, body in webhook.accepted.values())
        assert SECRET not in "".join(map(cluster.stderr, range(3)))
    finally:
        cluster.stop()


def test_lost_quorum_is_resolved_after_its_reporter_restarts(tmp_path, clock, webhook):
    cluster = Cluster(tmp_path, "--notify-url", webhook.url, clock=clock)
    try:
        survivor = cluster.leader()
        for other in {0, 1, 2} - {survivor}:
            cluster.kill(other)
        advance_until(clock, lambda: "quorum opened" in webhook.events())
        cluster.kill(survivor)
        for stopped in range(3):
            cluster.start(stopped)
        assert cluster.wait_ready(0, 1, 2)
        advance_until(clock, lambda: "quorum resolved" in webhook.events())
    finally:
        cluster.stop()


@pytest.fixture
def troubled_backup(tmp_path, clock, webhook):
    """A backup of a cluster that has reported a lost node and a late queue, and has a pending message about a dead task."""
    cluster = Cluster(tmp_path, "--notify-url", webhook.url, clock=clock)
    try:
        leader = cluster.leader()
        node = Node(cluster.ports[leader])
        cluster.kill(1 if leader == 2 else 2)
        node.submit("unserved")
        advance_until(clock, lambda: "node" in node.incidents())
        clock.advance(1000)
        advance_until(clock, lambda: {"node opened", "late opened"} <= set(webhook.events()))
        webhook.status = 500
        kill_tasks(node, "mail", 1, "no route")
        advance_until(clock, lambda: "webhook" in node.incidents())
        node.run("backup", "--out", tmp_path / "backup")
        return tmp_path / "backup", {one.get("id") for one in history(node)}, node.json("cluster", "status")["cluster_id"]
    finally:
        cluster.stop()


def assert_reports_only_its_own_incidents(node, channel, clock, original_ids, original_cluster):
    advance_until(clock, lambda: {"late opened", "node resolved"} & set(channel.events()))
    node.call("CancelTasks", target={"filter": {"queue": "unserved"}, "everything": True})
    advance_until(clock, lambda: "late resolved" in channel.events())
    assert original_ids.isdisjoint(one["id"] for body in channel.bodies() for one in body["incidents"])
    assert not [one for one in channel.events() if "node" in one]
    assert original_cluster not in {body["cluster"]["id"] for body in channel.bodies()}
    assert "node" in {one["kind"] for one in history(node) if one.get("until")}
    assert node.json("overview")["dead"] == 1


@pytest.mark.slow
def test_restored_copies_report_only_their_own_incidents(troubled_backup, start, tmp_path_factory, clock):
    backup, *original = troubled_backup

    def restored(*options):
        home = tmp_path_factory.mktemp("copy")
        assert run("restore", backup, "--data-dir", home / "data").returncode == 0
        return start(*options, home=home, clock=clock)

    # Without a webhook, the pending message is dropped.
    silent = restored()
    advance_until(clock, lambda: "webhook" not in Node(silent.port).incidents())
    assert silent.stop() == 0

    with serve_webhook() as channel:
        single = restored("--notify-url", channel.url)
        assert_reports_only_its_own_incidents(Node(single.port), channel, clock, *original)
        assert single.stop() == 0

    with serve_webhook() as channel, contextlib.ExitStack() as stack:
        three = Cluster(tmp_path_factory.mktemp("copy"), "--notify-url", channel.url, "--restore-from", backup, clock=clock)
        stack.callback(three.stop)
        assert_reports_only_its_own_incidents(Node(three.ports[0]), channel, clock, *original)


def test_availability_check_ignores_dead_tasks_and_fails_without_a_quorum(cluster):
    leader = cluster.leader()
    kill_tasks(Node(cluster.ports[leader]), "mail", 1, "no route")
    check = ["queue", "names", "--address", ",".join(cluster.addresses)]
    first, second = {0, 1, 2} - {leader}
    cluster.kill(first)
    until(lambda: run(*check).returncode == 0)
    cluster.kill(second)
    until(lambda: run(*check, "--deadline", "2s").returncode == FAILED)


def test_dead_tasks_are_listed_above_minor_incidents(start, clock):
    node = Node(start(clock=clock).port)
    kill_tasks(node, "mail", 1, "no route")
    clock.advance(2 * 86_400)
    node.submit("unserved", 5)
    clock.advance(120)
    until(lambda: {"dead", "late"} <= set(node.incidents()))
    assert [kind for kind in node.incidents() if kind != "failing"] == ["dead", "late"]


def test_invalid_file_and_expiring_certificate_are_reported_until_they_are_replaced(start, clock, tmp_path, webhook):
    access, rules = tmp_path / "access", '[anybody]\nmay = [{ roles = ["admin"], queues = ["*"] }]\n'
    access.write_text(rules)
    certificate, key = new_certificate(tmp_path, days=90)
    start("--notify-url", webhook.url, f"--access={access}", f"--tls-cert={certificate}", f"--tls-key={key}", clock=clock)
    access.write_text("[[caller")
    advance_until(clock, webhook.events)
    access.write_text(rules)
    advance_until(clock, lambda: "config resolved" in webhook.events())
    assert webhook.events() == ["config opened", "config resolved"]
    clock.advance(80 * 86_400)
    advance_until(clock, lambda: "certificate opened" in webhook.events())
    new_certificate(tmp_path, days=365)
    advance_until(clock, lambda: "certificate resolved" in webhook.events())


def test_incident_keeps_its_causes_across_restarts_and_shows_each_reader_its_own_queues(start, clock, tmp_path):
    (tmp_path / "access").write_text(
        '[anybody]\nmay = [{ roles = ["admin"], queues = ["*"] }]\n'
        f'[[caller]]\nname = "sms"\ntokens = ["sha256:{hashlib.sha256(b"sms").hexdigest()}"]\n'
        'may = [{ roles = ["read"], queues = ["sms"] }]\n'
    )
    server = start("--access", str(tmp_path / "access"), clock=clock)
    node = Node(server.port)
    clock.start_minute()
    for queue, count in [("mail", 8), ("sms", 2)]:
        kill_tasks(node, queue, count, "provider is down")
    advance_until(clock, lambda: history(node)[0].get("id"))
    node.call("CancelTasks", target={"filter": {"currentState": "dead"}})
    server.stop()
    server.start_again()
    # This read also starts the node's failure counts, which otherwise begin half a second after it is ready.
    assert "provider is down" in history(node)[0]["text"]
    clock.start_minute()
    kill_tasks(node, "mail", 3, "provider is down")
    kill_tasks(node, "mail", 1, "bad address")
    node.call("CancelTasks", target={"filter": {"currentState": "dead"}})
    clock.advance(300)
    node.submit("unserved")
    clock.advance(60)
    advance_until(clock, lambda: node.incidents().get("late", {}).get("id"))
    # A claim would add a worker, and the leader might record that as the incident's last state.
    node.call("CancelTasks", target={"filter": {"queue": "unserved"}, "everything": True})
    server.stop()
    clock.advance(3 * 86_400)
    server.start_again()
    assert not node.incidents()
    late, failing = node.json("overview", "--history")["incidents"]
    assert "no worker is connected" in late["text"]
    assert (failing["tasks"], failing["dead"], failing["queues"]) == (14, 14, ["mail", "sms"])
    assert [(one["cause"], one["failures"]) for one in failing["causes"]] == [("provider is down", 13), ("bad address", 1)]
    [part] = history(node, "sms")
    assert part["text"] == "2 tasks failed in sms: “provider is down”; 2 died"
    assert "mail" not in json.dumps(part)


def test_failed_schedule_is_reported_with_a_signature_to_the_url_in_a_file(start, clock, tmp_path, webhook):
    url, key = tmp_path / "url", tmp_path / "key"
    url.write_text(f"{webhook.url}\r\n", encoding="utf-16")
    key.write_text("whsec_" + base64.b64encode(b"k" * 32).decode())
    node = Node(start("--notify-url-file", str(url), "--notify-secret-file", str(key), clock=clock).port)
    for webhook.status, text in [(404, "HTTP 404"), (200, "accepted a test message from node 1; check that it appears in the channel")]:
        ran = run("notifications", "test", *node.address)
        assert text in ran.stderr and SECRET not in ran.stderr and (ran.returncode == 0) == (webhook.status == 200)
    node.run("schedule", "create", "nightly", "--cron", "0 3 29 2 *", "-q", "reports")
    node.run("schedule", "run", "nightly")
    node.fail("reports", "no database", retryAfter=-1)
    advance_until(clock, lambda: "schedule opened" in webhook.events())
    for headers, body in webhook.accepted.values():
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        assert headers["webhook-signature"] == "v1," + base64.b64encode(hmac.digest(b"k" * 32, signed, "sha256")).decode()
    node.run("schedule", "run", "nightly")
    node.complete("reports", 1)
    until(lambda: "schedule" not in node.incidents())


@pytest.mark.parametrize(("name", "content"), [("url", None), ("url", ""), ("key", None), ("key", "")])
def test_unusable_secret_stops_only_a_new_node(start, tmp_path, webhook, name, content):
    texts = {"url": webhook.url, "key": "whsec_" + base64.b64encode(b"k" * 32).decode()}
    for file, text in texts.items():
        (tmp_path / file).write_text(text)
    options = ["--notify-url-file", str(tmp_path / "url"), "--notify-secret-file", str(tmp_path / "key")]
    server = start(*options)
    server.stop()
    broken = tmp_path / name
    broken.unlink()
    if content is None:
        checked = run("run", "--check", "--allow-missing-files", *options)
        assert checked.returncode == 0 and str(broken) in checked.stderr, checked
    else:
        broken.write_text(content)
    new = run("run", "--data-dir", tmp_path / "new", "--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0", *options)
    assert new.returncode and str(broken) in new.stderr, new

    server.start_again()
    assert "cannot send notifications" in server.stderr()
    address = Node(server.port).address
    assert str(broken) in run("notifications", "test", *address).stderr
    broken.write_text(texts[name])
    assert run("notifications", "test", *address).returncode == 0


def test_configuration_errors_do_not_reveal_the_url(tmp_path):
    url = f"http://127.0.0.1:1/{SECRET}"
    (tmp_path / "file").write_text(f"notify-url = {url}\n")
    for arguments in [
        ["--notify-url", url[2:]],
        ["--notify-url-file", url],
        ["--notify-url-file", tmp_path / "file"],
        ["--config", tmp_path / "file"],
    ]:
        ran = run("run", "--check", *arguments)
        assert ran.returncode and "notify-url" in ran.stderr and SECRET not in ran.stderr, ran
    ran = run("run", "--check", "--notify-url", url, CORNDOGS_NOTIFY_URL=url + "2")
    assert ran.returncode == 0 and SECRET not in ran.stdout + ran.stderr, ran

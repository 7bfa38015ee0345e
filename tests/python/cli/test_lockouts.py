"""Applications whose submits or claims are denied. The clock is simulated."""

import hashlib
import shutil
import subprocess
import urllib.error

import pytest
from polling import until
from servers import BINARY, Cluster, environment, metric
from test_notification_scenarios import Stage
from test_notifications import advance_until, history, run, serve_webhook
from test_on_call import Node


def write_rules(home, token="old", queue="mail"):
    rules = '[anybody]\nmay = [{ roles = ["read"], queues = ["*"] }]\n'
    for name, secret, roles, queues in [("shop", token, '"submit", "work"', queue), ("ann", "ann", '"read"', "mail")]:
        rules += f'[[caller]]\nname = "{name}"\ntokens = ["sha256:{hashlib.sha256(secret.encode()).hexdigest()}"]\n'
        rules += f'may = [{{ roles = [{roles}], queues = ["{queues}"] }}]\n'
    (home / "new-access").write_text(rules)
    return f"--access={(home / 'new-access').replace(home / 'access')}"


def is_accepted(node, token, method="SubmitTask", queue="mail"):
    try:
        node.call(method, token and {"authorization": f"Bearer {token}"}, queue=queue)
    except urllib.error.HTTPError as error:
        assert error.code in (401, 403)
        return False
    return True


@pytest.fixture
def stage(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "node", webhook, (write_rules(tmp_path), "--acceptable-wait=off")) as stage:
        assert is_accepted(stage.node, "old")
        yield stage


def call_for(stage, minutes, *call):
    return [line for _, line in stage.play([lambda *_: is_accepted(stage.node, *call)], minutes)]


@pytest.mark.slow
def test_mistaken_rotation_is_reported_each_time_and_across_a_restart(stage, tmp_path):
    until(lambda: list(stage.home.rglob("known-callers")))
    stage.server.stop()
    write_rules(tmp_path, "new")
    stage.server.start_again()
    advance_until(stage.clock, stage.checks)
    [line] = call_for(stage, 3, "old")
    assert "SubmitTask calls of shop are being rejected: unknown token" in line
    assert metric(stage.server.http_port, "corndogs_lockout_denials_total") > 0
    assert "shop" not in str(history(stage.node, "ann"))
    [line] = call_for(stage, 8, "new")
    assert "Resolved" in line
    [line] = call_for(stage, 3, "mistyped")
    assert "shop are being rejected: unknown token" in line and "Resolved" not in line


@pytest.mark.slow
def test_strangers_people_and_isolated_denials_are_not_reported(stage):
    def calls(_, minute):
        for token in [None, f"guess-{minute}", "ann"]:
            assert not is_accepted(stage.node, token)
        if minute in (0, 3.5, 7):
            assert not is_accepted(stage.node, "old", queue="other")
            assert is_accepted(stage.node, "old")
        assert not is_accepted(stage.node, "old", "GetQueue", "other")

    def guesses_through_the_applications_proxy(*_):
        assert is_accepted(stage.node, "old") and not is_accepted(stage.node, "admin")

    assert stage.play([calls], 8) + stage.play([guesses_through_the_applications_proxy], 2) == []
    assert metric(stage.server.http_port, "corndogs_lockout_denials_total") == 0


@pytest.mark.slow
def test_restored_copy_does_not_report_the_originals_lockout(stage, tmp_path):
    assert call_for(stage, 2, "mistyped")
    stage.server.stop()
    stage.server.options = stage.server.options[:-2]
    stage.server.start_again()
    (tmp_path / "backup").mkdir()
    stage.node.run("backup", "--to", tmp_path / "backup")
    stage.server.stop()
    shutil.rmtree(stage.home / "data")
    assert run("restore", tmp_path / "backup", "--data-dir", stage.home / "data").returncode == 0
    stage.server.start_again()
    advance_until(stage.clock, stage.checks)
    assert stage.play([], 7) == []


def test_restarting_worker_that_lost_its_role_is_reported(stage, tmp_path):
    (tmp_path / "token").write_text("old")
    write_rules(tmp_path, queue="mial")
    until(lambda: not is_accepted(stage.node, "old", "GetQueue"))
    command = [BINARY, "work", "-q", "mail", *stage.node.address, "--token-file", tmp_path / "token", "--", "true"]
    [(_, line)] = stage.play([lambda *_: subprocess.run(command, env=environment(), check=False, timeout=60)], 3)
    assert "calls of shop" in line and 'role work on the queue "mail"' in line


@pytest.mark.slow
def test_denials_on_two_followers_are_one_incident(tmp_path, clock):
    with serve_webhook() as webhook:
        cluster = Cluster(tmp_path, "--notify-url", webhook.url, write_rules(tmp_path), clock=clock)
        try:
            nodes = [Node(cluster.ports[at]) for at in {0, 1, 2} - {cluster.leader()}]
            assert all(is_accepted(node, "old", "GetNextTask") for node in nodes)
            write_rules(tmp_path, "new")
            advance_until(clock, lambda: [is_accepted(node, "old", "GetNextTask") for node in nodes] and webhook.events())
            assert webhook.events() == ["denied opened"]
            assert [one["subject"] for one in history(nodes[0])] == ["shop"]
        finally:
            cluster.stop()


@pytest.mark.slow
def test_worker_that_returns_with_a_mistyped_token_is_reported(stage, tmp_path):
    (tmp_path / "token").write_text("old")
    command = [BINARY, "work", "-q", "mail", *stage.node.address, "--token-file", tmp_path / "token", "--", "true"]
    with subprocess.Popen(command, env=environment()) as worker:
        until(lambda: not stage.node.call("ListTasks", filter={"queue": "mail"}).get("tasks"))
        worker.terminate()
    [line] = call_for(stage, 3, "mistyped", "GetNextTask")
    assert "GetNextTask calls of shop are being rejected: unknown token" in line

"""The outcomes and intervals of schedules, on the command line and in the metrics."""

import re
import urllib.request

import pytest
from servers import PATIENCE
from test_cli_incidents import until
from test_on_call import Node

DAY_S = 86_400


@pytest.fixture
def server(start, clock):
    return start(clock=clock)


@pytest.fixture
def node(server):
    return Node(server.port)


def schedule(node):
    return node.json("schedule", "get", "report")["schedule"]


def has_metric(server, name, value):
    with urllib.request.urlopen(f"http://127.0.0.1:{server.http_port}/metrics", timeout=PATIENCE) as response:
        return f'corndogs_schedule_{name}{{schedule="report"}} {value}\n' in response.read().decode()


def restart(server):
    server.stop()
    server.start_again()


def test_manual_success_ends_the_failures_and_outlives_the_archive_and_a_restart(server, node, clock):
    node.run("queue", "set", "reports", "--retention", "1m")
    task = ["-q", "reports", "--payload", "all shops", "--priority", "3", "--unique-key", "only", "--max-attempts", "1"]
    node.run("schedule", "create", "report", "--every", "7d", *task)
    clock.advance(int(schedule(node)["next_tick"] / 1e9 - clock.now()) + 1)
    until(lambda: schedule(node)["recent"])
    node.fail("reports", "no \x1b[2J database")
    assert re.search(r"dead +none +1 task", node.text("schedule", "list"))
    until(lambda: has_metric(server, "failed_tasks", 1))

    uuid = node.json("schedule", "trigger", "report")["task"]["uuid"]
    assert re.search(r"\(manual\) +waiting +none +1 task", node.text("schedule", "list"))
    node.complete("reports", 1)
    before = schedule(node)
    assert before["last_success"] > 0 == before["consecutive_failures"] == before["failed_attempts"]
    clock.advance(7200)
    until(lambda: not node.call("GetTask", uuid=uuid).get("task"))
    restart(server)
    assert schedule(node) == before
    until(lambda: has_metric(server, "last_success_timestamp_seconds", before["last_success"] // 10**9))
    shown = " ".join(node.text("schedule", "get", "report").split())
    assert re.search(r"manual completed .* tick dead .* no \\u\{1b\}\[2J database", shown)
    assert shown.endswith("priority: 3 unique_key: only max_attempts: 1 payload: all shops")


def test_restarts_and_deployments_do_not_postpone_an_interval(server, node, clock):
    deploy = ["schedule", "set", "report", "--every", "7d", "-q", "reports"]
    first = node.json(*deploy)["schedule"]["next_tick"]
    clock.advance(int(first / 1e9 - clock.now()) + DAY_S)
    until(lambda: schedule(node)["submitted"] == 1)
    restart(server)
    node.run("schedule", "pause", "report")
    assert node.json(*deploy)["schedule"]["paused"]
    node.run("schedule", "resume", "report")
    assert node.json(*deploy)["schedule"]["next_tick"] == first + 7 * DAY_S * 10**9


def test_pause_and_resume_can_be_repeated_with_their_idempotency_key(node):
    node.run("schedule", "create", "report", "--every", "7d", "-q", "reports")
    for number, command in enumerate([["pause"], ["resume"], ["update", "--paused"]]):
        for _ in range(2):
            node.run("schedule", *command, "report", "--idempotency-key", f"key-{number}")
            assert schedule(node)["paused"] == (command != ["resume"])

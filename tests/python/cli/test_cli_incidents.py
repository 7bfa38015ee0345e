"""What somebody on call types: what goes wrong, why, whom it affects, and who has done something about it."""

import json
import os
import pty
import re
import signal
import subprocess

import pytest
from polling import until
from servers import BINARY, PATIENCE, environment
from test_cli import FAILED, USAGE, Cli

TIMEOUT = "no answer from pay.example within *"


@pytest.fixture
def cli(server):
    return Cli(server.port)


def said(cli, *command, **rest):
    return cli.run(*command, **rest).stdout.decode()


def noted(cli, *command, **rest):
    return cli.run(*command, **rest).stderr.decode()


def die(cli, queue, message, **metadata):
    """A task that dies of this."""
    cli.call("SubmitTask", queue=queue, maxAttempts=1, metadata=metadata)
    task = cli.call("GetNextTask", queue=queue, worker="pay-1")["task"]
    cli.call("FailTask", uuid=task["uuid"], message=message)


def outage(cli):
    """Payments fail in two queues, of one cause."""
    for tenant in ["acme", "acme", "ben"]:
        die(cli, "charges", f"no answer from pay.example within {len(tenant)} s", tenant=tenant)
    die(cli, "refunds", "no answer from pay.example within 30 s", tenant="acme")
    die(cli, "refunds", "the card has expired")


def test_what_goes_wrong(cli):
    assert said(cli, "overview").startswith("no incidents\n")
    outage(cli)
    until(lambda: "charges and refunds" in said(cli, "overview"))
    told = said(cli, "overview")
    assert re.match(r"since \d\d:\d\d( UTC)?: 5 tasks .* in charges and refunds", told), told
    assert f"\n  4: {TIMEOUT}\n" in told
    assert "\nqueues:" in told


def test_causes_over_all_queues(cli):
    outage(cli)
    told = said(cli, "dead", "causes")
    assert told.startswith(f"4 dead: {TIMEOUT}\n  charges 3, refunds 1; "), told
    assert "tenant acme 3, ben 1" in told
    assert "worker pay-1 4" in told
    by_queue = cli.json("dead", "causes")["causes"]
    assert [(one["queue"], one["tasks"]) for one in by_queue if one["cause"] == TIMEOUT] == [("charges", 3), ("refunds", 1)]


def test_one_act_is_one_receipt(cli):
    outage(cli)
    assert "4 requeued" in noted(cli, "dead", "requeue", "--cause", TIMEOUT)
    done = cli.task("task", "claim", "-q", "charges")
    cli.run("task", "complete", done["uuid"])
    trail = [line for line in said(cli, "audit").splitlines() if "RequeueTasks" in line]
    assert len(trail) == 1
    assert f"dead in charges, refunds, error {TIMEOUT}" in trail[0]
    assert "1 finished, 3 waiting or in flight" in trail[0]
    second = noted(cli, "dead", "requeue", "--cause", TIMEOUT)
    assert "no dead task has this cause" in second
    assert "ran the same operation" in second
    assert "4 tasks were requeued: 1 finished, 3 waiting or in flight" in second
    # All queues are meant, but only with a cause.
    cli.run("dead", "purge", "--cause", "", code=USAGE)
    assert cli.json("dead", "purge", "--cause", "the card has expired")["changed"] == 1


def test_many_tasks_are_one_act(cli):
    tasks = json.dumps([{"queue": "bulk"}] * 1000).encode()
    for _ in range(3):
        cli.run("task", "submit-many", stdin=tasks)
    report = cli.json("task", "update-many", "--everything", "-q", "bulk", "--priority", "3")
    assert (report["matched"], report["changed"], report["next_page_token"]) == (3000, 3000, "")
    first = cli.json("task", "cancel-many", "--everything", "-q", "bulk", "--max-tasks", "1500")
    assert first["changed"] == 1500
    token = first["next_page_token"]
    rest = cli.json("task", "cancel-many", "--everything", "-q", "bulk", "--page-token", token, "--idempotency-key", "rest")
    assert rest["changed"] == 1500
    trail = cli.json("audit")["records"]
    assert [one["changed"] for one in trail if one["call"] in ("UpdateTasks", "CancelTasks")] == [1500, 1500, 3000]


def test_unknown_names_fail_and_similar_ones_are_offered(cli):
    cli.run("task", "submit", "-q", "mail")
    meant = b"corndogs: queue mial not found: did you mean mail?\n"
    for look in [["queue", "get"], ["stats", "queues", "-q"], ["worker", "stats", "-q"], ["stats", "history", "-q"], ["overview"]]:
        ran = cli.run(*look, "mial", code=FAILED)
        assert (ran.stdout, ran.stderr) == (b"", meant), look
        cli.run(*look, "mail")
    assert cli.run("dead", "causes", "-q", "mial", code=FAILED).stderr == meant
    # A list may be empty before the first task comes.
    assert cli.run("task", "list", "-q", "mial", "--format", "json").stderr == meant
    # A queue without tasks is known by its settings, or by what happened in it.
    cli.run("queue", "set", "later", "--max-in-flight", "3")
    cli.run("queue", "get", "later")
    cli.run("task", "complete", cli.task("task", "claim", "-q", "mail")["uuid"])
    cli.run("queue", "get", "mail")
    assert b"did you mean mail?" in cli.run("queue", "set", "mial", "--max-in-flight", "3").stderr

    cli.run("limit", "set", "openai", "-q", "mail", "--amount", "3")
    assert b"did you mean openai?" in cli.run("limit", "get", "opneai", code=FAILED).stderr
    cli.run("schedule", "put", "nightly", "--cron", "@daily", "-q", "mail")
    assert b"did you mean nightly?" in cli.run("schedule", "get", "nigthly", code=FAILED).stderr


def test_runs(cli):
    cli.run("task", "submit", "-q", "mail", "--run", "letters-1")
    listed = said(cli, "runs")
    assert "letters-1" in listed and "going_on" in listed
    assert "did you mean letters-1?" in noted(cli, "runs", "leters-1", code=FAILED)
    assert "did you mean letters-1?" in noted(cli, "runs", "get", "letters-2", code=FAILED)


def test_a_deployment_is_marked(cli):
    command = [BINARY, "stats", "annotate", "shop 2.4.1", *cli.address]
    ran = subprocess.run(command, capture_output=True, env=environment(), check=True, timeout=PATIENCE)
    assert (ran.stdout, ran.stderr) == (b"", b"")
    until(lambda: "mark: shop 2.4.1" in said(cli, "stats", "history"))
    assert "shop 2.4.1" in said(cli, "audit")
    cli.run("stats", "annotate", "", code=USAGE)
    cli.run("stats", "annotate", "x" * 201, code=FAILED)


def test_a_watch_outlives_the_server(start):
    server = start()
    cli = Cli(server.port)
    command = [BINARY, "overview", "--watch", *cli.address]
    watch = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env=environment())
    try:
        watch.stdout.readline()
        server.process.kill()
        server.process.wait()
        assert b"no response since" in watch.stderr.readline()
        server.process = subprocess.Popen([*server.process.args], stderr=subprocess.DEVNULL, env=environment())
        names = [BINARY, "queue", "names", *cli.address]
        until(lambda: subprocess.run(names, capture_output=True, env=environment(), check=False).returncode == 0)
        cli.run("task", "submit", "-q", "after-the-restart")
        while b"after-the-restart" not in watch.stdout.readline():
            pass
    finally:
        watch.send_signal(signal.SIGINT)
        watch.communicate(timeout=PATIENCE)


def test_a_terminal_is_drawn_over(cli):
    """Nothing is cleared before it is drawn: that would flicker."""
    terminal, end = pty.openpty()
    subprocess.run(["stty", "rows", "20", "cols", "60"], stdin=end, check=True)
    watch = subprocess.Popen([BINARY, "overview", "--watch", *cli.address], stdout=end, stderr=end, env=environment())
    os.close(end)
    drawn = b""
    try:
        while drawn.count(b"\x1b[H") < 2 or not drawn.endswith(b"\x1b[J"):
            drawn += os.read(terminal, 65536)
    finally:
        watch.send_signal(signal.SIGINT)
        watch.wait(PATIENCE)
        os.close(terminal)
    frame = drawn.split(b"\x1b[H")[1]
    assert b"2 s until Ctrl-C" in frame
    assert b"\x1b[2J" not in drawn
    assert all(len(re.sub(rb"\x1b\[\w", b"", line)) <= 60 for line in frame.split(b"\r\n"))

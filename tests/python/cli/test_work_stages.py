"""`corndogs work` as a stage of a pipeline: `--next-state`, and the next state or task in a report."""

import base64
import json
import shlex
import signal
import subprocess

import pytest
from polling import until
from servers import BINARY, environment
from test_cli import FAILED, USAGE, Cli
from test_limits import work
from test_on_call import Node

NEW_TO_PAID = ("--state", "new", "--next-state", "paid")


@pytest.fixture
def cli(server):
    return Cli(server.port)


def submit(cli, *options):
    return cli.task("task", "submit", "-q", "orders", "--state", "new", "--payload", "4711", *options)["uuid"]


def reaches(cli, uuid, state):
    until(lambda: cli.task("task", "get", uuid)["current_state"] == state)
    return cli.task("task", "get", uuid)


def reporting(report):
    """A script that writes this report."""
    text = report if isinstance(report, str) else json.dumps(report)
    return f'printf %s {shlex.quote(text)} > "$CORNDOGS_TASK_REPORT"'


def stop(worker):
    worker.terminate()
    return worker.stderr.read().decode()


def payload(task):
    return base64.b64decode(task["payload"])


def test_success_moves_the_task_and_only_the_last_stage_has_a_result(cli):
    uuid = submit(cli, "--priority", "3", "--auto-target-state", "charging", "--keep-result")
    with work(cli, "orders", '[ "$CORNDOGS_TASK_STATE" = charging ] && echo charged', *NEW_TO_PAID) as worker:
        task = reaches(cli, uuid, "paid")
        assert "stopped: 0 completed, 1 moved, 0 failed" in stop(worker)
    assert (task["priority"], payload(task), task["auto_target_state"]) == (3, b"4711", "paid-working")
    with work(cli, "orders", "echo shipped", "--state", "paid", "--next-state", "completed"):
        assert cli.run("task", "get", uuid, "--wait", "60s").stdout.strip() == b"shipped"


def test_move_reports_usage_and_clears_steps(cli, server):
    uuid, node = submit(cli, "--cost", "tokens=90"), Node(server.port)
    node.call("GetNextTask", queue="orders", currentState="new")
    node.call("SaveStep", uuid=uuid, attempt=1, name="charge")
    node.call("ReleaseTask", uuid=uuid, attempt=1)
    with work(cli, "orders", reporting({"used": {"tokens": 12}}), *NEW_TO_PAID):
        task = reaches(cli, uuid, "paid")
    assert (task["used"], task["step_count"]) == ({"tokens": 12}, 0)


def test_move_passes_on_only_the_signals_that_no_stage_has_read(cli, server):
    uuid, node = submit(cli), Node(server.port)
    for name in ["approval", "address"]:
        node.call("SignalTask", uuid=uuid, name=name)
    node.call("GetNextTask", queue="orders", currentState="new")
    node.call("UpdateTask", uuid=uuid, attempt=1, newState="approved", readSignals={"names": ["approval"]})
    with work(cli, "orders", "true", "--state", "approved", "--next-state", "paid"):
        reaches(cli, uuid, "paid")
    assert [step["name"] for step in node.call("GetSteps", uuid=uuid)["steps"]] == ["address"]


@pytest.mark.parametrize(("next_state", "state", "is_kept"), [("paid", "paid", False), ("", "dead", True)])
def test_log_of_failed_attempts_excludes_a_move(cli, next_state, state, is_kept):
    uuid = submit(cli)
    script = f"echo charged; {reporting({'next_state': next_state})}"
    with work(cli, "orders", script, *NEW_TO_PAID, "--logs", "failed") as worker:
        reaches(cli, uuid, state)
        stop(worker)
    command = [BINARY, "task", "logs", uuid, *cli.address]
    assert (b"charged" in subprocess.run(command, capture_output=True, env=environment(), check=False).stdout) == is_kept


@pytest.mark.parametrize(
    ("report", "state", "expected"),
    [
        ({"next_state": "review"}, "review", b"4711"),
        ({"next_state": "review", "payload_text": "Zoë"}, "review", "Zoë".encode()),
        ('{"payload": {"z": 1.10, "a": 2}, "next_task": null}', "paid", b'{"z": 1.10, "a": 2}'),
        ({"payload_text": ""}, "paid", b"4711"),
        ('\ufeff{"next_state": "review"}\r\n{"payload_base64": "/w=="}\r\n', "review", b"\xff"),
        ({"next_state": "review", "used": {"tokens": "many"}}, "review", b"4711"),
        ({"next_state": "review", "used": {"tokens": -5}}, "review", b"4711"),
    ],
)
def test_report_chooses_the_state_and_the_payload(cli, report, state, expected):
    uuid = submit(cli)
    with work(cli, "orders", reporting(report), *NEW_TO_PAID):
        task = reaches(cli, uuid, state)
    assert (payload(task), task["attempt"]) == (expected, 1)


def test_report_returns_the_task_to_its_own_stage_with_its_working_state(cli):
    uuid = submit(cli, "--auto-target-state", "charging")
    again = reporting({"next_state": "new", "payload_text": "page 2"})
    script = f'if [ "$(cat)" = 4711 ]; then {again}; else [ "$CORNDOGS_TASK_STATE" = charging ]; fi'
    with work(cli, "orders", script, *NEW_TO_PAID):
        assert reaches(cli, uuid, "paid")["attempt"] == 2


@pytest.mark.parametrize(("options", "fields"), [(NEW_TO_PAID[:2], {}), (NEW_TO_PAID, {"next_state": "completed"})])
def test_next_task_is_submitted_with_the_completion_in_the_same_run_and_trace(cli, options, fields):
    trace = f"00-{'a' * 32}-{'b' * 16}-01"
    uuid = submit(cli, "--run", "order-4711", "--metadata", f"traceparent={trace}")
    report = {"next_task": {"queue": "mail", "function": "thank", "payload": {"order": 4711}}, **fields}
    with work(cli, "orders", reporting(report), *options):
        reaches(cli, uuid, "completed")
    task = cli.task("task", "claim", "-q", "mail")
    assert (payload(task), task["run"], task["metadata"]["function"]) == (b'{"order": 4711}', "order-4711", "thank")
    assert "a" * 32 in task["metadata"]["traceparent"]


@pytest.mark.parametrize(
    ("options", "report", "error"),
    [
        (NEW_TO_PAID, "state=review", "expected value"),
        (NEW_TO_PAID, {"result": "done"}, 'unknown field "result"'),
        (NEW_TO_PAID, {"next_state": ""}, "next_state: must not be empty"),
        (NEW_TO_PAID, {"next_state": 7}, "next_state: must be a string"),
        (NEW_TO_PAID, {"next_state": "new-working"}, "is the working state"),
        (NEW_TO_PAID, {"next_state": "canceled"}, "not a stage"),
        (NEW_TO_PAID, {"next_task": {"queue": "mail"}}, 'cannot also move to "paid"'),
        (NEW_TO_PAID, {"payload": "paid"}, "use payload_text"),
        (NEW_TO_PAID[:2], '{"next_state": paid}', "expected value"),
        (NEW_TO_PAID[:2], {"nextState": "paid"}, 'unknown field "nextState"'),
        (NEW_TO_PAID[:2], {"payload_text": "4712"}, "requires a move"),
        (NEW_TO_PAID[:2], {"next_task": {"queue": "q" * 300}}, "the server rejected the completion"),
        (NEW_TO_PAID[:2], {"next_task": {"after": ["0198c0de-0000-7000-8000-000000000000"]}}, "the server rejected the completion"),
    ],
)
def test_invalid_route_makes_the_task_dead_without_running_it_again(cli, options, report, error):
    uuid = submit(cli)
    with work(cli, "orders", reporting(report), *options) as worker:
        task = reaches(cli, uuid, "dead")
        assert error in stop(worker)
    assert error in task["last_error"]
    assert (task["attempt"], payload(task), task["auto_target_state"]) == (1, b"4711", "new")


def test_payload_that_the_server_rejects_makes_the_task_dead(start):
    cli = Cli(start("--max-payload", "1KiB").port)
    uuid = submit(cli)
    with work(cli, "orders", reporting({"payload_text": "x" * 2000}), *NEW_TO_PAID):
        assert "the server rejected the move" in reaches(cli, uuid, "dead")["last_error"]


def test_failed_program_does_not_move_its_task(cli):
    uuid = submit(cli, "--max-attempts", "1")
    with work(cli, "orders", reporting({"next_state": "review"}) + "; echo declined >&2; exit 1", *NEW_TO_PAID) as worker:
        assert reaches(cli, uuid, "dead")["last_error"] == "declined"
        assert "the program did not succeed" in stop(worker)


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (["--next-state", ""], "must not be empty"),
        (["--next-state", "paid\r"], "control characters"),
        (["--next-state", "dead"], "dead-letter queue"),
        (["--next-state", "submitted"], "indefinitely"),
        (["--next-state", "submitted-working"], "working state"),
        (["--state", "new", "--next-state", "new"], "indefinitely"),
        (["--state", "new", "--next-state", "new-working"], "working state"),
    ],
)
def test_next_state_that_would_not_move_tasks_on_is_a_usage_error(cli, options, error):
    assert error in cli.run("work", *options, "--post", f"http://{cli.address[1]}", code=USAGE).stderr.decode()


def test_next_state_that_is_a_custom_working_state_stops_the_worker_before_the_program_runs(cli):
    uuid = submit(cli, "--auto-target-state", "paid")
    with work(cli, "orders", "echo charged >&2", *NEW_TO_PAID) as worker:
        said = worker.stderr.read().decode()
        assert worker.wait() == FAILED
    assert "is the working state" in said and "charged" not in said
    task = cli.task("task", "get", uuid)
    assert (task["current_state"], task["failed_attempts"]) == ("new", 0)


def test_program_that_finishes_while_its_worker_is_paused_moves_its_task(cli):
    uuid = submit(cli, "--max-attempts", "1")
    with work(cli, "orders", "kill -STOP $PPID", *NEW_TO_PAID, "--lease", "2s") as worker:
        reaches(cli, uuid, "dead")
        worker.send_signal(signal.SIGCONT)
        assert reaches(cli, uuid, "paid")["attempt"] == 1

"""Scripts get the default states and unchanged values, and terminals get no control characters."""

import contextlib
import json
import os
import pty
import subprocess

import pytest
from servers import BINARY, Server, environment
from test_daily_use import completed, fields
from test_guesses import Shell

CONTROLS = "\x1b\x07\x7f\x9b\u202e"
TEXT = f"before{CONTROLS}after"


@pytest.fixture
def sh(server: Server) -> Shell:
    return Shell(server.port)


def on_terminal(sh: Shell, line: str) -> str:
    ours, theirs = pty.openpty()
    with subprocess.Popen([BINARY, *line.split(), *sh.address], stdout=theirs, stderr=theirs, env=environment()):
        os.close(theirs)
        shown = b""
        # Linux reports the end as an error.
        with contextlib.suppress(OSError):
            while chunk := os.read(ours, 4096):
                shown += chunk
    os.close(ours)
    return shown.decode().replace("\r\n", "\n")


def test_default_states_are_printed_except_on_a_terminal(sh: Shell) -> None:
    finished, dead, running, scheduled = completed(sh, ""), sh.failed("502", -1), sh.submit(), sh.submit("--delay 9h")
    sh("task claim -q mail")
    sh("schedule set nightly --cron @yearly -q reports")
    for line, expected in {
        f"task get {scheduled}": {"current_state": "submitted", "auto_target_state": "submitted-working"},
        f"task get {running}": {"current_state": "submitted-working"},
        f"task get {finished}": {"current_state": "completed"},
        f"task get {dead}": {"current_state": "dead"},
        "task submit -q other": {"current_state": "submitted", "auto_target_state": "submitted-working"},
        "schedule get nightly": {"states": "submitted"},
    }.items():
        assert expected.items() <= fields(sh.text(line)).items(), line
        assert expected.keys().isdisjoint(fields(on_terminal(sh, line))), line


def test_terminal_shows_arguments_first_and_the_status(sh: Shell) -> None:
    uuid = sh.submit("--function send --payload [7] --metadata tenant=a")
    assert list(fields(on_terminal(sh, f"task get {uuid}")))[:5] == ["uuid", "queue", "status", "function", "payload"]
    assert fields(on_terminal(sh, f"task cancel {uuid}"))["status"] == "canceled"


def test_pipes_and_terminals_get_the_same_names_and_reasons(sh: Shell) -> None:
    dead, scheduled = sh.failed("502", -1), sh.submit("--delay 9h --metadata tenant=a")
    for read in [sh.text, lambda line: on_terminal(sh, line)]:
        assert fields(read(f"task get {dead}"))["to_requeue"] == f"corndogs task requeue {dead}"
        assert fields(read(f"task get {scheduled}"))["waits"].startswith("it is ")
        assert "metadata" in read("task list").split()


def test_fields_of_a_requeued_and_completed_task_are_explained_only_on_a_terminal(sh: Shell) -> None:
    uuid = sh.submit("--max-attempts 1 --claim-timeout 30s")
    sh("task claim -q mail")
    sh(f"task fail {uuid} --message 502")
    assert {"attempt": "1", "last_error": "502"}.items() <= fields(on_terminal(sh, f"task get {uuid}")).items()
    sh(f"task requeue {uuid}")
    sh("task claim -q mail")
    sh(f"task complete {uuid}")
    piped, shown = fields(sh.text(f"task get {uuid}")), fields(on_terminal(sh, f"task get {uuid}"))
    assert [piped[name] for name in ("timeout", "attempt", "last_error")] == ["30s", "2", "502"]
    assert shown["timeout"] == "30s (lease duration)"
    assert shown["attempt"] == "2 (counts every claim, not only failures)"
    assert shown["last_error"] == "502 (before the task was completed)"


def test_tables_have_a_size_column_only_on_a_terminal(sh: Shell) -> None:
    sh("task submit -q mail --payload hello")
    for line in ["queue list", "overview"]:
        assert "size" in on_terminal(sh, line).split()
        assert "size" not in sh.text(line).split()


def test_values_and_results_are_escaped_only_on_a_terminal(sh: Shell) -> None:
    value = f"{TEXT}\r\n\tsecond line\n"
    live, finished = sh.submit(), sh.submit("--keep-result")
    sh.run("task", "signal", live, "note", "--raw", "--value", value)
    sh.run("task", "complete", finished, "--result", value)
    for line in [f"task value {live} note", f"task get {finished} --wait"]:
        assert sh.text(line) == value
        assert on_terminal(sh, line) == "before\\u{1b}\\u{7}\\u{7f}\\u{9b}\\u{202e}after\\r\n\tsecond line\n"


def test_no_command_sends_control_characters_to_a_terminal(sh: Shell) -> None:
    content = f"--payload {TEXT} --metadata tenant={TEXT} --function {TEXT}"
    sh("queue set mail --group-by tenant")
    uuid = sh.submit(f"{content} --run night")
    join = sh.submit(f"{content} --after {uuid} --if-part-fails wait")
    sh(f"schedule put nightly --cron @yearly -q mail {content}")
    sh("task claim -q mail")
    sh(f"task signal {uuid} note --raw --value {TEXT}")
    sh(f"task fail {uuid} --message {TEXT} --retry-after -1")
    lines = [f"task {verb} {uuid}" for verb in ["get", "wait", "history", "steps"]]
    lines += [f"task parts {join}", "task list --all --with-payload", "dead list", "dead causes", "overview", "audit"]
    lines += ["stats functions", "queue get mail --max-groups 9", "runs get night", "schedule get nightly", "schedule list"]
    shown = {line + flag: on_terminal(sh, line + flag) for line in lines for flag in ["", " --json"]}
    assert [line for line, text in shown.items() if set(text) & set(CONTROLS) or "Usage:" in text] == []
    assert json.loads(shown[f"task get {uuid} --json"])["task"]["last_error"] == TEXT

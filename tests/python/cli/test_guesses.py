"""What users of Sidekiq, Celery and BullMQ type: it works as they expect, or the error names the alternative."""

import contextlib
import subprocess
import sys
import time

import pytest
from servers import BINARY, PATIENCE, ROOT, environment
from test_cli import FAILED, UNKNOWN, USAGE, Cli


class Shell(Cli):
    """Takes each command as one line, which is split at spaces."""

    def __call__(self, line):
        return self.json(*line.split())

    def text(self, line, **rest):
        ran = self.run(*line.split(), **rest)
        return (ran.stdout + ran.stderr).decode()

    def submit(self, options=""):
        return self(f"task submit -q mail {options}")["task"]["uuid"]

    def failed(self, error, retry_after):
        uuid = self.call("SubmitTask", queue="mail", priority=9)["task"]["uuid"]
        self.call("GetNextTask", queue="mail")
        self(f"task fail {uuid} --message {error} --retry-after {retry_after}")
        return uuid

    def listed(self, options):
        return [one["task"]["uuid"] for one in self(f"task list {options}")["tasks"]]


@pytest.fixture
def sh(server):
    return Shell(server.port)


@contextlib.contextmanager
def running(sh, *command):
    variables = environment(CORNDOGS_ADDRESS=sh.address[1], PYTHONPATH=str(ROOT / "clients/python"))
    with subprocess.Popen(command, env=variables) as process:
        try:
            yield
        finally:
            process.terminate()


APP = """
import asyncio
from corndogs_client import App
app = App("shop")
@app.task(queue="mail")
def double(n: int) -> int: return 2 * n
@app.task(queue="mail")
def square(n: int) -> int: return n * n
asyncio.run(app.worker().run())
"""


def test_a_client_library_runs_the_named_function(sh, tmp_path):
    jobs = tmp_path / "jobs.jsonl"
    jobs.write_text('{"function": "square", "payload": {"n": 5}, "keep_result": true}\n')
    uuid = sh(f"task submit -q mail --file {jobs}")["tasks"][0]["uuid"]
    assert (sh.listed("--name square"), sh.listed("--name double")) == ([uuid], [])
    with running(sh, sys.executable, "-c", APP):
        shown = sh.text('task submit -q mail --name double --kwargs {"n":4} --wait --timeout 10s')
        assert shown.startswith("8\n") and "write --wait 10s" in shown
        assert sh.text(f"task wait {uuid} --timeout {int(PATIENCE)}") == "25\n"
    assert "named arguments" in sh.text("task submit --type double --args [4]")
    jobs.write_text("no")
    assert "jobs.jsonl: line 1" in sh.text(f"task submit --file {jobs}", code=USAGE)


def test_expiry_counts_from_now_despite_a_delay(sh):
    at = int(time.time()) + 3600
    for value in [time.strftime("%FT%TZ", time.gmtime(at)), "3600", "1h"]:
        assert abs(sh(f"task submit --in 10m --expires {value}")["task"]["start_by"] / 1e9 - at) < 60
    assert "--expires-in" in sh.text("task submit --in 1h --expires 5m", code=USAGE)


def test_backoff_changes_only_in_the_named_parts(sh):
    def backoff(line):
        saved = sh(line)
        return saved["schedule"]["task"]["retry_backoff"] if "schedule" in saved else saved["settings"]["default_retry_backoff"]

    expected = {"initial": 7, "cap": 3600, "factor_percent": 200, "jitter_percent": 20}
    sh("schedule upsert night --cron @yearly")
    for command in ["queue set mail", "schedule update night"]:
        sh.text(f"{command} --retry-cap 1h", code=USAGE)
        for _ in range(2):
            key = "--idempotency-key once" if command.startswith("queue") else ""
            sh(f"{command} --backoff exponential --backoff-delay 2s --retry-jitter-percent 20 {key}")
        sh(f"{command} --retry-cap 1h")
        assert backoff(f"{command} --retry-initial 7s") == expected
        assert backoff(f"{command} --backoff fixed") == {**expected, "factor_percent": 100}
        assert backoff(f"{command} --backoff 0") is None
    sh.text("task submit --retry-cap 1h", code=USAGE)
    sh.text("task submit --backoff 1s --backoff-delay 2s", code=USAGE)
    shown = sh.text("schedule update --help")
    assert "[default" not in shown and "--delay" not in shown


def test_scheduled_retrying_and_failed_tasks_are_listed_and_retried_separately(sh):
    scheduled = [sh.submit("--in 5m"), sh.submit("--in 5m --state new --auto-target-state busy")]
    retrying, dead, other = sh.failed("Busy", "1h"), sh.failed("ReadTimeout", -1), sh.failed("Refused", -1)
    assert (sh.listed("--state scheduled"), sh.listed("--state retrying --limit 1")) == (scheduled, [retrying])
    assert "in 5 min" in sh.text("task list --state scheduled")
    assert {"next_run", "Busy"} <= set(sh.text("task list --state retrying").split())
    assert "Refused" in sh.text(f"task logs {other}")
    assert sh("dead list --error timeout")["task"]["uuid"] == dead

    assert sh("task retry --all --state retrying --dry-run")["changed"] == 1
    assert sh("task retry --all --state retrying")["changed"] == 1
    assert sh("task retry -q mail --state failed --error timeout --all")["changed"] == 1
    assert sh.listed("--state waiting") == [retrying, dead]
    assert [sh("task promote --all")["changed"] for _ in range(2)] == [2, 0]
    assert sh("task claim -q mail --state new")["task"]["current_state"] == "busy"
    assert sh("dead purge -q mail --error timeout")["changed"] == 0
    assert sh("queue purge mail --state failed --yes")["changed"] == 1


def test_promotion_covers_several_pages(sh):
    for _ in range(2):
        sh.run("task", "submit-many", stdin=b'{"not_before": "1h"}\n' * 600)
    assert sh("task promote --all --max-tasks 50")["changed"] == 50
    assert sh("task retry --all --state scheduled")["changed"] == 1150


def test_bulk_commands_never_select_more_than_was_meant(sh):
    dead = sh.failed("Refused", -1)
    for verb in ["cancel", "retry"]:
        for options in ["-q mail", f"{dead} --all", "--all --queue=", "--all --error=", "--all --name="]:
            sh.text(f"task {verb} {options}", code=USAGE)
    sh.text("task cancel --all", code=USAGE)
    sh.text("task cancel --all --error Refused --max-tasks 1", code=USAGE)
    sh.submit("--state failed")
    assert [sh("task cancel --all --state failed")["changed"] for _ in range(2)] == [1, 0]
    assert sh.listed("--state dead") == [dead]


def test_worker_serves_a_list_of_queues_with_a_time_limit(sh):
    slow = sh.submit("--payload 600 --max-attempts 1")
    quick = sh("task submit -q sms --payload 0")["task"]["uuid"]
    options = "-q mail -q sms -q push -c 2 --hostname w1 --time-limit 2".split()
    with running(sh, BINARY, "work", *options, "--", "sh", "-c", "exec sleep $(cat)"):
        assert sh(f"task wait {quick}")["task"]["worker"] == "w1"
        assert "time limit" in sh.text(f"task wait {slow}", code=FAILED)
    assert "--keep-result" in sh.text(f"task result {quick}")


def test_a_comma_is_part_of_the_name_of_a_workers_queue(sh):
    other = sh.submit()
    with running(sh, BINARY, "work", "-q", "mail,sms", "true"):
        sh("task submit -q mail,sms --wait")
    assert sh.listed("--state waiting") == [other]


def test_missing_result_is_not_blamed_on_a_flag_that_was_given(sh):
    uuid = sh.submit("--keep-result")
    sh(f"task complete {uuid}")
    assert "--keep-result" not in sh.text(f"task result {uuid}")


def test_queue_commands_show_the_limit_and_latency(sh):
    assert "saved" in sh.text("queue set mail --concurrency 1")
    assert sh("queue set mail --rate-limit 5/min")["limits"][0]["amount"] == 5
    sh.submit()
    shown = sh.text("queue stats mail")
    assert "latency:" in shown and "claims_used" not in shown


def test_errors_name_the_alternative_and_no_unrelated_flag(sh):
    for line, tip in [
        ("task submit --job-id 7", "--unique-key"),
        (f"task get {UNKNOWN} --terminate", "for example"),
        ("task submit --priorty 1", "'--priority'"),
        ("task retry -q mail", "--all"),
        ("task submit -q mail --time-limit 300", "work --time-limit"),
        ("queue clean mail", "--retention"),
        ("work -x", "for example"),
    ]:
        shown = sh.text(line, code=USAGE)
        assert tip in shown and "--format" not in shown and "-- -" not in shown, shown


def test_count_takes_the_filters_of_list_and_reads_all_pages(sh, tmp_path):
    (tmp_path / "jobs").write_text("{}\n" * 1000)
    sh(f"task submit -q mail --file {tmp_path / 'jobs'}")
    sh.failed("timeout", "1h")
    assert sh("task count -q mail") == {"count": 1001}
    assert sh.text("task count --state retrying") == "1\n"


def test_a_submit_shows_its_unfinished_dependencies(sh):
    assert "1 of 1 dependencies" in sh.text(f"task submit --after {sh.submit()}")


def test_json_payloads_of_a_batch_keep_their_integers(sh, tmp_path):
    jobs = tmp_path / "jobs"
    jobs.write_text('{"payload": [18446744073709551617]}')
    sh(f"task submit --file {jobs}")
    assert "[18446744073709551617]" in sh.text("task list --with-payload")


def test_limit_by_run_without_a_period_warns(sh):
    assert "--per 365d" in sh.text("limit set a --by run --unit tokens --amount 9")
    assert "--per 365d" not in sh.text("limit set b --by run --unit tokens --amount 9 --per 1d")
    assert "--per 365d" not in sh.text("limit set b --by run --amount 10")

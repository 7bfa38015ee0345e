"""Questions from support and on-call, answered from the command line."""

import json
import re
import subprocess

import pytest
from servers import BINARY, PATIENCE, environment
from test_cli import FAILED, USAGE
from test_guesses import Shell


@pytest.fixture
def sh(server):
    return Shell(server.port)


def completed(sh, options):
    uuid = sh.submit(f"--priority 9 {options}")
    sh.call("GetNextTask", queue="mail")
    sh.call("CompleteTask", uuid=uuid)
    return uuid


def note(sh, line):
    """The stderr of a command that succeeds without a result."""
    ran = subprocess.run([BINARY, *line.split(), *sh.address], env=environment(), capture_output=True, text=True, timeout=PATIENCE)
    assert (ran.returncode, ran.stdout) == (0, ""), ran.stderr
    return ran.stderr


def fields(text):
    return dict(re.findall(r"^ *(\w[\w ]*): +(.*)$", text, re.MULTILINE))


def test_bulk_retry_affects_only_failed_tasks_and_run_now_only_scheduled_ones(sh):
    late, soon, waiting = sh.submit("--delay 9h"), sh.submit("--delay 1h"), sh.submit()
    dead, retrying, other = sh.failed("502", -1), sh.failed("502", "5h"), sh.failed("404", "6h")
    assert sh.listed("--status scheduled,retrying") == [soon, retrying, other, late]
    assert sh.listed("--status scheduled --newest-first") == [soon, late]
    counts = {"waiting": "1", "running": "0", "scheduled": "2", "retrying": "2", "dead": "1"}
    for command in ["queue get mail", "overview"]:
        assert counts.items() <= fields(sh.text(command)).items()
    assert sh.text("queue list").split() == ["queue", *counts, "settings", "mail", *counts.values()]

    assert "changed: 1 retrying (use --status retrying to include them)\n" in sh.text("task requeue-many --error 404")
    assert sh("task retry --all --dry-run")["changed"] == 3
    assert sh("task retry --all -q mail --error 502")["changed"] == 2
    assert sh.listed("--status waiting") == [waiting, dead, retrying]
    sh(f"task run-now {late}")
    assert sh("task run-now --all")["changed"] == 1
    assert sh.listed("--delayed") == [other]


def test_retry_starts_a_scheduled_task_with_a_note(sh):
    for command, has_note in [("task retry", True), ("retry", True), ("task requeue", False)]:
        uuid = sh.submit("--delay 9h")
        assert (b"task run-now" in sh.run(*command.split(), uuid).stderr) == has_note
        assert sh("task claim -q mail")["task"]["uuid"] == uuid


def test_finished_task_is_found_by_key_and_run_again(sh):
    lost = completed(sh, "--unique-key order-1 --payload first")
    shown = fields(sh.text("task get --unique-key order-1"))
    assert (shown["uuid"], shown["status"], shown["failures"]) == (lost, "completed", "0 (no maximum)")
    assert "queue set mail --payload-retention" in shown["payload_missing"]
    assert re.search("note: .*payload", note(sh, "task list --payload-contains first --or-archived"))
    assert "pass --payload" in sh.text(f"task rerun {lost}", code=FAILED)
    assert fields(sh.text(f"task rerun {lost} --payload edited"))["payload"] == "edited"

    sh("queue set mail --payload-retention 7d")
    kept = completed(sh, "--unique-key order-2 --payload second")
    assert fields(sh.text(f"task get {kept[:8]}…{kept[-8:]}"))["payload"] == "second"
    assert sh.listed("--payload-contains second --or-archived") == [kept]
    assert "run_time" in sh.text("task list --status completed")
    assert "stores no logs" in sh.text("task logs --unique-key order-2")
    assert "has no steps" in note(sh, "task steps --unique-key order-2")
    again = fields(sh.text("task rerun --unique-key order-2"))
    assert again["payload"] == "second" and sh.listed("--unique-key order-2") == [kept, again["uuid"]]
    assert "archive" in sh.text("task get --unique-key order-3", code=FAILED)
    for value, stored in [("off", -1), ("0", -1), ("default", 0)]:
        assert sh(f"queue set mail --payload-retention {value} --yes")["settings"]["payload_retention"] == stored


def test_cancel_by_key_never_guesses(sh):
    completed(sh, "--unique-key k")
    mine, other = sh.submit("--unique-key k"), sh("task submit -q sms --unique-key k")["task"]["uuid"]
    assert "-q" in sh.text("task cancel --unique-key k", code=FAILED)
    for options in ["--unique-key=", "--all --unique-key=", "--all --status=", f"{mine} --unique-key k"]:
        sh.text(f"task cancel -q mail {options}", code=USAGE)
    assert sh("task cancel --all -q mail --unique-key k --dry-run")["changed"] == 1
    assert sh("task cancel -q mail --unique-key k")["task"]["uuid"] == mine
    assert sh.listed("") == [other]


def test_states_appear_only_if_custom_and_are_never_taken_for_a_status(sh):
    dead = sh.failed("502", -1)
    assert "state" not in sh.text("task list") and "working" not in sh.text("stats") + sh.text(f"task history {dead}")
    assert sh("task cancel-many --state failed --dry-run")["changed"] == 0
    custom = sh.submit("--state failed")
    assert fields(sh.text(f"task get {custom}"))["current_state"] == "failed"
    assert "state" in sh.text("task list") and "state" in sh.text("stats")
    assert "custom state" in sh.text("task cancel-many --status failed", code=USAGE)
    waiting = sh.submit()
    assert sh.listed("--status submitted") == [waiting]


def test_purge_by_state_spares_custom_states(sh):
    custom, _ = sh.submit("--state pending"), sh.submit()
    assert sh.listed("--status pending") == [custom]
    for state, changed in [("ready", 0), ("live", 0), ("waiting", 1)]:
        assert sh(f"queue purge mail --state {state} --yes")["changed"] == changed
    assert sh.listed("") == [custom]


def test_state_names_a_status_in_bulk_commands_under_cluster_version_10(start):
    sh = Shell(start("--hold-version", "10").port)
    sh.submit("--delay 9h")
    retrying = sh.failed("502", "5h")
    assert sh("task retry --all --state retrying")["changed"] == 1
    assert sh("queue purge mail --state scheduled --yes")["changed"] == 1
    assert sh("task claim -q mail")["task"]["uuid"] == retrying
    assert sh("task cancel --all --state active --include-in-flight")["changed"] == 1


def test_list_follows_submit_time_for_any_uuid(sh):
    first, second = sh.submit("--uuid ffffffff-0000-4000-8000-000000000000"), sh.submit()
    assert (sh.listed(""), sh.listed("--newest-first")) == ([first, second], [second, first])
    assert sh.listed("--sort uuid") == [second, first]


def test_functions_have_statistics_and_a_history(sh):
    for name in ["charge", "charge", "render"]:
        completed(sh, f"--function {name}")
    note(sh, "stats annotate v2")
    assert re.search(r"charge +mail +2 .*\nrender +mail +1 ", sh.text("stats --functions"))
    assert sum(step["events"]["completed"] for step in sh("stats --function charge")["steps"]) == 2
    assert re.search("run_time_p99.*v2", sh.text("stats --function charge"), re.DOTALL)
    assert "did you mean charge" in sh.text("stats --function chrage")


def test_queue_limits_are_listed_and_deleted_with_the_queue(sh):
    sh("queue set mail --rate-limit 10/s --concurrency 3 --group-by t --fair --weight a=2 --backoff 1s")
    sh("queue set mial --order-by t --due-order --dead-stops-order --payload-retention 1d")
    for command in ["limit list", "queue get mail"]:
        shown = sh.text(command)
        assert re.search("concurrency:? +3", shown) and "mail-rate-limit: 10" in shown
    assert "max_claims" not in sh.text("limit list")
    sh.submit()
    sh("task claim -q mail")
    sh("queue pause mail --reason repair")
    sh.text("queue delete mail", code=USAGE)
    for options in ["--dry-run", "--yes", "--yes --status running --include-in-flight"]:
        assert "deleted" not in sh.text(f"queue delete mail {options}")
        assert sh("queue get mail")["settings"]["paused"]
    removed = fields(sh.text("queue delete mail --yes"))
    assert {"paused": "true", "concurrency": "3", "rate_limit": "10/1s"}.items() <= removed.items()
    ran = sh.run("queue", "delete", "mial", "--yes", "--json")
    assert b"deleted" in ran.stderr and b"order_by" in ran.stderr and json.loads(ran.stdout)["changed"] == 0
    assert sh.text("queue list").split()[7:] == ["mail", *"00000"]
    assert "no limits" in note(sh, "limit list")


def test_causes_take_filters_and_mention_retrying_tasks(sh):
    for error, retry_after in [("Timeout", -1), ("Refused", -1), ("Timeout", "1h")]:
        sh.failed(error, retry_after)
    assert "1 retrying; add --retried" in sh.text("dead causes")
    found = sh("dead causes --error timeout --retried --since 1h")
    assert [(one["dead"], one["retried"]) for one in found["over_all_queues"]] == [(1, 1)]
    assert "Refused" not in json.dumps(found)


def test_cancel_of_a_run_without_live_tasks_says_so(sh):
    completed(sh, "--run night")
    assert "no live tasks" in note(sh, "runs cancel night")


def test_tasks_are_found_by_argument_and_moved_or_rescheduled(sh):
    running, wanted, other = (sh.submit(f'--payload {{"order":{order}}}') for order in [4711, 4711, 47110])
    sh("task claim -q mail")
    assert sh.listed("--arg order=4711") == [running, wanted]
    assert "no dead task matches" in note(sh, "dead causes --arg order=4711")
    assert "corndogs: " in sh.text("task cancel --all --arg id=4711 --dry-run").split("corndogs: dry run")[0]
    assert "not moved: running" in sh.text(f"task update {running} --move-to slow", code=FAILED)
    assert "skipped:\n  running: 1\n" in sh.text("task update --all --arg order=4711 --move-to slow")
    assert sh.listed("-q slow") == [wanted]
    sh(f"task update {other} --reschedule 2h")
    assert sh.listed("--status scheduled") == [other]


def test_move_and_reschedule_combine_with_other_changes(sh):
    uuid = sh.submit()
    task = sh(f"task update {uuid} --move-to slow --priority 3 --payload new")["task"]
    assert (task["queue"], task["priority"], task["payload"]) == ("slow", 3, "bmV3")
    assert sh("task update --all -q slow --reschedule 2h --new-state paid")["changed"] == 1
    assert sh.listed("--status scheduled --state paid") == [uuid]


def test_paused_function_is_listed_until_it_is_resumed_or_its_queue_deleted(sh):
    uuid = sh.submit("--function send")
    sh("queue pause mail --function send --reason outage")
    for line in ["queue list", "queue get mail", "stats functions", f"task get {uuid}"]:
        assert re.search(r"send.*: outage", sh.text(line)), line
    assert "the function send is paused" in note(sh, "task claim -q mail")
    assert "sned is not paused" in sh.text("queue resume mail --function sned")
    assert "paused" not in sh.text("queue resume mail --function send")
    sh("queue pause mail --function send")
    sh("queue delete mail --yes")
    assert "paused" not in sh.text("queue list")


def test_a_replacing_submit_waits_for_its_own_task_behind_another_functions(sh):
    options = "--unique-key k --unique-mode replace --metadata function="
    sh.submit(options + "charge")
    sh("task claim -q mail")
    waiting = sh.submit(options + "reserve")
    line = f"task submit -q mail --payload x --wait=1s {options}reserve"
    ran = subprocess.run([BINARY, *line.split(), *sh.address], env=environment(), capture_output=True, text=True, timeout=PATIENCE)
    assert f"waiting for task {waiting}" in ran.stderr

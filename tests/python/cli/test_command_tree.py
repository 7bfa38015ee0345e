"""The noun-verb commands, and their confirmations."""

import base64
import json
import os
import pty
import re
import subprocess

import pytest
from servers import BINARY, PATIENCE, environment
from test_cli import FAILED, USAGE, Cli
from test_cli_incidents import until

TASK = "01900000-0000-7000-8000-000000000001"


@pytest.fixture
def cli(server):
    return Cli(server.port)


def submit(cli, *options):
    return cli.task("task", "submit", "-q", "mail", *options)["uuid"]


def dead_task(cli):
    uuid = cli.call("SubmitTask", queue="mail", maxAttempts=1, priority=9)["task"]["uuid"]
    cli.call("GetNextTask", queue="mail")
    cli.call("FailTask", uuid=uuid, message="no route")
    return uuid


def test_task_requeue_makes_one_dead_or_delayed_task_claimable(cli):
    dead, other = dead_task(cli), dead_task(cli)
    delayed = submit(cli, "--delay", "1h", "--state", "new", "--auto-target-state", "busy")
    assert cli.task("task", "retry", dead)["current_state"] == "submitted"
    assert cli.task("task", "get", other)["current_state"] == "dead"
    cli.run("task", "requeue", delayed)
    assert cli.task("task", "claim", "-q", "mail", "--state", "new")["current_state"] == "busy"

    assert b"--include-in-flight" in cli.run("task", "requeue", delayed, code=FAILED).stderr
    assert cli.task("task", "requeue", delayed, "--include-in-flight")["current_state"] == "new"
    cli.run("task", "cancel", delayed)
    assert b"the task is canceled" in cli.run("task", "requeue", delayed, code=FAILED).stderr
    assert b"no task has" in cli.run("task", "requeue", TASK, code=FAILED).stderr
    assert b"uuid" in cli.run("task", "requeue", "", code=FAILED).stderr
    assert cli.task("task", "get", other)["current_state"] == "dead"


def test_delays_and_retries_are_counted_as_in_other_job_queues(cli):
    task = cli.task("task", "submit", "--countdown", "60", "--max-retries", "2", "--backoff", "exponential")
    assert 30 < (task["not_before"] - task["submit_time"]) / 1e9 <= 60
    assert (task["max_attempts"], task["retry_backoff"]["initial"]) == (3, 1)
    assert cli.json("queue", "set", "mail", "--retries", "0")["settings"]["default_max_attempts"] == 1


def test_dead_tasks_are_selected_by_age_and_number(cli):
    first, second, _ = dead_task(cli), dead_task(cli), dead_task(cli)
    lines = cli.run("dead", "list", "--limit", "2", "--json").stdout.splitlines()
    assert [json.loads(line)["task"]["uuid"] for line in lines] == [first, second]
    cli.run("dead", "purge", "--older-than", "0", code=USAGE)
    cli.run("dead", "purge", "-q", "", "--older-than", "0s", code=USAGE)
    assert b"is not dead" in cli.run("dead", "retry", submit(cli, "--delay", "1h"), code=FAILED).stderr
    assert cli.json("dead", "purge", "--older-than", "1h")["changed"] == 0
    assert cli.json("queue", "purge", "mail", "--older-than", "1h", "--yes")["changed"] == 0
    cutoff = str(cli.task("task", "get", second)["update_time"])
    assert cli.json("dead", "purge", "--older-than", cutoff)["changed"] == 1
    assert cli.json("dead", "retry", "-q", "mail", "--all")["changed"] == 2


def test_common_state_names_are_translated_only_for_listing_and_only_if_unused(cli):
    def listed(*options):
        return [one["task"]["uuid"] for one in cli.json("task", "list", *options)["tasks"]]

    dead, delayed, waiting = dead_task(cli), submit(cli, "--delay", "1h"), submit(cli)
    assert (listed("--state", "failed"), listed("--state", "scheduled")) == ([dead], [delayed])
    assert listed("--state", "waiting") == [waiting]
    cli.run("task", "claim", "-q", "mail")
    assert listed("--state", "active") == [waiting]
    cli.run("task", "complete", waiting)
    assert listed("--state", "completed") == [waiting]

    assert listed("--current-state", "failed") == []
    assert cli.json("task", "cancel-many", "--state", "failed")["changed"] == 0
    assert b"states in use: dead, submitted" in cli.run("task", "list", "--state", "x", "-o", "json").stderr
    own = submit(cli, "--state", "failed")
    assert listed("--state", "failed") == [own]


def test_queue_list_merges_queues_with_tasks_and_with_settings_across_pages(cli):
    names = [f"q{number:03}" for number in range(250)]
    cli.run("task", "submit-many", stdin="".join(f'{{"queue": "{name}"}}\n' for name in names).encode())
    dead_task(cli)
    cli.run("queue", "set", "q100-idle", "--concurrency", "5")
    listed = {queue["queue"]: queue for queue in cli.json("queue", "ls")["queues"]}
    assert list(listed) == sorted([*names, "mail", "q100-idle"])
    assert (listed["q249"]["waiting"], listed["mail"]["dead"], listed["q100-idle"]["max_in_flight"]) == (1, 1, 5)
    page = cli.json("queue", "list", "--after", "q099", "--limit", "2")
    assert ([queue["queue"] for queue in page["queues"]], page["more"]) == (["q100", "q100-idle"], True)
    assert not cli.json("queue", "list", "--after", "q247", "--limit", "2")["more"]
    assert cli.json("queue", "describe", "mail")["dead"] == 1


def test_each_rate_limit_replaces_the_previous_one(server):
    cli = Cli(server.port)

    def set_rate(rate):
        cli.run("queue", "set", "mail", "--rate-limit", rate)
        queue = cli.json("queue", "get", "mail")
        return queue["settings"]["max_claims_per_s"], [(one["amount"], one["per"]) for one in queue["limits"]]

    cli.call("SubmitTasks", tasks=[{"queue": "mail"}] * 5)
    assert set_rate("10/s") == (10, [(10, 1)])
    assert set_rate("100/min") == (0, [(100, 60)])
    assert set_rate("3/h") == (0, [(3, 3600)])
    assert set_rate("2/h") == (0, [(2, 3600)])
    assert len(cli.json("task", "claim-many", "-q", "mail", "--max-tasks", "5")["tasks"]) == 2
    assert set_rate("5/s") == (5, [(5, 1)])
    assert set_rate("1/d") == (0, [(1, 86400)])
    cli.run("queue", "set", "mail", "--rate-limit", "1/400d", code=FAILED)
    cli.run("queue", "set", "mail", "--rate-limit", "9/min", "--max-in-flight=2000000000000", code=FAILED)
    assert cli.json("queue", "list")["queues"][0]["rate_limit"] == {"amount": 1, "per": 86400}
    assert [(one["amount"], one["per"]) for one in cli.json("queue", "get", "mail")["limits"]] == [(1, 86400)]
    assert set_rate("off") == (0, [])


def test_rate_limit_gets_another_name_if_its_usual_one_is_taken(cli):
    submit(cli)
    cli.run("limit", "set", "mail-rate-limit", "-q", "mail", "--by", "tenant", "--amount", "2")
    [own] = cli.json("queue", "set", "mail", "--rate-limit", "10/s")["limits"]
    assert {limit["name"]: limit["amount"] for limit in cli.json("limit", "list")["limits"]} == {"mail-rate-limit": 2, own["name"]: 10}
    cli.run("queue", "set", "mail", "--rate-limit", "off")
    queue = cli.json("queue", "get", "mail")
    assert (queue["settings"]["max_claims_per_s"], [limit["amount"] for limit in queue["limits"]]) == (0, [2])


def at_terminal(cli, answer, *words):
    """Runs a command with a terminal as stdin and stderr, and returns its exit code and what the terminal shows."""
    ours, theirs = pty.openpty()
    os.write(ours, answer)
    command = [BINARY, *words, *cli.address]
    ran = subprocess.run(
        command, stdin=theirs, stderr=theirs, stdout=subprocess.PIPE, env=environment(), timeout=PATIENCE, check=False
    )
    os.write(theirs, b"END")
    shown = b""
    while not shown.endswith(b"END"):
        shown += os.read(ours, 4096)
    os.close(ours)
    os.close(theirs)
    return ran.returncode, shown.decode()


@pytest.mark.parametrize("words", ["queue purge mail", "task cancel-many -q mail --everything", "runs cancel night"])
def test_destructive_commands_show_the_count_and_ask_at_a_terminal(cli, words):
    uuids = [task["uuid"] for task in cli.call("SubmitTasks", tasks=[{"queue": "mail", "run": "night"}] * 2)["tasks"]]
    for answer in [b"\n", b"no\n", b"\x04"]:
        code, shown = at_terminal(cli, answer, *words.split())
        assert code == FAILED and re.search(r"Cancel .*2 tasks.*\? \[y/N\] .*nothing was done", shown), shown
    assert cli.json("queue", "counts")["total_task_count"] == 2
    assert at_terminal(cli, b"y\n", *words.split())[0] == 0
    ended = run_json(cli, "task", "get", uuids[1], "--wait", "30s")
    assert ended["task"]["current_state"] == "canceled"


@pytest.mark.parametrize(("words", "in_script"), [("dead purge --all", ""), ("queue set mail --dead-retention 1s", "--yes")])
def test_surprising_deletions_ask_at_a_terminal(start, clock, words, in_script):
    cli = Cli(start(clock=clock).port)
    uuid = submit(cli)
    cli.run("task", "claim", "-q", "mail")
    cli.run("task", "fail", uuid, "--retry-after", "-1")
    # A retention asks only if it deletes something.
    clock.advance(2)
    until(lambda: cli.json("task", "list", "--status", "dead", "--older-than", "1s").get("tasks"))
    code, shown = at_terminal(cli, b"n\n", *words.split())
    assert code == FAILED and "nothing was done" in shown, shown
    assert cli.json("overview")["dead"] == 1
    cli.run(*words.split(), *in_script.split())
    until(lambda: not cli.json("overview")["dead"])


def test_misspelled_name_gets_a_hint(cli):
    submit(cli, "--function", "shop.tasks.send_mail")
    for words, hint in [
        ("queue pause mail --function send_mail", "shop.tasks.send_mail"),
        ("task list --function shop.tasks.send_mial", "shop.tasks.send_mail"),
        ("task cancel --all -q mail --function send_mail", "shop.tasks.send_mail"),
        ("task update --all -q mail --move-to mial", "mail"),
    ]:
        ran = subprocess.run([BINARY, *words.split(), *cli.address], capture_output=True, text=True, env=environment(), check=True)
        assert re.search(f"did you mean .?{hint}", ran.stderr), ran


def run_json(cli, *words):
    """The output of a command, whatever its exit code."""
    command = [BINARY, *words, *cli.address, "-o", "json"]
    return json.loads(subprocess.run(command, capture_output=True, env=environment(), check=False).stdout)


def test_confirmed_commands_and_the_purge_of_one_queues_dead_tasks_do_not_ask(cli):
    # A run is canceled in the background, so that comes last.
    for words in ["task cancel-many -q mail --everything --yes", "dead purge -q mail", "runs cancel night --yes"]:
        cli.call("SubmitTask", queue="mail", run="night")
        code, shown = at_terminal(cli, b"n\n", *words.split())
        assert code == 0 and "[y/N]" not in shown, (words, shown)


def test_queue_purge_needs_yes_without_a_terminal_and_spares_other_tasks(cli):
    dead_task(cli)
    in_flight, _, _ = submit(cli), submit(cli), submit(cli, "--delay", "1h")
    cli.run("task", "claim", "-q", "mail")
    cli.run("task", "submit", "-q", "mail-2")
    assert b"would cancel 3 tasks" in cli.run("queue", "purge", "mail", stdin=b"y\n", code=USAGE).stderr
    assert b"--retention" in cli.run("queue", "purge", "mail", "--state", "completed", "-y", code=USAGE).stderr
    cli.run("queue", "purge", "", "--yes", code=USAGE)
    assert b"did you mean mail" in cli.run("queue", "purge", "mial", "--yes", code=FAILED).stderr
    assert cli.json("queue", "purge", "mail", "--yes")["changed"] == 3
    assert cli.json("queue", "counts")["queue_counts"] == {"mail": 1, "mail-2": 1}
    assert cli.task("task", "get", in_flight)["current_state"] == "submitted-working"


SCHEDULE = {
    "--cron": ("0 3 1 1 *", "@yearly"),
    "--time-zone": ("Europe/Berlin", "Asia/Tokyo"),
    "--missed": ("all", "last"),
    "--queue": ("reports", "other"),
    "--timeout": ("50", "60"),
    "--payload": ("daily", ""),
    "--priority": ("3", "0"),
    "--unique-key": ("one", "two"),
    "--metadata": ("tenant=a", "tenant=b"),
    "--cost": ("tokens=1", "tokens=2"),
    "--claim-timeout": ("30", "0"),
    "--max-attempts": ("4", "off"),
    "--retry-initial": ("5", "0"),
    "--expires-in": ("600", "off"),
    "--run": ("night", "day"),
    "--state": ("new", "fresh"),
}


def test_schedule_update_pause_and_resume_change_only_what_is_named(cli):
    def definition(verb, name, options):
        schedule = cli.json("schedule", verb, name, *(word for pair in options.items() for word in pair))["schedule"]
        return {key: schedule[key] for key in ["cron", "time_zone", "paused", "missed", "task"]}

    options = {flag: first for flag, (first, _) in SCHEDULE.items()}
    created = definition("create", "nightly", options)
    assert base64.b64decode(created["task"]["payload"]) == b"daily"
    assert b"already exists" in cli.run("schedule", "create", "nightly", "--cron", "@daily", code=FAILED).stderr
    assert definition("pause", "nightly", {}) == {**created, "paused": True}
    assert definition("resume", "nightly", {}) == created
    for flag, (_, second) in SCHEDULE.items():
        options[flag] = second
        assert definition("update", "nightly", {flag: second}) == definition("set", "expected", options), flag
    cli.run("schedule", "update", "nightly", "--auto-target-state", "busy")
    assert definition("update", "nightly", {"--state": "fresh"})["task"]["auto_target_state"] == "busy"
    for verb in ["pause", "resume", "update"]:
        assert b"did you mean nightly" in cli.run("schedule", verb, "nihgtly", code=FAILED).stderr

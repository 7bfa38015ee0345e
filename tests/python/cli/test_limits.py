"""Limits, turns, order and timed pauses, as people type them."""

import contextlib
import json
import signal
import subprocess

import pytest
from polling import until
from servers import BINARY, environment, free_ports
from test_cli import FAILED, USAGE, Cli


@pytest.fixture
def cli(start, clock):
    return Cli(start(clock=clock).port)


def submit(cli, queue, *more, **metadata):
    if not more:
        return cli.call("SubmitTask", queue=queue, metadata=metadata)["task"]["uuid"]
    pairs = [part for pair in metadata.items() for part in ("--metadata", "=".join(pair))]
    return cli.task("task", "submit", "-q", queue, *pairs, *more)["uuid"]


def claim(cli, queue):
    """The uuid of the next task; none if there is none."""
    task = cli.call("GetNextTask", queue=queue, worker="me").get("task")
    return task and task["uuid"]


def said(cli, *command, **rest):
    return cli.run(*command, **rest).stdout.decode()


def uses(cli, limit):
    return {one["key"]: one for one in cli.json("limit", "list", limit)["uses"]}


@contextlib.contextmanager
def work(cli, queue, script, *options):
    """A worker whose program is a shell script."""
    command = [BINARY, "work", "-q", queue, *options, *cli.address, "--", "sh", "-c", script]
    worker = subprocess.Popen(command, stderr=subprocess.PIPE, env=environment())
    try:
        yield worker
    finally:
        worker.kill()
        worker.communicate()


def is_over(cli, task):
    return cli.call("GetTask", uuid=task).get("isArchived")


def test_each_customer_has_an_amount_of_its_own(cli):
    cli.run("limit", "set", "exports", "-q", "exports", "--by", "customer", "--amount", "2")
    acme = [submit(cli, "exports", customer="acme") for _ in range(3)]
    globex = submit(cli, "exports", customer="globex")
    assert [claim(cli, "exports") for _ in range(4)] == [*acme[:2], globex, None]
    why = said(cli, "task", "get", acme[2])
    assert " for `exports` of acme: needs 1, 0 of 2 remaining; capacity is released when an in-flight task ends" in why
    none = subprocess.run(
        [BINARY, "task", "claim", "-q", "exports", *cli.address], capture_output=True, check=False, env=environment()
    )
    assert b"no remaining capacity in limit `exports` of acme" in none.stderr
    listed = said(cli, "limit", "list", "exports").splitlines()
    assert listed[0] == "exports: 2 at a time for each customer, in exports"
    assert [line.split()[:5] for line in listed[2:]] == [["acme", "2", "2", "0", "1"], ["globex", "2", "1", "0", "0"]]
    cli.run("task", "complete", acme[0])
    assert claim(cli, "exports") == acme[2]
    cli.run("limit", "remove", "exports")
    cli.run("limit", "list", "exports", code=FAILED)


def test_whoever_operates_needs_no_look(start, tmp_path):
    access = tmp_path / "access.toml"
    access.write_text('[anybody]\nmay = [{ roles = ["operate"], queues = ["*"] }]\n', encoding="utf-8")
    cli = Cli(start("--access", str(access)).port)
    cli.run("limit", "set", "exports", "-q", "exports", "--amount", "2")
    cli.run("limit", "set", "exports", "--amount", "3")
    assert "3 at a time" in said(cli, "limit", "remove", "exports")
    cli.run("limit", "remove", "exports", code=FAILED)


def test_tokens_are_reserved_and_then_corrected(cli):
    cli.run("limit", "set", "org", "-q", "chat", "--by", "org", "--unit", "tokens", "--amount", "10000", "--per", "1d")
    first = submit(cli, "chat", "--cost", "tokens=9000", org="acme")
    large = submit(cli, "chat", "--cost", "tokens=8000", org="acme")
    small = submit(cli, "chat", "--cost", "tokens=10", org="acme")
    assert (claim(cli, "chat"), claim(cli, "chat")) == (first, None)
    why = said(cli, "task", "get", small)
    assert " for `org` of acme: needs 10 tokens, 1,000 of 10,000 remaining" in why
    assert f"task {large} is first in line, and needs 8,000" in why
    done = said(cli, "task", "complete", first, "--used", "tokens=1500")
    assert "costs:             9,000 tokens" in done
    assert "used:              1,500 tokens" in done
    assert (claim(cli, "chat"), claim(cli, "chat")) == (large, small)
    assert uses(cli, "org")["acme"]["spent"] == 1500
    refused = cli.run("task", "submit", "-q", "chat", "--metadata", "org=acme", "--cost", "tokens=10001", code=FAILED)
    assert b"10001 tokens" in refused.stderr
    assert b"10000" in refused.stderr


def test_many_tasks_say_what_they_cost(cli):
    cli.run("limit", "set", "pages", "-q", "scans", "--unit", "pages", "--amount", "100", "--per", "1h")
    lines = b'{"queue": "scans", "costs": {"pages": 20}}\n{"queue": "scans", "costs": {"pages": "30"}}\n'
    tasks = cli.json("task", "submit-many", stdin=lines)["tasks"]
    assert [task["costs"] for task in tasks] == [{"pages": 20}, {"pages": 30}]
    assert len(cli.json("task", "claim-many", "-q", "scans", "--max-tasks", "5")["tasks"]) == 2
    ends = "".join(json.dumps({"uuid": task["uuid"], "used": {"pages": 7}}) + "\n" for task in tasks)
    cli.run("task", "complete-many", stdin=ends.encode())
    assert uses(cli, "pages")[""]["spent"] == 14


def test_a_429_pauses_a_limit_and_uses_up_no_attempt(cli, clock):
    cli.run("limit", "set", "openai", "-q", "ask", "-q", "agents")
    limited = submit(cli, "ask", "--max-attempts", "1")
    other = submit(cli, "agents")
    claim(cli, "ask")
    failure = ["task", "fail", limited, "--retry-after", "10m", "--pause-limit", "openai", "--not-tried"]
    assert cli.task(*failure)["current_state"] == "submitted"
    assert claim(cli, "agents") is None
    assert "`openai` is paused until" in said(cli, "task", "get", other)
    clock.advance(600)
    assert cli.task("task", "claim", "-q", "agents", "--wait-ms", "30s")["uuid"] == other
    submit(cli, "agents")
    cli.run("limit", "pause", "openai", "--for", "1h", "--reason", "the bill is open")
    assert "paused until" in said(cli, "limit", "list", "openai")
    assert claim(cli, "agents") is None
    assert "the bill is open" in said(cli, "limit", "list")
    cli.run("limit", "resume", "openai")
    assert claim(cli, "agents")


def test_resuming_a_limit_ends_the_pause_that_a_worker_asked_for(cli):
    cli.run("limit", "set", "openai", "-q", "ask")
    tasks = [submit(cli, "ask") for _ in range(2)]
    cli.run("task", "fail", claim(cli, "ask"), "--retry-after", "1h", "--pause-limit", "openai")
    assert claim(cli, "ask") is None
    cli.run("limit", "resume", "openai")
    assert claim(cli, "ask") == tasks[1]


def test_a_paused_key_is_listed_although_it_has_no_tasks(cli):
    cli.run("limit", "set", "calls", "-q", "mail", "--by", "customer", "--amount", "5")
    cli.run("limit", "pause", "calls", "--key", "acme", "--for", "1h")
    assert uses(cli, "calls")["acme"]["paused_until"]


def test_a_limit_that_nobody_knows_is_named(cli):
    cli.run("limit", "set", "openai", "-q", "ask")
    for name, told in [("opnai", b"limit `opnai` does not exist"), ("openai", b"")]:
        submit(cli, "ask")
        failed = cli.run("task", "fail", claim(cli, "ask"), "--retry-after", "1h", "--pause-limit", name)
        assert told in failed.stderr
        assert bool(told) == bool(failed.stderr)


def test_a_program_reports_what_it_used(cli):
    cli.run("limit", "set", "answers", "-q", "answers", "--unit", "tokens", "--amount", "100", "--per", "1h")
    task = submit(cli, "answers", "--cost", "tokens=90", "--keep-result")
    with work(cli, "answers", """echo '{"used": {"tokens": 12}}' > "$CORNDOGS_TASK_REPORT"; printf 42"""):
        assert said(cli, "task", "get", task, "--wait", "30s").strip() == "42"
    assert uses(cli, "answers")[""]["spent"] == 12


def test_work_counts_whatever_its_report_says(cli):
    reports = ["tokens=5", '{"used": {"tokens": -5}}', '{"tokens": 5}']
    tasks = [submit(cli, "odd", "--max-attempts", "1", "--payload", report) for report in reports]
    with work(cli, "odd", 'cat > "$CORNDOGS_TASK_REPORT"') as worker:
        until(lambda: all(is_over(cli, task) for task in tasks))
        worker.send_signal(signal.SIGTERM)
        told = worker.stderr.read().decode()
    assert all(f"{task}: ignoring the program's report" in told for task in tasks), told
    assert "3 completed, 0 failed" in told


def test_a_program_pauses_a_limit(cli):
    cli.run("limit", "set", "maps", "-q", "routes")
    task = submit(cli, "routes", "--max-attempts", "1")
    report = '{"retry_after": "1h", "pause_limits": ["maps"], "not_tried": true}'
    with work(cli, "routes", f"echo '{report}' > \"$CORNDOGS_TASK_REPORT\"; echo 429 >&2; exit 1") as worker:
        until(lambda: uses(cli, "maps")[""]["paused_until"])
        worker.terminate()
        assert b"0 completed, 1 failed" in worker.stderr.read()
    failed = cli.task("task", "get", task)
    assert (failed["current_state"], failed["last_error"]) == ("submitted", "429")


def test_what_a_killed_worker_held_comes_back(cli, clock):
    cli.run("limit", "set", "single", "-q", "single", "--amount", "1")
    first, second = submit(cli, "single"), submit(cli, "single")
    with work(cli, "single", "sleep 600", "--lease", "10m") as worker:
        until(lambda: uses(cli, "single")[""]["reserved"] == 1)
        assert claim(cli, "single") is None
        worker.kill()
    clock.advance(600)
    again = cli.task("task", "claim", "-q", "single", "--wait-ms", "30s")["uuid"]
    assert again == first
    assert claim(cli, "single") is None
    cli.run("task", "complete", first)
    assert claim(cli, "single") == second


def test_an_order_names_the_task_that_must_end_first(cli):
    cli.run("queue", "set", "ledger", "--order-by", "account")
    first, second = (submit(cli, "ledger", account="7") for _ in range(2))
    other = submit(cli, "ledger", account="8")
    assert [claim(cli, "ledger") for _ in range(3)] == [first, other, None]
    why = said(cli, "task", "get", second)
    assert f"tasks with account=7 are processed sequentially: {first} (claimed by me) must finish first" in why
    cli.run("task", "fail", first, "--retry-after", "1h")
    assert f"{first} (retrying) must finish first" in said(cli, "task", "get", second)
    assert "order_by: account" in said(cli, "queue", "get", "ledger")
    cli.run("queue", "set", "ledger", "--order-by", "")
    assert claim(cli, "ledger") == second


def test_customers_take_turns_by_their_weights(cli):
    cli.run("queue", "set", "fair", "--group-by", "customer", "--fair", "--weight", "acme=2")
    mine = {submit(cli, "fair", customer="acme") for _ in range(6)}
    for _ in range(3):
        submit(cli, "fair", customer="globex")
    turns = [claim(cli, "fair") in mine for _ in range(6)]
    assert turns.count(True) == 4, turns
    assert "weights:  acme=2" in said(cli, "queue", "get", "fair")
    settings = cli.json("queue", "set", "fair", "--fair=false", "--weight", "acme=0")["settings"]
    assert (settings["fair"], settings["weights"]) == (False, {})


def test_a_queue_is_paused_for_a_time(cli, clock):
    task = submit(cli, "otp")
    assert "provider is down" in said(cli, "queue", "pause", "otp", "--for", "10m", "--reason", "provider is down")
    why = said(cli, "task", "get", task)
    assert "its queue is paused until" in why
    assert "provider is down" in why
    clock.advance(600)
    assert cli.task("task", "claim", "-q", "otp", "--wait-ms", "30s")["uuid"] == task


MISTAKES = [
    ("limit set l --amount 100/m", USAGE, "--amount 100 --per 1m"),
    ("limit set l --amount 100k", USAGE, "write 100000"),
    ("limit set l --amount 5 --per minute", USAGE, "write 1m"),
    ("limit set l --amout 5", USAGE, "--amount"),
    ("limt", USAGE, "limit"),
    ("limit set user -q crossed --by user --amount 5", FAILED, "--by"),
    ("limit set nested -q crossed --by org --by user --amount 5 --for acme=9", FAILED, "org/user"),
    ("limit set org --per 1h", FAILED, "a different name"),
    ("limit pause org --key acme/ann --for 5s", FAILED, "org"),
    ("limit set whole -q whole --amount 5 --for acme=9", FAILED, "without --by"),
    ("limit pause nobody --for 5s", FAILED, "limit not found"),
    ("limit remove nobody", FAILED, "limit not found"),
    ("queue set turns --fair", FAILED, "group_by"),
    ("task fail u --pause-limit org", USAGE, "--retry-after"),
    ("task submit --cost 5000", USAGE, "tokens=5000"),
]


def test_a_mistake_is_named_with_the_way_out(cli):
    cli.run("limit", "set", "org", "-q", "crossed", "--by", "org", "--amount", "5")
    for command, code, words in MISTAKES:
        assert words in cli.run(*command.split(), code=code).stderr.decode(), command


def test_shells_and_manuals_know_the_commands(tmp_path):
    cli = Cli(free_ports(1)[0])
    assert "limit" in said(cli, "completions", "bash", address=[])
    cli.run("man", "--out", str(tmp_path), address=[])
    assert {path.name for path in tmp_path.glob("corndogs-limit-*")} >= {
        f"corndogs-limit-{name}.1" for name in ("set", "list", "pause", "resume", "delete")
    }

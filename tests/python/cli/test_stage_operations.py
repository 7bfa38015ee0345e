"""An operator pauses one stage of a pipeline, finds the tasks that died there, and retries them."""

import re
import subprocess

import pytest
from polling import until
from servers import BINARY, PATIENCE, environment
from test_cli import USAGE
from test_daily_use import note
from test_guesses import Shell
from test_limits import work
from test_on_call import Node


class Pipeline(Shell, Node):
    """The queue `orders`, whose tasks pass the states `new` and `paid`."""

    def order(self, state, options=""):
        return self(f"task submit -q orders --state {state} {options}")["task"]["uuid"]

    def dead_order(self, state):
        uuid = self.order(state, "--max-attempts 1 --priority 9")
        self(f"task claim -q orders --state {state}")
        self(f"task fail {uuid} --message refused")
        return uuid

    def state(self, uuid):
        return self(f"task get {uuid}")["task"]["current_state"]

    def await_workers(self, count):
        until(lambda: self("worker list")["connected"] == count)


@pytest.fixture
def sh(start, clock):
    return Pipeline(start(clock=clock).port)


def test_paused_state_is_listed_until_it_is_resumed_or_its_queue_deleted(sh):
    uuid = sh.order("paid")
    assert "warning" not in sh.text("queue pause orders --state paid --reason outage")
    for line in ["queue list", "queue get orders", f"task get {uuid}"]:
        assert re.search(r"paid.*: outage", sh.text(line)), line
    assert "the state paid is paused" in note(sh, "task claim -q orders --state paid")
    assert "piad is not paused" in sh.text("queue resume orders --state piad")
    assert "paused" not in sh.text("queue resume orders --stage paid")
    marks = [mark["text"] for mark in sh.call("GetHistory", queue="orders")["marks"]]
    assert sorted(marks) == ["orders: state paid paused", "orders: state paid resumed"]

    assert re.search(r"warning: no task has waited in the state piad.*paid", sh.text("queue pause orders --stage piad"))
    sh.run("queue", "pause", "orders", "--state", "", code=USAGE)
    sh.text("queue pause orders --state paid --function pack", code=USAGE)
    sh("queue delete orders --yes")
    assert "paused" not in sh.text("queue list")


@pytest.mark.parametrize("is_timed", [False, True])
def test_paused_stage_leaves_the_only_slot_to_others_and_its_worker_wakes_afterwards(sh, clock, is_timed):
    sh("queue set orders --concurrency 1")
    with work(sh, "orders", "true", "--state", "paid"), work(sh, "orders", "true", "--state", "new", "--next-state", "paid"):
        sh.await_workers(2)
        sh("queue pause orders --state paid" + (" --for 20s" if is_timed else ""))
        orders = [sh.order("paid", "--priority 9"), *(sh.order("new") for _ in range(3))]
        until(lambda: all(sh.state(uuid) == "paid" for uuid in orders))
        if is_timed:
            clock.advance(19)
        else:
            sh("queue resume orders --state paid")
        until(lambda: all(sh.state(uuid) == "completed" for uuid in orders))


def test_requeued_and_due_tasks_wait_for_the_resume_in_their_own_stage(sh, clock):
    other, dead, delayed = sh.dead_order("new"), sh.dead_order("paid"), sh.order("paid", "--delay 1h")
    sh("queue pause orders --state paid")
    sh("dead requeue -q orders --stage paid")
    clock.advance(3601)
    assert sh.call("GetNextTask", queue="orders", currentState="paid") == {}
    sh("queue resume orders --state paid")
    assert [sh("task claim -q orders --state paid")["task"]["uuid"] for _ in range(2)] == [dead, delayed]
    assert sh.state(other) == "dead"


def test_dead_tasks_name_their_stage(sh):
    plain = sh.dead_order("submitted")
    for line in ["dead list", "dead causes", "overview"]:
        assert "stage" not in sh.text(line).lower(), line
    sh(f"task cancel {plain}")

    uuids = [sh.dead_order(state) for state in ["paid", "paid", "new"]]
    for line in ["dead list", "task list"]:
        assert re.search(rf"^{uuids[0]} .* paid$", sh.text(line), re.MULTILINE), line
    assert "stage paid 2, new 1" in sh.text("dead causes")
    sh("dead requeue -q orders --stage new")
    assert "stage paid 2;" in sh.text("dead causes").replace("\n", ";")


def test_incident_of_a_dead_task_names_its_stage(sh):
    sh.order("paid")
    sh("task update-many -q orders --state paid --new-state dead")
    until(lambda: "1 task is dead in orders (stage paid)" in sh.text("overview"))


def test_connected_workers_show_only_custom_stages(sh):
    with work(sh, "mail", "true"):
        sh.await_workers(1)
        assert "stage" not in sh.text("worker list").lower()
        with work(sh, "orders", "true", "--state", "paid"):
            sh.await_workers(2)
            assert re.search(r"orders .* paid$", sh.text("worker list"), re.MULTILINE)


def test_stage_settings_are_set_shown_and_deleted_separately(sh):
    kept, _ = sh.order("new"), sh.order("paid")
    sh("queue set orders --max-attempts 9")
    sh("queue set orders --stage new --max-attempts 3")
    sh("queue set orders --stage paid --retry-initial 5s --concurrency 2")
    sh("queue set orders --stage paid --retry-cap 1m")
    assert re.search(r"stage paid:\n +retry_backoff: +5s, times 2 up to 1m\n +concurrency: +2\n", sh.text("queue get orders"))
    assert "remove its settings" in sh.text("queue delete orders --stage paid", code=USAGE)
    assert "removed the settings of stage paid" in sh.text("queue delete orders --stage paid --yes")
    assert sh("settings export") == {"queue": {"orders": {"max-attempts": 9, "stage": {"new": {"max-attempts": 3}}}}}
    assert sh.state(kept) == "new"
    sh("queue delete orders --yes")
    assert sh("settings export") == {}


def test_misplaced_flags_are_rejected_and_unknown_stages_reported(sh):
    sh.order("paid")
    assert "--group-by is a setting of the whole queue" in sh.text("queue set orders --stage paid --group-by org", code=USAGE)
    assert "--max-wait is a setting of a stage" in sh.text("queue set orders --max-attempts 2 --max-wait 1d", code=USAGE)
    assert sh("settings export") == {}
    assert "did you mean paid?" in sh.text("queue set orders --stage piad --max-attempts 2")
    assert "warning" not in sh.text("queue set orders --stage dead --releases-key")


def test_limit_shows_its_stage(sh):
    assert re.search(r"stage: +paid", sh.text("limit set api -q orders --stage paid --by tenant --amount 5 --per 1s"))
    assert "in the stage paid of orders" in sh.text("limit get api")


def test_stage_that_only_people_have_emptied_is_no_typo(sh):
    uuid = sh.order("new")
    sh("task claim -q orders --state new")
    sh(f"task update {uuid} --attempt 1 --new-state review")
    sh(f"task update {uuid} --state review --new-state paid")
    for line in ["queue set orders --stage review --max-wait 6d", "queue pause orders --stage review"]:
        assert "warning" not in sh.text(line), line
    assert "warning" in sh.text("queue pause orders --stage new-working")


def test_mistyped_stage_of_a_filter_gets_a_suggestion(sh):
    sh.dead_order("paid")
    assert "piad: did you mean paid?" in note(sh, "task list -q orders --stage piad")
    command = [BINARY, "dead", "requeue", "-q", "orders", "--stage", "piad", *sh.address]
    ran = subprocess.run(command, env=environment(), capture_output=True, text=True, timeout=PATIENCE, check=False)
    assert "piad: did you mean paid?" in ran.stderr


def test_mistyped_metadata_key_gets_a_suggestion_and_a_readable_placeholder(sh):
    uuids = [sh.order("new", "--metadata tenant=acme") for _ in range(2)]
    assert "tennant: did you mean tenant?" in sh.text("limit set api -q orders --by tennant --amount 1 --per 1h")
    until(lambda: not sh("limit list").get("preparing"))
    sh("task claim -q orders --state new")
    assert "`api` of (no key):" in sh.text(f"task get {uuids[1]}")
    assert "tennant: did you mean tenant?" in sh.text("queue set orders --group-by tennant")

"""What happens in the stages of a pipeline, and which messages the person on call wants. The clock is simulated."""

import re
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from polling import until
from test_cli import FAILED
from test_notification_scenarios import Queue, Stage, Want, judge
from test_notifications import serve_webhook

OPTIONS = ("--acceptable-wait", "2m")
HEALTHY, BAD = [], []


def claim(q, state, most=1000, lease=3600):
    request = {"queue": q.name, "currentState": state, "worker": f"{state}-1", "overrideTimeout": lease}
    return q.node.call("GetNextTasks", next=request, maxTasks=most).get("tasks", [])


def move(q, tasks, to):
    for task in tasks:
        q.node.call("UpdateTask", uuid=task["uuid"], queue=q.name, currentState=task["currentState"], newState=to)


def orders(q, count=3, **routes):
    """Runs each stage once. A route replaces a stage's next state, and None stops its worker."""
    if count:
        q.submit(count, currentState="new")
    for state, to in {"new": "paid", "paid": "packed", "packed": "shipped", **routes}.items():
        if to:
            move(q, claim(q, state), to)


def healthy(scenario):
    HEALTHY.append(scenario)


def bad(*wants, is_resolved=False, never="could take more|free slots|shipped"):
    return lambda scenario: BAD.append((scenario, wants, is_resolved, never))


@healthy
def tasks_rest_in_the_final_state(q, minute):
    orders(q)


@healthy
def last_orders_of_the_day_take_a_resting_branch(q, minute):
    orders(q, 3 if minute < 4 else 0)
    if minute in (2, 4):
        orders(q, 6, paid="rejected")


@healthy
def final_state_is_renamed_after_some_retries(q, minute):
    q.submit(3, currentState="new", queueRetryBackoff=False)
    if minute < 3:
        q.node.call("FailTask", uuid=claim(q, "new", 1)[0]["uuid"], message="timeout")
        q.submit(6, currentState="new")
    move(q, claim(q, "new"), "done" if minute < 3 else "finished")


@healthy
def last_stage_is_removed_with_its_workers(q, minute):
    orders(q) if minute < 3 else orders(q, paid="shipped", packed=None)


@healthy
def stage_is_paused_for_an_hour(q, minute):
    if minute == 1:
        q.node.run("queue", "pause", q.name, "--state", "paid", "--for", "1h")
    orders(q)


@healthy
def paused_final_state_is_exempt_from_the_queues_own_wait(q, minute):
    if minute == 0:
        q.set("--acceptable-wait", "2m")
        q.node.run("queue", "pause", q.name, "--state", "shipped")
    orders(q)


def set_acceptable_wait(q, stage, seconds):
    q.node.call("SetQueue", queue=q.name, stage={"stage": stage, "acceptableWait": seconds})


@healthy
def stopped_stage_is_within_its_own_wait(q, minute):
    if minute == 0:
        q.set("--acceptable-wait", "2m")
        set_acceptable_wait(q, "packed", 86400)
        set_acceptable_wait(q, "shipped", -1)
    orders(q, packed="shipped" if minute < 1 else None)
    [shown] = q.node.call("GetOverview", queue=q.name)["queues"]
    assert not shown.get("late")
    assert not any(stage.get("isBottleneck") for stage in q.node.call("GetPipeline", queue=q.name)["stages"])


@bad(Want(5, 8, "stage review"))
def approval_exceeds_its_own_wait(q, minute):
    if minute == 0:
        set_acceptable_wait(q, "review", 300)
        q.submit(currentState="review")
    orders(q)


@healthy
def stage_that_is_always_slow(q, minute):
    """Its task takes 90 seconds, and the hundreds of the other stage no time."""
    q.submit(100, currentState="new")
    q.complete(claim(q, "new"))
    if minute % 1.5 == 0:
        q.complete(q.held)
        q.submit(currentState="render")
        q.held = claim(q, "render")
    assert "hung" not in [one["kind"] for one in q.node.call("GetOverview", withIncidents=True).get("incidents", []) if q.name in one["queues"]]


@bad(Want(4, 6, r"stage paid, \d+ tasks wait.*no worker"), Want(6, 8, "Resolved"), is_resolved=True)
def middle_stage_stops(q, minute):
    orders(q, paid=None if 1 <= minute < 6 else "packed")


@bad(Want(3, 6, "stage packed"), Want(7, 10, "latest: .*stage new"))
def second_stage_stops(q, minute):
    orders(q, packed="shipped" if minute < 1 else None, new="paid" if minute < 5 else None)


@bad(Want(5, 7, "pakced instead of packed"), Want(10, 12, "Resolved"), is_resolved=True)
def misspelled_state_until_its_tasks_are_moved(q, minute):
    if minute == 7:
        q.node.run("overview", "--check", code=FAILED)
    if minute == 10:
        q.node.run("task", "update-many", "-q", q.name, "--state", "pakced", "--new-state", "packed")
    orders(q, paid="pakced" if 2 <= minute < 7 else "packed")


@bad(Want(5, 7, "nwe instead of new"))
def producer_misspells_the_first_state(q, minute):
    q.submit(3, currentState="new" if minute < 2 else "nwe")
    orders(q, 0)


@bad(Want(4, 8, "limit of 1 is reached.*stage paid.*paid-1 has held 1 task"))
def hung_stage_holds_the_concurrency_limit(q, minute):
    if minute < 2:
        return orders(q)
    if minute == 2:
        q.set("--concurrency", "1")
        q.submit(currentState="paid")
        q.held = claim(q, "paid")
    q.node.call("ExtendTask", uuid=q.held[0]["uuid"], timeout=3600)
    return orders(q)


@bad(Want(3, 7, "stage paid.*returned to the stage paid .* loop"), never="shipped")
def endless_loop(q, minute):
    orders(q, 2, paid=None)
    for _ in range(3):
        move(q, claim(q, "paid", 1), "review")
        move(q, claim(q, "review"), "paid")


@bad(Want(2, 4, r"stage paid.*only worker is busy, a task takes \d\d s"))
def batch_waits_for_a_slow_stage(q, minute):
    orders(q, 40 if minute == 0 else 0, paid=None)
    move(q, q.held, "packed")
    q.held = claim(q, "paid", 1)


@bad(Want(3, 6, "stage paid is paused"), never="late")
def forgotten_pause_of_a_stage(q, minute):
    if minute == 1:
        q.node.run("queue", "pause", q.name, "--state", "paid")
    orders(q)


@bad(Want(2, 5, "failing.*stage paid"))
def one_stage_fails(q, minute):
    orders(q, paid="packed" if minute < 2 else None)
    for task in claim(q, "paid"):
        q.node.call("FailTask", uuid=task["uuid"], message="no boxes", retryAfter=20)


@pytest.mark.slow
def test_healthy_pipelines_send_nothing(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "all", webhook, OPTIONS) as stage:
        assert stage.play(HEALTHY, 10) == []
        stage.node.run("overview", "--check")


@pytest.mark.slow
def test_problems_are_reported_with_their_stage(tmp_path):
    def mistakes(scenario, wants, is_resolved, never):
        with serve_webhook() as webhook, Stage(tmp_path / scenario.__name__, webhook, OPTIONS) as stage:
            lines = stage.play([scenario], wants[-1].latest)
        print(*lines, sep="\n")
        misleading = [line for _, line in lines if re.search(never, line)]
        return judge(scenario, lines, wants, is_resolved) or "\n".join(misleading)

    with ThreadPoolExecutor(8) as pool:
        found = list(filter(None, pool.map(lambda case: mistakes(*case), BAD)))
    assert not found, "\n".join(found)


def test_nightly_stage_is_late_only_after_it_has_missed_a_night(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "server", webhook) as stage:
        q = Queue(stage, "orders")
        for hour in range(0, 78, 6):
            orders(q, packed="shipped" if hour in (18, 42) else None)
            stage.clock.advance(6 * 3600)
            orders(q, 0, packed=None)
            is_late = any("stage packed" in one["text"] for one in stage.node.json("overview")["incidents"] if not int(one["until"]))
            assert is_late == (hour >= 72) or hour == 66, hour


def open_incidents(stage):
    return [one["text"] for one in stage.node.json("overview")["incidents"] if not int(one["until"])]


def test_one_claim_after_a_long_outage_does_not_make_a_stage_periodic(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "server", webhook) as stage:
        q = Queue(stage, "orders")
        for _ in range(4):
            orders(q)
            stage.clock.advance(30 * 60)
        for _ in range(6):
            orders(q, paid=None)
            stage.clock.advance(30 * 60)
        move(q, claim(q, "paid", 1), "packed")
        stage.clock.advance(5 * 60)
        orders(q, paid=None)
        assert any("stage paid" in text for text in open_incidents(stage))


def test_typo_that_is_reverted_within_the_acceptable_wait_is_still_reported(tmp_path):
    def deployments(q, minute):
        orders(q, paid="pakced" if 2 <= minute < 5 else "packed")

    with serve_webhook() as webhook, Stage(tmp_path / "server", webhook, ("--acceptable-wait", "5m")) as stage:
        assert any("pakced instead of packed" in line for _, line in stage.play([deployments], 10))


def test_incident_of_an_established_branch_ends_when_the_stage_gets_tasks_again(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "server", webhook) as stage:
        q = Queue(stage, "orders")
        for _ in range(6):
            stage.clock.advance(3600)
            orders(q, 19)
            orders(q, 1, paid="rejected")
        for rejected in range(1, 9):
            stage.clock.advance(60)
            orders(q, 1, paid="rejected")
            assert rejected > 3 or open_incidents(stage) == []
        assert any("rejected instead of packed" in text for text in open_incidents(stage))

        def has_ended():
            stage.clock.advance(30)
            orders(q)
            return open_incidents(stage) == []

        until(has_ended)


def test_backlog_is_not_attributed_to_the_customer_of_resting_tasks(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "server", webhook) as stage:
        q = Queue(stage, "orders")
        stage.node.submit(q.name, 200, currentState="new", metadata={"customer": "finished"})
        orders(q, 0)
        stage.node.submit(q.name, 24, currentState="new", metadata={"customer": "waiting"})
        orders(q, 1, paid=None)
        stage.clock.advance(20 * 60)
        orders(q, 0, paid=None)
        assert [text.rpartition("; ")[2] for text in open_incidents(stage)] == ["most of its tasks have customer waiting"]


def test_timed_pause_of_the_default_state_is_no_incident(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "server", webhook) as stage:
        q = Queue(stage, "mail")
        q.traffic()
        stage.node.run("queue", "pause", "mail", "--state", "submitted", "--for", "1d")
        q.submit(3)
        stage.clock.advance(40 * 60)
        q.submit(1)
        assert open_incidents(stage) == []


def test_overview_calls_resting_tasks_late_only_if_a_worker_waits_for_another_name(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "server", webhook) as stage:
        healthy, misspelled = Queue(stage, "orders"), Queue(stage, "refunds")
        for _ in range(3):
            orders(healthy)
            orders(misspelled, paid="pakced")
            stage.clock.advance(60)
        orders(healthy)
        orders(misspelled, paid="pakced")
        late = {one["queue"]: one["late"] for one in stage.node.json("overview")["queues"]}
    assert late["orders"] == ""
    assert "wait in the state pakced, but its workers claim from" in late["refunds"]


def test_backlog_names_the_paused_stage_whose_retry_holds_an_ordering_key(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "server", webhook, OPTIONS) as stage:
        q = Queue(stage, "orders")
        q.set("--order-by", "account")
        stage.node.submit(q.name, 1, currentState="paid", metadata={"account": "7"})
        stage.node.call("FailTask", uuid=claim(q, "paid")[0]["uuid"], message="no boxes", retryAfter=5)
        stage.node.run("queue", "pause", q.name, "--state", "paid", "--for", "1h")
        orders(q, 1, paid=None)
        stage.node.submit(q.name, 3, currentState="new", metadata={"account": "7"})
        stage.clock.advance(5 * 60)
        assert claim(q, "new") == []
        assert any("in the stage new" in text and "the stage paid is paused" in text for text in open_incidents(stage))


@pytest.mark.parametrize(("state", "why"), [("paid", "the stage paid is paused"), ("dead", "is dead"), ("held", "rests in the stage held")])
def test_stage_is_not_blamed_for_a_key_that_is_held_elsewhere(tmp_path, state, why):
    with serve_webhook() as webhook, Stage(tmp_path / "server", webhook, OPTIONS) as stage:
        q = Queue(stage, "orders")
        q.set("--order-by", "account")
        stage.node.submit(q.name, 3, currentState="new", metadata={"account": "7"})
        move(q, claim(q, "new"), state)
        if state == "paid":
            stage.node.run("queue", "pause", q.name, "--state", state, "--reason", "maintenance")
        stage.clock.advance(5 * 60)
        assert claim(q, "new") == []
        texts = open_incidents(stage)
        [late] = [text for text in texts if "in the stage new" in text]
        assert why in late
        assert "free slots" not in late
        assert any("maintenance" in text for text in texts) == (state == "paid")
        assert not any(one.get("isBottleneck") for one in stage.node.call("GetPipeline", queue=q.name)["stages"])


def fail(q, state):
    for task in claim(q, state):
        q.node.call("FailTask", uuid=task["uuid"], message="bang")


def test_failures_in_several_stages_count_each_task_once_and_name_every_stage(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "server", webhook, OPTIONS) as stage:
        q = Queue(stage, "orders")
        q.submit(6, currentState="new")
        fail(q, "new")
        stage.clock.advance(10)
        move(q, until(lambda: claim(q, "new"), "the retries"), "paid")
        fail(q, "paid")
        [text] = [text for text in open_incidents(stage) if "bang" in text]
        assert text.startswith("6 tasks ")
        assert "in the stages new and paid" in text


def test_dead_causes_describe_only_dead_tasks(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "server", webhook, OPTIONS) as stage:
        q = Queue(stage, "orders")
        for tenant, attempts in [("gone", 1), ("alive", 5)]:
            stage.node.submit(q.name, 4, currentState="new", maxAttempts=attempts, metadata={"tenant": tenant})
            fail(q, "new")
        [cause] = stage.node.call("ListCauses", onlyDead=True)["causes"]
        [tenants] = [one["most"] for one in cause["values"] if one["key"] == "tenant"]
        assert tenants == [{"value": "gone", "tasks": "4"}]
        assert stage.node.call("GetTaskStateByID", uuid=cause["lastUuid"])["task"]["currentState"] == "dead"


def test_metrics_describe_each_stage_of_a_pipeline(tmp_path):
    with serve_webhook() as webhook, Stage(tmp_path / "server", webhook) as stage:
        q = Queue(stage, "orders")
        orders(q)
        orders(q, paid=None)
        claim(q, "paid", 1)
        Queue(stage, "mail").traffic()
        stage.clock.advance(90)
        with urllib.request.urlopen(f"http://127.0.0.1:{stage.server.http_port}/metrics") as response:
            found = dict(re.findall(r"^corndogs_stage_(\S+) (\S+)$", response.read().decode(), re.MULTILINE))
    paid = 'queue="orders",state="paid"'
    assert float(found[f"waiting_seconds{{{paid}}}"]) >= 90
    assert [found[f'tasks{{{paid},condition="{it}"}}'] for it in ("waiting", "in_flight")] == ["2", "1"]
    assert [found[f'recent_events{{{paid},event="{it}"}}'] for it in ("claimed", "moved")] == ["4", "3"]
    assert [name for name in found if "intended" in name] == ['wait_intended{queue="orders",state="shipped",reason="resting"}']
    assert not [name for name in found if "mail" in name or "-working" in name]

"""Incidents, causes of failures, and the progress and outcome of bulk operations on the dashboard."""

import hashlib
import json
import re
import time
from urllib.error import HTTPError

import pytest
from accessibility import violations, violations_in_dark_scheme
from dashboard_support import call, encode, open_tab, visit
from playwright.sync_api import expect
from test_dashboard_phone import DESK, LEAST_TAP, LOW, PHONE, WIDER

MINUTE_NS = 60 * 10**9
BAD = "<b>bad</b>"


def ago(minutes):
    return str(time.time_ns() - minutes * MINUTE_NS)


def die(server, queue, *errors, attempts=1, worker="one"):
    """Fails one task with each error. The task is then dead, unless it has more attempts."""
    for error in errors:
        retries = {"maxAttempts": str(attempts), "retryBackoff": {"initial": "3600"}}
        call(server, "SubmitTask", {"queue": queue, "metadata": {"tenant": "acme"}, **retries})
        task = call(server, "GetNextTask", {"queue": queue, "worker": worker})["task"]
        call(server, "FailTask", {"uuid": task["uuid"], "attempt": task["attempt"], "message": error})


def incidents():
    """One incident of each kind, and one of a kind that the dashboard does not know."""
    cause = {"cause": f"no route to * {BAD}", "dead": "7000", "retried": "540"}
    late = [{"kind": "late", "text": f"slow-{at} was late", "since": ago(90), "until": ago(80)} for at in range(5)]
    return [
        {
            "kind": "failing",
            "text": f"60,000 tasks failed in charges and {BAD}: 4 causes, 8 tenants; 7,540 are dead",
            "since": ago(14),
            "tasks": "60000",
            "dead": "7540",
            "queues": ["charges", BAD, "refunds"],
            "causes": [cause],
            "causeCount": "4",
            "doneAt": ago(-12),
        },
        {"kind": "paused", "text": "news is paused; 2,000 tasks wait", "tasks": "2000", "queues": ["news"]},
        {"kind": "full", "text": "orders is full", "since": ago(3000), "queues": ["orders"]},
        {"kind": "skipped", "text": "nightly skipped 6 ticks", "subject": "nightly", "queues": ["orders"]},
        {"kind": "vanished", "text": "The worker gpu-7 vanished with 3 tasks", "subject": "gpu-7"},
        {"kind": "stuck", "text": "The run weekly waits for a dead task", "subject": "weekly"},
        {"kind": "hung", "text": "gpu-8 has held 4 tasks for 9 min", "subject": "gpu-8", "queues": ["video"]},
        {"kind": "poison", "text": "Task 01a2 may be crashing its workers", "subject": "01a2", "queues": ["video"]},
        {"kind": "slower", "text": "render has become slower", "subject": "render", "queues": ["video"]},
        {"kind": "haunted", "text": "Something else goes wrong"},
        *late,
    ]


def make_up(page, option="withIncidents", **answer):
    """Overrides these fields in the server's responses to requests with this option."""

    def later(route):
        asked = json.loads(route.request.post_data)
        found = route.fetch()
        route.fulfill(json={**found.json(), **(answer if asked.get(option) else {})})

    page.route("**/GetOverview", later)


@pytest.mark.parametrize("screen", [PHONE, DESK], ids=["phone", "desk"])
def test_each_incident_suggests_an_action(server, new_page, screen):
    page = new_page(**screen)
    make_up(page, incidents=incidents(), countedPercent=43)
    visit(page, server)
    wrong = page.get_by_role("region", name="Incidents")
    lines = wrong.get_by_role("listitem").filter(has=page.locator("p"))
    expect(lines.first).to_contain_text(
        re.compile(r"Since ([\d-]+ )?\d\d:\d\d.*60,000 tasks failed.*expected to clear at \d\d:\d\d", re.DOTALL)
    )
    # All active incidents are visible, and only three of the resolved ones.
    expect(wrong.get_by_text("Something else goes wrong")).to_be_visible()
    expect(wrong.get_by_text(re.compile(r"resolved at ([\d-]+ )?\d\d:\d\d")).locator("visible=true")).to_have_count(3)
    expect(wrong.get_by_text("2 more")).to_be_visible()
    expect(wrong.get_by_text("43%")).to_be_visible()
    for name, place in [
        ("charges", "#/queue/charges"),
        (BAD, "#/queue/%3Cb%3Ebad%3C%2Fb%3E"),
        ("refunds", "#/queue/refunds"),
        ("7,540 tasks: no route to", "#/dead?cause=no+route+to+*+%3Cb%3Ebad%3C%2Fb%3E"),
        ("Show queue for orders", "#/queue/orders"),
        ("Show schedule for nightly", "#/schedules/nightly"),
        ("Show tasks for gpu-7", "#/tasks?worker=gpu-7&stands=running"),
        ("Show worker for gpu-8", "#/workers?find=gpu-8"),
        ("Show suspects for 01a2", "#/tasks?queue=video&error=lease+expired&order=oldest+first"),
        ("Show function for render", "#/functions/render?queue=video"),
        ("Show run for weekly", "#/run/weekly"),
    ]:
        expect(wrong.get_by_role("link", name=name).first).to_have_attribute("href", place)
    assert page.evaluate(WIDER) == 0
    if screen is PHONE:
        assert page.evaluate(LOW, LEAST_TAP) == []
    assert violations(page) == []
    if screen is DESK:
        assert violations_in_dark_scheme(page) == []


def test_link_highlights_an_incident_of_an_earlier_day(start, open_page):
    text = "5 tasks failed in celery, on workers celery@web1 and celery@web2"
    old = {"kind": "failing", "text": text, "queues": ["celery"], "since": ago(4000), "until": ago(3990)}
    page = open_page(start(), "?incident=a")
    linked = page.get_by_role("region", name="Linked incident")
    expect(linked).to_contain_text("no longer kept")
    stored = [{**old, "id": name, "causes": [{"cause": BAD, "failures": "8"}]} for name in "abc"]
    make_up(page, "withHistory", incidents=stored)
    page.reload()
    expect(linked).to_contain_text(re.compile(rf"From \d+-\d+-\d+ .*resolved at \d+-\d+-\d+ .*8 failed attempts: {BAD}"))
    expect(linked.locator("a, button")).to_have_text(["celery"])
    others = page.get_by_role("region", name="Incidents")
    expect(others.get_by_text("2 resolved in the last week")).to_be_visible()
    expect(others.get_by_role("listitem")).to_have_count(0)


def test_resuming_many_tasks_requires_confirmation(start, open_page):
    server = start()
    call(server, "SetQueue", {"queue": "news", "paused": True})
    call(server, "SubmitTasks", {"tasks": [{"queue": "news"}] * 1000})
    page = open_page(server)
    page.get_by_role("button", name="Resume: news").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("Resume news? 1,000 waiting tasks will become available immediately.")
    dialog.get_by_role("button", name="Keep paused").click()
    assert call(server, "GetQueue", {"queue": "news"})["settings"]["paused"]
    page.get_by_role("button", name="Resume: news").click()
    dialog.get_by_role("button", name="Resume").click()
    expect(page.get_by_text("No active incidents.")).to_be_visible()
    assert "paused" not in call(server, "GetQueue", {"queue": "news"})["settings"]


def test_failure_rate_is_current(start, open_page):
    server = start()
    page = open_page(server)
    expect(page.get_by_text("No active incidents.")).to_be_visible()
    expect(page.get_by_text("Failures, last hour")).to_be_visible()
    die(server, "mail", "no route")
    expect(page.get_by_text("Failure rate, last 5 min")).to_be_visible()
    expect(page.get_by_text("100%", exact=True).first).to_be_visible()
    calm = {"lately": {"completed": "9"}, "lastFailure": ago(20)}
    page.route("**/GetOverview", lambda route: route.fulfill(json={**route.fetch().json(), **calm}))
    expect(page.get_by_text(re.compile(r"^Failures since \d\d:\d\d$"))).to_be_visible()


def test_causes_span_queues(start, open_page):
    server = start()
    die(server, "mail", "no route to 10.0.0.1", "no route to 10.0.0.2")
    die(server, "sms", "no route to 10.0.0.3")
    # The largest cause comes first, and not the newest.
    die(server, "mail", "disk full")
    page = open_page(server, "dead")
    rows = page.get_by_role("region", name="Causes").locator("tbody tr")
    expect(rows).to_have_count(2)
    expect(rows.first).to_contain_text("no route to")
    for queue in ["mail", "sms"]:
        expect(rows.first.get_by_role("link", name=queue, exact=True)).to_be_visible()
    rows.first.get_by_text("Last error").click()
    expect(rows.first.locator("pre")).to_have_text("no route to 10.0.0.3")

    # The link shows only this cause, including tasks that fail later.
    rows.first.get_by_role("link", name="no route to").click()
    expect(rows).to_have_count(1)
    die(server, "push", "no route to 10.0.0.4")
    page.reload()
    expect(rows.get_by_role("link", name="push", exact=True)).to_be_visible()
    page.get_by_role("button", name="Purge").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text(re.compile(r"Purge 4 tasks \(dead in .*, error no route to"))
    die(server, "sms", "no route to 10.0.0.5")
    dialog.get_by_role("button", name="Purge 4 tasks").click()
    expect(page.get_by_role("status").get_by_text("4 canceled")).to_be_visible()
    assert call(server, "GetOverview")["dead"] == "2"


def test_bulk_operation_shows_its_outcome(start, open_page):
    server = start()
    die(server, "mail", *["no route"] * 3)
    page = open_page(server, "dead")
    page.get_by_role("button", name="Requeue").click()
    page.get_by_role("dialog").get_by_role("button", name="Requeue").click()
    receipt = page.get_by_role("complementary", name="Bulk operations")
    expect(receipt).to_contain_text(re.compile(r"3 requeued: 3 waiting.*127\.0\.0\.1, \d\d:\d\d"))
    task = call(server, "GetNextTask", {"queue": "mail"})["task"]
    call(server, "CompleteTask", {"uuid": task["uuid"], "attempt": task["attempt"]})
    expect(receipt).to_contain_text("3 requeued: 1 finished or canceled, 2 waiting")
    open_tab(page, "Cluster", "Audit")
    expect(receipt).to_be_empty()
    told = "127.0.0.1 requeued 3 tasks (dead in mail, error no route): 1 finished or canceled, 2 waiting"
    expect(page.get_by_text(told)).to_have_count(1)

    # A user who is about to repeat the operation is warned.
    die(server, "mail", "no route")
    open_tab(page, "Tasks", "Dead-letter queue")
    page.get_by_role("button", name="Requeue").click()
    expect(page.get_by_role("dialog")).to_contain_text(
        re.compile(r"127\.0\.0\.1 ran the same operation at \d\d:\d\d\. 3 requeued")
    )


def test_bulk_operation_can_be_stopped(start, open_page):
    server = start()
    call(server, "SubmitTasks", {"tasks": [{"queue": "news"}] * 1000})
    call(server, "SubmitTasks", {"tasks": [{"queue": "news"}] * 1000})
    page = open_page(server, "tasks?queue=news")
    held = []
    page.route("**/CancelTasks", held.append)
    page.get_by_role("button", name="Cancel tasks").click()
    page.get_by_role("dialog").get_by_role("button", name="Cancel 2,000 tasks").click()
    page.get_by_role("button", name="Stop").click()
    expect(page.get_by_text("Canceling… 0 of 2,000")).to_be_visible()
    held.pop().continue_()
    expect(page.get_by_text("1,000 canceled, then stopped")).to_be_visible()
    assert call(server, "GetOverview")["waiting"] == "1000"


def test_a_schedule_says_why_it_lost_a_tick(start, open_page):
    server = start()
    schedule = {"name": "nightly", "cron": "0 3 * * *", "task": {"queue": "mail"}}
    call(server, "PutSchedule", schedule, "ScheduleService")
    lost = {"skipped": "6", "lastSkipped": ago(5), "skipReason": "the queue is full"}
    page = open_page(server)
    page.route("**/GetSchedule", lambda route: route.fulfill(json={"schedule": {**schedule, **lost}}))
    page.goto(f"http://127.0.0.1:{server.http_port}/#/schedules/nightly")
    expect(page.get_by_text(re.compile(r"^\d\d:\d\d: the queue is full$"))).to_be_visible()


def test_visit_without_token_is_one_audit_record_and_no_error(start, open_page, tmp_path):
    token = hashlib.sha256(b"a token").hexdigest()
    may = 'may = [{ roles = ["operate"], queues = ["*"] }]'
    file = tmp_path / "access.toml"
    file.write_text(f'[[caller]]\nname = "ann"\ntokens = ["sha256:{token}"]\n{may}\n', encoding="utf-8")
    page = open_page(start("--access", str(file)))
    page.get_by_label("Token").fill("a token")
    page.get_by_role("button", name="Sign in").click()
    open_tab(page, "Cluster", "Audit")
    trail = page.get_by_role("region", name="Audit log").locator("tbody tr")
    expect(trail).to_have_count(1)
    expect(trail).to_contain_text("127.0.0.1 opened the dashboard without signing in")
    expect(trail.locator(".hot")).to_have_count(0)


def test_tasks_that_wait_for_their_retry_are_tried_now(start, open_page):
    server = start()
    die(server, "charges", "no route to host", "card was declined", attempts=5)
    die(server, "refunds", "no route to host", attempts=5)
    later = call(server, "SubmitTask", {"queue": "charges", "notBefore": ago(-60)})["task"]
    page = open_page(server)
    open_tab(page, "Tasks", "Dead-letter queue")
    page.get_by_role("row").filter(has_text="no route").get_by_role("button", name="Requeue retrying").click()
    expect(page.get_by_role("dialog")).to_contain_text("2 tasks")
    page.get_by_role("dialog").get_by_role("button", name="Requeue 2 tasks").click()
    expect(page.get_by_text("2 requeued").first).to_be_visible()
    for queue in ["charges", "refunds"]:
        assert call(server, "GetNextTask", {"queue": queue})["task"]["lastError"] == "no route to host"
        assert not call(server, "GetNextTask", {"queue": queue})
    assert call(server, "GetTask", {"uuid": later["uuid"]})["isDelayed"]


def test_evicted_and_rejected_records_are_incidents(start, open_page, clock):
    server = start("--max-results", "1MiB", clock=clock)

    def write(**target):
        writes = [{"value": encode("x" * 600_000), "ttl": 86_400, **target}]
        call(server, "WriteRecords", {"namespace": "shop", "writes": writes}, "RecordService")

    write(key="result")
    write(key="chord", entry="a")
    clock.advance(60)
    page = open_page(server)
    region = page.get_by_role("region", name="Incidents")
    expect(region.locator(".needs .evicted")).to_contain_text("1 record from the namespace “shop”", timeout=60_000)

    for entry in "bc":
        write(key="chord", entry=entry)
    with pytest.raises(HTTPError) as rejection:
        write(key="result")
    with rejection.value as response:
        assert (response.code, response.headers["corndogs-reason"]) == (503, "records_full")
    clock.advance(600)
    page.reload()
    expect(region.locator(".needs .rejected")).to_contain_text("“shop” are rejected")
    expect(region.locator(".over .evicted")).to_contain_text("resolved at")

"""Everyday questions on the dashboard: statuses, finished tasks, payloads, functions and schedule outcomes."""

import base64
import re

import pytest
from accessibility import violations
from dashboard_support import call, encode, open_settings, open_tab, visit
from playwright.sync_api import expect
from servers import ServerClock
from test_dashboard_incidents import ago, die
from test_dashboard_phone import PHONE, assert_fits_a_phone

MARKUP = '"></textarea><i>a/b#33?c=%41&d+e</i>'


@pytest.fixture
def clock(tmp_path):
    return ServerClock(tmp_path)


@pytest.fixture
def shop(start, clock):
    """A server that keeps the payloads of the queue `mail`."""
    server = start("--mask-fields", "password, CARD", clock=clock)
    call(server, "SetQueue", {"queue": "mail", "payloadRetention": "86400"})
    return server


def submit(server, queue="mail", **task) -> str:
    return call(server, "SubmitTask", {"queue": queue, **task})["task"]["uuid"]


def claim(server, queue="mail") -> dict:
    task = call(server, "GetNextTask", {"queue": queue})["task"]
    return {"uuid": task["uuid"], "attempt": task["attempt"]}


def complete(server, queue="mail", **task) -> str:
    uuid = submit(server, queue, **task)
    call(server, "CompleteTask", claim(server, queue))
    return uuid


def statuses(server) -> dict[str, int]:
    return {status: int(tasks) for status, tasks in call(server, "GetOverview")["statuses"].items() if int(tasks)}


def confirm(page, label: str) -> None:
    page.get_by_role("dialog").get_by_role("button", name=label).click()


def search(page, text: str) -> None:
    field = page.get_by_role("combobox", name="Search for a queue")
    field.fill(text)
    field.press("Enter")


def test_requeue_and_run_now_affect_only_their_own_statuses(shop, open_page):
    die(shop, "mail", "bounced")
    die(shop, "mail", "busy", attempts=5)
    for hours in [5, 9, 3]:
        submit(shop, notBefore=ago(-60 * hours - 30))
    page = open_page(shop, "tasks?queue=mail")
    expect(page.locator(".badge")).to_have_text(["scheduled"] * 3 + ["retrying", "dead"])
    expect(page.get_by_label("State", exact=True)).to_have_count(0)
    page.get_by_role("button", name="Requeue", exact=True).click()
    confirm(page, "Requeue 2 tasks")
    expect(page.get_by_text("2 requeued")).to_be_visible()
    assert statuses(shop) == {"scheduled": 3, "waiting": 2}

    page.get_by_text("More filters").click()
    page.get_by_label("Sort by").select_option("Due first")
    page.get_by_role("button", name="Apply filters").click()
    expect(page.locator("tbody tr")).to_contain_text(["due in 3 h", "due in 5 h", "due in 9 h"])
    # This order hides the waiting tasks, so the counts disappear, and bulk operations omit those tasks.
    expect(page.get_by_role("group", name="Status").get_by_role("link", name="Live")).to_have_text("Live")
    page.get_by_role("button", name="Cancel tasks").click()
    expect(page.get_by_role("dialog")).to_contain_text("Cancel 3 tasks")
    confirm(page, "Keep them")
    page.get_by_role("button", name="Run now").click()
    confirm(page, "Run 3 tasks")
    expect(page.get_by_text("3 set to run now")).to_be_visible()
    assert statuses(shop) == {"waiting": 5}


def test_bulk_operations_are_disabled_if_the_order_hides_the_selected_status(shop, open_page):
    submit(shop)
    page = open_page(shop, "tasks?stands=waiting&order=due")
    expect(page.get_by_text("No matching tasks")).to_be_visible()
    expect(page.get_by_role("button", name="Cancel tasks")).to_be_disabled()


def test_dead_task_is_requeued_from_its_list(shop, open_page):
    die(shop, "mail", "bounced")
    page = open_page(shop, "tasks?stands=dead")
    expect(page.get_by_role("button", name="Run now")).to_be_disabled()
    page.get_by_role("button", name="Requeue", exact=True).click()
    with page.expect_response("**/RequeueTasks") as sent:
        confirm(page, "Requeue 1 task")
    assert sent.value.request.post_data_json["target"]["filter"]["statuses"] == ["dead"]
    assert statuses(shop) == {"waiting": 1}


def test_search_finds_keys_and_short_ids_and_reports_its_gaps(shop, open_page):
    first, second = complete(shop, "sms", uniqueKey="confirm-4711", payload=encode("order 4711")), submit(shop)
    page = open_page(shop)
    for text, uuid in [(f"{second[:8]}…{second[-4:]}", second), ("confirm-4711", first)]:
        search(page, text)
        expect(page).to_have_title(re.compile(f"^{uuid} · [0-9a-f]+ · Corndogs$"))
    expect(page.get_by_text("--payload-retention 7d")).to_be_visible()
    search(page, "order 4711")
    page.get_by_role("link", name="Search payloads").click()
    expect(page.get_by_role("note").first).to_contain_text("payload")


def test_finished_task_shows_its_values_and_runs_again(shop, clock, open_page):
    uuid = submit(shop, payload=encode('{"id": 1}'), maxAttempts=25, metadata={"function": "confirm"})
    call(shop, "ReleaseTask", {**claim(shop), "hasBegun": True})
    lease = claim(shop)
    call(shop, "SaveStep", {**lease, "name": "render", "value": encode('"Dear Ann"')})
    clock.advance(61)
    call(shop, "CompleteTask", lease)
    page = open_page(shop, f"task/{uuid}")
    expect(page.locator("h2")).to_have_text("confirm")
    for text in ["2 (0 of 25 failures)", "released (shutdown", "Dear Ann", '"id": 1', re.compile(r"time1 min \d+ s")]:
        expect(page.get_by_role("main")).to_contain_text(text)
    page.get_by_role("button", name="Rerun").click()
    page.get_by_label("Payload").fill('{"id": ')
    confirm(page, "Rerun")
    expect(page.get_by_role("dialog")).to_contain_text("no longer valid JSON")
    assert violations(page) == []
    page.get_by_label("Payload").fill('{"id": 9007199254740993}')
    confirm(page, "Rerun")
    expect(page.locator(".badge")).to_have_text("waiting")
    assert call(shop, "GetNextTask", {"queue": "mail"})["task"]["payload"] == encode('{"id": 9007199254740993}')
    open_tab(page, "Cluster", "Audit log")
    expect(page.get_by_text(f"reran the task {uuid}")).to_be_visible()


def test_rerun_does_not_alter_an_unedited_payload(shop, open_page):
    page = open_page(shop)
    for payload in [b"\xff\x00", b'{"password":\r\n"secret"}']:
        encoded = base64.b64encode(payload).decode()
        visit(page, shop, f"task/{complete(shop, payload=encoded)}")
        page.get_by_role("button", name="Rerun").click()
        confirm(page, "Rerun")
        expect(page.locator(".badge")).to_have_text("waiting")
        assert call(shop, "GetNextTask", {"queue": "mail"})["task"]["payload"] == encoded


def test_masked_payload_of_a_dead_task_is_edited(shop, open_page):
    # The list truncates this inside the last value.
    payload = '{"card": {"n": ["secret}"]}, "to": "ann", "a": [{"Old_Passw\\u006frd": "\\"%s"}]}' % ("secret " * 60)
    uuid = submit(shop, payload=encode(payload), maxAttempts=1)
    lease = claim(shop)
    call(shop, "SaveStep", {**lease, "name": "login", "value": encode('{"password": "secret"}')})
    call(shop, "FailTask", lease)
    page = open_page(shop, "tasks")
    expect(page.locator("tbody")).to_contain_text('{"card": "•••", "to": "ann"')
    assert "secret" not in page.content()
    page.locator("tbody a").click()
    expect(page.get_by_role("list", name="Steps")).to_contain_text("•••")
    page.get_by_role("button", name="Edit payload").click()
    field = page.get_by_role("textbox", name="Payload")
    assert "secret" not in page.content() + field.input_value()
    confirm(page, "Reveal and edit")
    expect(field).to_have_value(payload)
    field.fill(payload.replace("ann", "ben"))
    confirm(page, "Save payload")
    expect(page.locator("pre")).to_contain_text("ben")
    page.get_by_role("button", name="Reveal masked fields").click()
    expect(page.locator("pre")).to_contain_text("secret")

    # A concurrent edit is not overwritten.
    page.get_by_role("button", name="Edit payload").click()
    confirm(page, "Reveal and edit")
    call(shop, "UpdateTasks", {"target": {"filter": {"uuids": [uuid]}}, "payload": encode("[1]")})
    field.fill("[2]")
    confirm(page, "Save payload")
    expect(page.get_by_role("dialog")).to_contain_text("the task has changed")
    confirm(page, "Go back")
    page.get_by_role("button", name="Requeue", exact=True).click()
    confirm(page, "Requeue 1 task")
    expect(page.locator(".badge")).to_have_text("waiting")


def test_payload_with_much_trailing_whitespace_is_masked(shop, open_page):
    uuid = submit(shop, payload=encode('{"card": "secret"}' + " " * 500_000))
    page = open_page(shop, f"task/{uuid}")
    expect(page.locator("pre")).to_contain_text('"card": "•••"')


def test_submitted_markup_stays_text_in_pages_and_links(shop, open_page):
    page = open_page(shop, "tasks?queue=mail", **PHONE)
    page.get_by_role("button", name="Submit task").click()
    for label in ["Function", "Unique key", "Payload"]:
        page.get_by_role("dialog").get_by_label(label).fill(MARKUP)
    assert_fits_a_phone(page)
    confirm(page, "Submit task")
    expect(page.locator("pre")).to_have_text(MARKUP)
    call(shop, "CompleteTask", claim(shop))
    names = page.locator("dd").get_by_role("link", name=MARKUP)
    row = page.locator("tbody a").first
    for link, heading in [
        (names.last, "Tasks"),
        (row, MARKUP),
        (names.first, f"Function {MARKUP}"),
        (page.get_by_role("navigation", name="Pages").get_by_role("link", name="Functions"), "Functions"),
        (row, f"Function {MARKUP}"),
        (page.get_by_role("link", name="Completed tasks"), "Tasks"),
    ]:
        link.click()
        expect(page.locator("h2")).to_have_text(heading)
        expect(page.locator(".wide tbody tr")).to_have_count(1)
        expect(page.get_by_role("main")).to_contain_text(MARKUP)
        assert page.locator("i").count() == 0


def test_function_has_its_own_chart_that_follows_the_color_scheme(shop, open_page):
    for name in ["charge", "render", "charge"]:
        complete(shop, metadata={"function": name})
    page = open_page(shop, "functions", **PHONE)
    expect(page.locator('[data-title="Completed"]')).to_have_text(["2", "1"])
    assert_fits_a_phone(page)
    with page.expect_response("**/GetHistory") as history:
        page.get_by_role("link", name="render").click()
    assert sum(int(step.get("events", {}).get("completed", 0)) for step in history.value.json()["steps"]) == 1
    page.get_by_label("New annotation").fill("shop 2.4.1")
    page.get_by_label("New annotation").press("Enter")
    expect(page.locator(".marks li").first).to_contain_text("shop 2.4.1")
    marker = page.locator(".u-series", has_text="Completed").locator(".u-marker")
    expect(marker).to_have_css("border-top-color", "rgb(20, 108, 46)")
    page.emulate_media(color_scheme="dark")
    expect(marker).to_have_css("border-top-color", "rgb(86, 211, 100)")
    assert_fits_a_phone(page)


def test_failing_schedule_shows_its_outcomes(shop, open_page):
    task = {"queue": "mail", "maxAttempts": 1, "payload": encode(MARKUP)}
    call(shop, "PutSchedule", {"name": "nightly-report", "cron": "@daily", "paused": True, "task": task}, "ScheduleService")
    for method, more in [("CompleteTask", {}), ("FailTask", {"message": MARKUP})]:
        call(shop, "RunSchedule", {"name": "nightly-report"}, "ScheduleService")
        call(shop, method, {**claim(shop), **more})
    page = open_page(shop, "schedules", **PHONE)
    expect(page.locator('[data-title="Last outcome"]')).to_contain_text(re.compile("dead.*manually.*1 failed task"))
    expect(page.locator('[data-title="Last success"]')).to_contain_text("ago")
    search(page, "report")
    expect(page.get_by_role("region", name="Recent tasks").locator("tbody tr")).to_contain_text([MARKUP, "completed"])
    expect(page.locator("pre")).to_have_text(MARKUP)
    assert_fits_a_phone(page)
    page.get_by_label("Cron expression").fill("0 5 * * *")
    with page.expect_response("**/PutSchedule") as saved:
        page.get_by_label("Cron expression").press("Enter")
    assert saved.value.json()["schedule"]["cron"] == "0 5 * * *"


def test_queue_limits_appear_in_both_views(shop, open_page):
    call(shop, "SetQueue", {"queue": "mail", "maxInFlight": 3, "rateLimit": {"amount": 10, "per": 60}})
    page = open_page(shop, "limits")
    settings = page.get_by_role("region", name="Queue settings")
    expect(settings).to_contain_text("concurrency 3, rate limit 10 per minute")
    settings.get_by_role("link", name="mail").click()
    expect(open_settings(page).get_by_label("Rate limit (tasks per period)")).to_have_value("10")


def test_delayed_workflow_is_found_by_label_and_names_its_failed_step(shop, clock, open_page):
    complete(shop, uniqueKey="S-5")
    submit(shop, metadata={"sample": "S-5"}, notBefore=ago(-600))
    clock.advance(36000)
    lease = claim(shop)
    call(shop, "SaveStep", {**lease, "name": "stain"})
    call(shop, "FailTask", {**lease, "message": "unreadable", "failedStep": "grade", "retryAfter": -1})
    page = open_page(shop)
    search(page, "S-5")
    page.get_by_role("link", name="With this metadata value").click()
    expect(page.locator("li.failed")).to_contain_text("grade failed in attempt 1")
    expect(page.get_by_text("Due", exact=True)).to_be_visible()
    expect(page.locator("main tbody td").nth(3)).not_to_contain_text("h")
    page.get_by_role("link", name="S-5").click()
    expect(page.get_by_label("Metadata key")).to_have_value("sample")


def test_largest_queue_is_shown_and_can_be_limited(shop, open_page):
    for state in ["submitted", "dead", "dead"]:
        submit(shop, "videos", currentState=state, payload=base64.b64encode(bytes(600 << 10)).decode())
    page = open_page(shop, "")
    storage = page.get_by_role("region", name="Storage")
    sizes = ["1.8 MiB", "600.3 KiB", "1.2 MiB"]
    expect(storage.get_by_role("cell")).to_contain_text(sizes)
    assert not violations(page)

    storage.get_by_role("link", name="videos").click()
    form = open_settings(page)
    form.get_by_label("Maximum size").fill("4194304")
    form.get_by_label("Dead task retention").fill("15m")
    form.get_by_role("button", name="Save changes").click()
    expect(form).to_contain_text("of 4.0 MiB")
    assert call(shop, "GetQueue", {"queue": "videos"})["settings"]["deadRetention"] == "900"
    expect(storage).to_contain_text("600.3 KiB")

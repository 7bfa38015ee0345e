"""The dashboard in a real browser: its pages, actions and accessibility."""

import base64
import json
import re
import subprocess
import time

from accessibility import violations, violations_in_dark_scheme
from dashboard_support import PAGES, call, fill, open_settings, open_tab, visit
from playwright.sync_api import expect
from servers import BINARY

MOST_BYTES = 270_000


def test_every_page_is_accessible(start, open_page):
    server = start()
    dead = fill(server)
    call(server, "SubmitTask", {"queue": "mail", "run": "weekly"})
    # test_dashboard_phone.py checks the narrow layout.
    page = open_page(server, viewport={"width": 1300, "height": 800})
    for path in [*PAGES, f"task/{dead}"]:
        visit(page, server, path)
        expect(page.locator("main table tbody tr").first).to_be_visible()
        assert violations(page) == [], path
        assert violations_in_dark_scheme(page) == [], path


def test_page_weight_is_within_budget(start, new_page):
    server = start()
    responses = []
    page = new_page()
    page.on("response", lambda response: responses.append(response))
    visit(page, server)
    expect(page.get_by_text("No queues yet")).to_be_visible()
    # Keyed by request, because the number of polls depends on timing.
    sizes = {(one.url, one.request.post_data): len(one.body()) for one in responses.copy()}
    assert 50_000 < sum(sizes.values()) < MOST_BYTES, sizes


def test_resume_requeue_and_cancel(start, open_page):
    server = start()
    dead = fill(server)
    page = open_page(server)
    page.get_by_role("button", name="Resume").click()
    expect(page.get_by_text("is paused")).to_have_count(0)
    assert "paused" not in call(server, "GetQueue", {"queue": "video"})["settings"]

    # Inspect a dead task's error, then requeue it.
    page.get_by_role("link", name="Show errors").click()
    expect(page.get_by_role("link", name="no route to host")).to_be_visible()
    page.get_by_role("button", name="Requeue").click()
    page.get_by_role("dialog").get_by_role("button", name="Requeue 1 task").click()
    expect(page.get_by_text("No dead tasks.")).to_be_visible()
    assert call(server, "GetTask", {"uuid": dead})["task"]["currentState"] == "submitted"

    # The filter is in the URL, and a bulk operation first shows the number of matching tasks.
    page.goto(f"http://127.0.0.1:{server.http_port}/#/tasks?queue=mail")
    expect(page.locator("tbody tr")).to_have_count(3)
    page.get_by_role("button", name="Cancel tasks").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_text("Cancel 3 tasks (queue mail)?")).to_be_visible()
    expect(dialog.get_by_role("button")).to_have_text(["Cancel 3 tasks", "Keep them"])
    dialog.get_by_role("button", name="Cancel 3 tasks").click()
    expect(page.get_by_text("No matching tasks.")).to_be_visible()
    open_tab(page, "Cluster", "Audit")
    expect(page.get_by_text("canceled 3 tasks (queue mail)")).to_be_visible()


def test_unapplied_filter_is_kept_and_disables_bulk_operations(start, open_page):
    server = start()
    fill(server)
    page = open_page(server, "tasks")
    expect(page.locator("tbody tr")).to_have_count(4)
    cancel = page.get_by_role("button", name="Cancel tasks")
    page.get_by_label("Queue", exact=True).fill("vid")
    expect(cancel).to_be_disabled()
    # Selecting a row and refreshing both keep the typed text, and selected rows can be acted on.
    with page.expect_response("**/ListTasks"):
        page.locator("tbody input").first.check()
    expect(page.get_by_label("Queue", exact=True)).to_have_value("vid")
    expect(cancel).to_be_enabled()
    page.get_by_label("Queue", exact=True).fill("video")
    page.get_by_role("button", name="Search").click()
    expect(page.locator("tbody tr")).to_have_count(1)
    # Escape returns the focus to the button that opened the dialog.
    cancel.press("Enter")
    expect(page.get_by_text("Cancel 1 task (queue video)?")).to_be_visible()
    page.keyboard.press("Escape")
    expect(cancel).to_be_focused()


def test_payloads_and_limits_keep_their_numbers(start, open_page):
    server = start()
    payload = base64.b64encode(b'{"id": 9007199254740993, "price": 1.10}').decode()
    uuid = call(server, "SubmitTask", {"queue": "mail", "payload": payload})["task"]["uuid"]
    page = open_page(server, f"task/{uuid}")
    expect(page.get_by_text('"id": 9007199254740993')).to_be_visible()
    expect(page.get_by_text('"price": 1.10')).to_be_visible()

    call(server, "SetQueue", {"queue": "50%", "maxInFlight": "7"})
    page.goto(f"http://127.0.0.1:{server.http_port}/#/queue/50%")
    form = open_settings(page)
    typed = form.get_by_label("Concurrency limit (running tasks)")
    typed.press_sequentially("e")
    typed.press("Enter")
    expect(form.locator("input:invalid")).to_have_count(1)
    assert call(server, "GetQueue", {"queue": "50%"})["settings"]["maxInFlight"] == "7"
    typed.fill("12")
    typed.press("Enter")
    expect(form.get_by_text("0 of 12")).to_be_visible()
    assert call(server, "GetQueue", {"queue": "50%"})["settings"]["maxInFlight"] == "12"


def test_search_and_pause_refresh(start, open_page):
    server = start()
    dead = fill(server)
    page = open_page(server)
    expect(page.get_by_role("link", name="mail", exact=True)).to_be_visible()
    celery_id = "5a46e8ac-de40-484f-8dc1-000000000001"
    labeled = call(server, "SubmitTask", {"queue": "mail", "metadata": {"celery_id": celery_id}})["task"]["uuid"]
    order = "abcdef12-0000-4000-8000-000000000000"
    call(server, "SubmitTask", {"queue": "mail", "uuid": order, "metadata": {"order": "8812 ü"}})
    for typed, title in [(dead, dead), ("abcdef1", order), (celery_id, labeled), ("8812 ü", order), ("mai", "mail")]:
        page.locator("h1").focus()
        page.keyboard.press("/")
        page.keyboard.type(typed)
        page.keyboard.press("Enter")
        expect(page).to_have_title(re.compile(f"^{title} · [0-9a-f]+ · Corndogs$"))
    expect(page.get_by_role("region", name="Activity")).to_be_visible()

    page.get_by_role("button", name="Pause refresh").click()
    call(server, "SubmitTask", {"queue": "mail", "currentState": "later"})
    held = page.get_by_role("region", name="States")
    page.wait_for_timeout(6000)
    expect(held.get_by_text("later")).to_have_count(0)
    page.get_by_role("button", name="Pause refresh").click()
    expect(held.get_by_text("later")).to_be_visible()


def test_one_slow_response_does_not_freeze_the_page(start, open_page):
    server = start()
    page = open_page(server)
    expect(page.get_by_text("No queues yet")).to_be_visible()
    delayed = []

    def delay_once(route):
        # Incidents are polled separately from the list of queues.
        if delayed or route.request.post_data_json.get("withIncidents"):
            route.continue_()
            return
        delayed.append(route)
        call(server, "SubmitTask", {"queue": "mail"})
        response = route.fetch()
        time.sleep(1.5)
        route.fulfill(response=response)

    page.route("**/GetOverview", delay_once)
    # The slow response is the first to contain this queue.
    expect(page.get_by_role("link", name="mail", exact=True)).to_be_visible()
    call(server, "SubmitTask", {"queue": "sms"})
    # Throttling by that response alone would delay the next refresh by 75 s.
    expect(page.get_by_role("link", name="sms", exact=True)).to_be_visible(timeout=20_000)


def test_rows_stay_in_place_under_the_pointer(start, open_page):
    server = start()
    first, second = [call(server, "SubmitTask", {"queue": "mail"})["task"]["uuid"] for _ in range(2)]
    page = open_page(server, "tasks")
    rows = page.locator("tbody tr")
    rows.nth(1).hover()
    call(server, "CancelTask", {"uuid": second})
    third = call(server, "SubmitTask", {"queue": "mail"})["task"]["uuid"]
    expect(rows.nth(0)).to_have_text("Moved or removed")
    expect(rows.nth(1)).to_contain_text(first[-4:])
    expect(rows.nth(2)).to_contain_text("1 new")
    expect(rows).to_have_count(3)
    page.get_by_role("heading", name="Tasks").hover()
    expect(rows.nth(0)).to_contain_text(third[-4:])


def test_schedules_are_made_and_deleted(start, open_page):
    server = start()
    page = open_page(server, "schedules")
    page.get_by_label("New schedule").fill("nightly")
    page.get_by_label("Cron expression", exact=True).fill("0 3 * * *")
    page.get_by_label("Payload").fill("grüße")
    page.get_by_label("Function", exact=True).fill("send_report")
    page.get_by_role("button", name="Create").click()
    row = page.locator("tbody tr", has_text="nightly")
    expect(row).to_contain_text("send_report")
    row.locator("summary").click()
    expect(row.get_by_text("03:00:00")).to_have_count(5)
    task = call(server, "GetSchedule", {"name": "nightly"}, "ScheduleService")["schedule"]["task"]
    assert base64.b64decode(task["payload"]).decode() == "grüße"
    row.get_by_role("button", name="Delete").click()
    page.get_by_role("dialog").get_by_role("button", name="Delete schedule").click()
    expect(page.get_by_text("No schedules yet.")).to_be_visible()


def test_it_saves_a_backup(start, open_page, tmp_path):
    server = start()
    fill(server)
    page = open_page(server, "cluster")
    with page.expect_download() as saved:
        page.get_by_role("button", name="Download backup").click()
    file = tmp_path / "saved"
    saved.value.save_as(file)
    command = [BINARY, "restore", str(file), "--data-dir", str(tmp_path / "restored"), "--format", "json"]
    restored = subprocess.run(command, capture_output=True, check=True, timeout=60)
    assert json.loads(restored.stdout)["live_tasks"] == 4
    expect(page.get_by_text("downloaded in a browser, by 127.0.0.1")).to_be_visible()


def test_it_shows_where_tasks_went(start, open_page):
    server = start()
    fill(server)
    task = call(server, "GetNextTask", {"queue": "mail"})["task"]
    call(server, "CompleteTask", {"uuid": task["uuid"], "attempt": task["attempt"], "nextTask": {"queue": "archive"}})
    page = open_page(server, "queue/mail")
    expect(page.get_by_text("Next tasks: 1 in archive")).to_be_visible()
    # States appear only once the queue has a custom one.
    expect(page.get_by_role("main")).not_to_contain_text("submitted-working")
    call(server, "SubmitTask", {"queue": "mail", "currentState": "review"})
    flow = page.get_by_role("list", name="Stages")
    for went in ["2 completed", "1 became dead", "1 next task in archive › submitted"]:
        expect(flow.get_by_text(went)).to_be_visible()
    # The chart has a time scale: the legend shows the time under the pointer.
    page.locator(".u-over").first.hover()
    expect(page.locator(".u-legend").first).to_contain_text(re.compile(r"Time\s*\d{4}-\d\d-\d\d"))


def test_lost_quorum_is_reported(cluster, open_page):
    class Node:
        http_port = cluster.http_ports[0]

    page = open_page(Node, "cluster")
    expect(page.get_by_role("table").get_by_text("follower").first).to_be_visible()
    for node in (1, 2):
        cluster.kill(node)
    expect(page.get_by_text("The cluster has no quorum").first).to_be_visible(timeout=60_000)
    page.get_by_role("link", name="Overview").click()
    expect(page.get_by_text("Queues and incidents are unavailable until a majority")).to_be_visible()
    assert page.get_by_text("Loading…").count() == 0


def test_history_shows_the_backlog_and_leads_to_the_tasks_of_a_time(start, open_page):
    server = start()
    fill(server)
    page = open_page(server)
    page.get_by_text("History", exact=True).click()
    page.get_by_label("Time range").select_option("24 hours, by minute")
    chart = page.get_by_role("slider")
    expect(chart).to_have_attribute("aria-valuemax", re.compile(r"14\d\d"))
    page.get_by_label("Time range").select_option("2 days, by hour")
    expect(chart).to_have_attribute("aria-valuemax", re.compile(r"4\d"))
    chart.focus()
    chart.press("End")
    # Two tasks are waiting in mail and one in video; the dead task does not count.
    expect(page.locator(".u-legend").nth(1)).to_contain_text(re.compile(r"Unfinished\s*3"))
    chart.press("Enter")
    page.wait_for_url("**/#/then?*")
    # A new hour, without any activity, may have started by now.
    now = time.time_ns()
    page.goto(f"http://127.0.0.1:{server.http_port}/#/then?since={now - 3600 * 10**9}&until={now}")
    expect(page.locator("tbody tr").first).to_contain_text("mail")
    page.get_by_role("link", name="Tasks updated in this period").click()
    expect(page.locator("tbody tr")).to_have_count(5)


def test_a_zoom_stays(start, open_page):
    server = start()
    fill(server)
    page = open_page(server)
    page.get_by_text("History", exact=True).click()
    over = page.locator(".u-over").first

    def left_edge():
        """The time at the chart's left edge, as shown in its legend."""
        over.hover(position={"x": 1, "y": 20})
        return page.locator(".u-legend").first.inner_text().split("Submitted")[0]

    before = left_edge()
    box = over.bounding_box()
    page.mouse.move(box["x"] + box["width"] / 2, box["y"] + 50)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] * 0.9, box["y"] + 50, steps=5)
    page.mouse.up()
    zoomed = left_edge()
    assert zoomed > before
    with page.expect_response("**/GetHistory"):
        pass
    page.wait_for_timeout(300)
    assert left_edge() == zoomed
    # Zooming does not count as a click on a time.
    assert "then" not in page.url

"""The dashboard's layout and lists: shared sign-in, time zones, navigation history, filters, annotations, and unreachable nodes."""

import hashlib
import json
import re
import signal
import time
from datetime import datetime
from urllib.parse import quote
from zoneinfo import ZoneInfo

import pytest
from dashboard_support import call, fill
from playwright.sync_api import expect

ODD = '50% "off" / <b>🎉</b>'


@pytest.fixture
def guarded(start, tmp_path):
    """A server with two callers, whose tokens equal their names."""

    def caller(name, role):
        token = hashlib.sha256(name.encode()).hexdigest()
        may = f'may = [{{ roles = ["{role}"], queues = ["*"] }}]'
        return f'[[caller]]\nname = "{name}"\ntokens = ["sha256:{token}"]\n{may}\n'

    file = tmp_path / "access.toml"
    file.write_text(caller("ann", "admin") + caller("ben", "look"), encoding="utf-8")
    return start("--access", str(file))


def sign_in(page, token):
    page.get_by_label("Token").fill(token)
    page.get_by_role("button", name="Sign in").click()


def refused(page):
    """The number of unauthenticated calls in the audit log."""
    url = f"{page.url.split('#')[0]}corndogs.cluster.v1alpha1.ClusterService/Audit"
    records = page.request.post(url, data={}, headers={"authorization": "Bearer ann"}).json().get("records", [])
    return sum(int(record.get("times", 1)) for record in records if record["outcome"] == "UNAUTHENTICATED")


def refused_once_written(page, least):
    """The same, after waiting for at least `least`: rejected calls are recorded in the background."""
    for _ in range(150):
        if refused(page) >= least:
            break
        page.wait_for_timeout(200)
    return refused(page)


def test_tabs_sign_in_and_out_together(guarded, open_page):
    page = open_page(guarded)
    waiting = page.context.new_page()
    waiting.goto(page.url)
    expect(waiting.get_by_label("Token")).to_be_visible()
    # Each tab called WhoAmI, and nothing else.
    page.wait_for_timeout(3000)
    assert refused_once_written(page, 2) == 2
    sign_in(page, "wrong")
    expect(page.get_by_text("unknown token")).to_be_visible()
    sign_in(page, "ann")
    for tab in [page, waiting]:
        expect(tab.get_by_text("signed in as ann")).to_be_visible()

    other = page.context.new_page()
    other.goto(f"{page.url}tasks?queue=mail")
    expect(other.get_by_text("signed in as ann")).to_be_visible()
    assert refused_once_written(page, 3) == 3
    # Another browser does not get the token, and it is not stored beyond the lifetime of the tabs.
    expect(open_page(guarded).get_by_label("Token")).to_be_visible()
    assert "ann" not in json.dumps(page.context.storage_state())
    other.get_by_role("button", name="Sign out").click()
    for tab in [page, waiting, other]:
        expect(tab.get_by_label("Token")).to_be_visible()
        assert tab.evaluate("JSON.stringify([sessionStorage, localStorage])").find("ann") < 0


def test_times_follow_the_switch(start, open_page):
    server = start()
    since = int(time.time()) // 3600 * 3600 - 3600

    def told(seconds, zone):
        return datetime.fromtimestamp(seconds, ZoneInfo(zone)).strftime("%Y-%m-%dT%H:%M")

    page = open_page(server, f"then?since={since * 10**9}&until={(since + 3600) * 10**9}", timezone_id="Asia/Tokyo")
    heading = page.locator("h2")
    expect(heading).to_contain_text(told(since, "Asia/Tokyo").replace("T", " "))
    zone = page.get_by_role("button", name="Time zone")
    zone.click()
    expect(heading).to_contain_text(told(since, "UTC").replace("T", " "))
    page.get_by_role("link", name="Tasks updated in this period").click()
    first = page.get_by_label("Updated from")
    expect(first).to_have_value(told(since, "UTC"))
    # The timestamp is the same in both zones, and the URL uses UTC so that it can be shared.
    zone.click()
    expect(first).to_have_value(told(since, "Asia/Tokyo"))
    first.fill(told(since - 1800, "Asia/Tokyo"))
    page.get_by_role("button", name="Apply filters").click()
    expect(page).to_have_url(re.compile(f"from={quote(told(since - 1800, 'UTC'), safe='')}%3A00.000Z"))
    zone.click()
    page.reload()
    expect(first).to_have_value(told(since - 1800, "UTC"))


def test_back_keeps_its_place(start, open_page):
    server = start()
    for _ in range(2):
        call(server, "SubmitTasks", {"tasks": [{"queue": "mail"}] * 130})
    page = open_page(server, "tasks?queue=mail")
    page.get_by_role("button", name="Next page").click()
    rows = page.locator("tbody tr")
    link = rows.nth(60).get_by_role("link")
    expect(link).to_be_visible()
    expect(page.get_by_role("button", name="Previous page")).to_be_visible()
    before, text = rows.all_inner_texts(), link.inner_text()
    link.scroll_into_view_if_needed()
    height = page.evaluate("scrollY")
    assert height > 500
    link.click()
    expect(page.get_by_role("heading", name="Attempts")).to_be_visible()
    assert page.evaluate("scrollY") == 0
    call(server, "SubmitTasks", {"tasks": [{"queue": "mail"}] * 30})
    page.wait_for_timeout(500)
    page.go_back()
    expect(link).to_be_focused()
    assert (page.evaluate("scrollY"), link.inner_text()) == (height, text)
    # The rows stay the same after the next refresh.
    with page.expect_response("**/ListTasks"):
        pass
    assert [row.split("\t")[1] for row in rows.all_inner_texts()[:100]] == [row.split("\t")[1] for row in before[:100]]
    page.go_forward()
    expect(page.get_by_role("heading", name="Attempts")).to_be_visible()


def test_search_keeps_its_focus_when_the_incidents_arrive(start, open_page):
    server = start()
    fill(server)
    page = open_page(server, "workers")
    held = []

    def hold_incidents(route):
        if route.request.post_data_json.get("withIncidents"):
            held.append(route)
        else:
            route.continue_()

    page.route("**/GetOverview", hold_incidents)
    page.get_by_role("link", name="Overview", exact=True).click()
    expect(page.get_by_role("heading", name="Queues", exact=True)).to_be_visible()
    search = page.get_by_placeholder("Contains…")
    search.focus()
    expect(page.get_by_role("region", name="Incidents")).to_have_count(0)
    for route in held:
        route.continue_()
    expect(page.get_by_role("region", name="Incidents")).to_be_visible()
    expect(search).to_be_focused()


def test_hidden_page_stops_polling(start, open_page):
    server = start()
    fill(server)
    page = open_page(server)
    page.get_by_placeholder("Contains…").fill("vid")
    page.get_by_role("link", name="video", exact=True).click()
    expect(page.get_by_role("heading", name="video paused")).to_be_visible()
    asked = []
    page.on("request", lambda request: asked.append(request.post_data_json) if request.url.endswith("/GetOverview") else None)
    page.wait_for_timeout(6000)
    assert {"search": "vid"} not in asked
    page.go_back()
    expect(page.get_by_placeholder("Contains…")).to_have_value("vid")


def test_filters_suggest_what_there_is(start, open_page):
    server = start()
    fill(server)
    call(server, "SubmitTask", {"queue": ODD, "currentState": "review", "metadata": {"tenant": "acme"}, "run": "weekly"})
    page = open_page(server, "tasks")
    expect(page.locator("tbody tr")).to_have_count(5)
    asked = []
    page.on("request", lambda request: asked.append(request.url.rsplit("/", 1)[1]))

    def suggests(label, *values):
        page.get_by_label(label, exact=True).focus()
        options = page.locator(f"#some-{page.get_by_label(label, exact=True).get_attribute('name')} option")
        for value in values:
            expect(options.and_(page.locator(f"[value={json.dumps(value, ensure_ascii=False)}]"))).to_have_count(1)

    page.wait_for_timeout(500)
    assert not {"GetWorkers", "GetLimits", "GetQueueFigures"} & set(asked)
    suggests("Queue", "mail", "video")
    page.get_by_text("More filters", exact=True).click()
    suggests("State", "review")
    suggests("Worker", "one", "two")
    suggests("Run", "weekly")
    suggests("Metadata key", "tenant")
    page.get_by_label("Metadata key").fill("tenant")
    suggests("Metadata value", "acme")
    page.get_by_label("Metadata value", exact=True).fill("acme")
    page.get_by_label("Queue", exact=True).fill(ODD)
    page.get_by_role("button", name="Apply filters").click()
    expect(page.locator("tbody tr")).to_have_count(1)
    expect(page.locator("tbody tr")).to_contain_text(ODD)
    page.goto(f"http://127.0.0.1:{server.http_port}/#/")
    page.get_by_role("link", name=ODD, exact=True).click()
    expect(page.get_by_role("heading", name=ODD, exact=True)).to_be_visible()


def test_tasks_are_found_by_a_part_of_their_error(start, open_page):
    server = start()
    fill(server)
    page = open_page(server, "tasks")
    page.get_by_text("More filters").click()
    page.get_by_label("Error", exact=True).fill("ROUTE to")
    page.get_by_role("button", name="Apply filters").click()
    expect(page.locator("tbody tr")).to_have_count(1)
    page.get_by_role("button", name="Requeue", exact=True).click()
    expect(page.get_by_role("dialog")).to_contain_text("1 task (error containing ROUTE to, dead or retrying)?")


def test_what_changed_is_in_the_chart(start, open_page):
    server = start()
    fill(server)
    page = open_page(server, "queue/mail")
    page.get_by_label("New annotation").fill("shop <b>2.4.1</b>")
    page.get_by_label("New annotation").press("Enter")
    marks = page.locator(".marks li")
    expect(marks.filter(has_text="shop <b>2.4.1</b>")).to_have_count(1)
    page.get_by_label("Time range").select_option("2 days, by hour")
    chart = page.get_by_role("slider", name="per 1.0 h")
    chart.press("End")
    expect(chart).to_have_attribute("aria-valuetext", re.compile(r"shop <b>2\.4\.1</b>"))
    expect(page.locator(".tooltip")).to_contain_text("shop <b>2.4.1</b>")


def test_read_only_user_cannot_annotate_move_pause_or_delete(guarded, open_page):
    uuid = call(guarded, "SubmitTask", {"queue": "mail"}, token="ann")["task"]["uuid"]
    call(guarded, "SetLimit", {"limit": {"name": "calm", "queues": ["sms"], "amount": "5"}}, token="ann")
    page = open_page(guarded, "queue/mail")
    sign_in(page, "ben")
    expect(page.get_by_label("New annotation")).to_be_disabled()
    updates = ["Reschedule", "Move"]
    for path, buttons in [
        ("tasks", updates),
        ("functions/send?queue=mail", ["Pause"]),
        (f"task/{uuid}", updates),
        ("limits/calm", ["Pause", "Delete"]),
    ]:
        page.goto(f"http://127.0.0.1:{guarded.http_port}/#/{path}")
        for name in buttons:
            expect(page.get_by_role("button", name=name, exact=True)).to_be_disabled()
    expect(page.get_by_role("main")).to_contain_text("5 concurrent tasks")


def test_unknown_names_say_so(start, open_page):
    server = start()
    fill(server)
    page = open_page(server, "queue/mial")
    expect(page.get_by_text("The queue mial does not exist")).to_be_visible()
    page.get_by_text("Similar names").get_by_role("link", name="mail").click()
    expect(page.get_by_role("heading", name="mail", exact=True)).to_be_visible()
    expect(page.get_by_text("does not exist")).to_have_count(0)


def test_a_long_line_before_a_task(start, open_page):
    server = start()
    for _ in range(2):
        call(server, "SubmitTasks", {"tasks": [{"queue": "mail"}] * 600})
    last = call(server, "SubmitTask", {"queue": "mail"})["task"]["uuid"]
    page = open_page(server, f"task/{last}")
    ahead = "at least 1000 tasks are ahead of it (0 with a higher priority), of 1201 that are waiting"
    expect(page.get_by_text(ahead)).to_be_visible()


def test_unreachable_node_marks_data_as_stale(cluster, open_page):
    class Node:
        http_port = cluster.http_ports[0]

    page = open_page(Node)
    expect(page.get_by_text("No queues yet")).to_be_visible()
    old = page.get_by_role("alert").filter(has_text="This node is not responding. The data shown is from")
    expect(old).to_have_count(0)
    outlook = page.get_by_text("All 3 nodes are reachable; any one may be restarted.")
    expect(outlook).to_be_visible()
    cluster.kill(0)
    expect(old).to_be_visible()
    expect(outlook).to_be_hidden()
    cluster.start(0)
    expect(old).to_have_count(0, timeout=60_000)
    # A hung node does not even reject connections.
    cluster.processes[0].send_signal(signal.SIGSTOP)
    try:
        expect(old).to_be_visible(timeout=60_000)
    finally:
        cluster.processes[0].send_signal(signal.SIGCONT)
    expect(old).to_have_count(0, timeout=60_000)

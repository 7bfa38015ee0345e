"""The dashboard's audit log, a queue's retry backoff, and keyboard access to its chart."""

import re

from dashboard_support import call, fill, open_tab
from playwright.sync_api import expect

SCHEDULES = "ScheduleService"


def test_audit_records_read_as_sentences(start, open_page):
    server = start("--default-queue", "mail")
    fill(server)
    some = [call(server, "SubmitTask", {"metadata": {"customer_id": "<b>acme</b>"}})["task"]["uuid"] for _ in range(3)]
    page = open_page(server, "audit")

    def by_hand(method, request, service="CorndogsService"):
        """Calls as a browser does: other clients' operations on single tasks are not audited."""
        url = f"http://127.0.0.1:{server.http_port}/corndogs.v1alpha1.{service}/{method}"
        return page.request.post(url, data=request, headers={"user-agent": "Mozilla/5.0"})

    by_hand("SetQueue", {"queue": "mail", "maxInFlight": "7"})
    by_hand("SetQueue", {"queue": "mail", "maxInFlight": "-7"})
    by_hand("CancelTask", {"uuid": some[0]})
    other = [call(server, "SubmitTask", {"run": "weekly"})["task"]["uuid"] for _ in range(2)]
    by_hand("CompleteTask", {"uuid": other[0], "result": "eWVz"})
    by_hand("CancelRun", {"run": "weekly"})
    by_hand("CancelRun", {"run": "weekly", "undo": True})
    by_hand("CancelTasks", {"target": {"filter": {"uuids": some[1:]}}})
    by_hand("RequeueTasks", {"target": {"filter": {"queue": "mail", "metadata": {"customer_id": "<b>acme</b>"}}}})
    by_hand("UpdateTasks", {"target": {"filter": {"queue": "mail"}, "everything": True}, "priority": "5"})
    by_hand("RunSchedule", {"name": "nightly"}, SCHEDULES)
    by_hand("DeleteSchedule", {"name": "nightly"}, SCHEDULES)
    trail = page.get_by_role("region", name="Audit log")
    for said in [
        "paused the queue video",
        "saved the schedule nightly (0 3 * * *)",
        "set the queue mail: max in flight 7",
        "tried to set the queue mail: max in flight -7; error: max_in_flight: must be from 1",
        f"canceled the task {some[0]}",
        f"completed the task {other[0]}",
        "canceled the run weekly",
        "undid the cancellation of the run weekly",
        "canceled 2 tasks",
        "tried to requeue tasks in mail (metadata customer_id <b>acme</b>), but nothing changed",
        "updated 3 tasks in mail: priority 5",
        "ran the schedule nightly",
        "deleted the schedule nightly",
    ]:
        expect(trail.locator("tr", has_text=f"127.0.0.1 {said}")).to_have_count(1)
    # The details show what the sentence omits.
    row = trail.locator("tr", has_text="canceled 2 tasks")
    row.locator("summary").click()
    expect(row.get_by_text(some[2])).to_be_visible()


def test_audit_log_can_be_searched(start, open_page):
    server = start()
    call(server, "SetQueue", {"queue": "needle", "paused": True})
    for number in range(101):
        call(server, "SetQueue", {"queue": "hay", "maxWaiting": str(number + 1)})
    page = open_page(server, "audit")
    rows = page.get_by_role("region", name="Audit log").locator("tbody tr")
    expect(rows).to_have_count(100)
    field = page.get_by_label("User, action or queue")
    field.fill("Needle pau")
    # Typed text survives the next refresh.
    with page.expect_response("**/Audit"):
        pass
    expect(field).to_have_value("Needle pau")
    field.press("Enter")
    expect(rows).to_have_count(1)
    expect(rows).to_contain_text("paused the queue needle")
    expect(page.get_by_text("Searched 102 records, back to")).to_be_visible()
    assert page.url.endswith("#/audit?find=Needle+pau")
    page.go_back()
    page.get_by_role("link", name="Older records").click()
    expect(rows).to_have_count(2)


def test_chart_values_are_keyboard_accessible(start, open_page):
    server = start()
    fill(server)
    page = open_page(server, "queue/mail")
    page.get_by_label("Time range").select_option("2 days, by hour")
    chart = page.get_by_role("slider", name="per 1.0 h")
    chart.press("End")
    # A new hour may have started by now.
    if " Submitted 0 " in chart.get_attribute("aria-valuetext"):
        chart.press("ArrowLeft")
    expect(chart).to_have_attribute("aria-valuetext", re.compile(r"Time 20.* Submitted 4 Completed 1 Failed 1"))

"""An action affects exactly what the user saw and confirmed, even if the data has changed since."""

import base64

from dashboard_support import call, open_tab
from playwright.sync_api import expect

SCHEDULES = "ScheduleService"


def die(server, tasks):
    """Creates dead tasks."""
    for _ in range(tasks):
        call(server, "SubmitTask", {"queue": "mail", "maxAttempts": "1"})
        task = call(server, "GetNextTask", {"queue": "mail"})["task"]
        call(server, "FailTask", {"uuid": task["uuid"], "attempt": task["attempt"], "message": "no route"})


def test_bulk_operation_affects_only_confirmed_tasks(start, open_page):
    server = start()
    die(server, 2)
    page = open_page(server, "dead")
    page.get_by_role("button", name="Purge").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("Purge 2 tasks")
    die(server, 3)
    # The page behind the dialog shows the new tasks.
    expect(page.get_by_role("cell", name="5", exact=True)).to_be_visible()
    dialog.get_by_role("button", name="Purge 2 tasks").click()
    expect(page.get_by_role("cell", name="3", exact=True)).to_be_visible()

    page.goto(f"http://127.0.0.1:{server.http_port}/#/tasks?queue=mail")
    expect(page.locator("tbody tr")).to_have_count(3)
    page.get_by_role("button", name="Cancel tasks").click()
    expect(dialog).to_contain_text("Cancel 3 tasks (queue mail)?")
    late = call(server, "SubmitTask", {"queue": "mail"})["task"]["uuid"]
    expect(page.locator("tbody tr")).to_have_count(4)
    dialog.get_by_role("button", name="Cancel 3 tasks").click()
    expect(page.locator("tbody tr")).to_have_count(1)
    assert call(server, "GetTask", {"uuid": late})["task"]["currentState"] == "submitted"


def test_a_task_is_not_taken_from_a_worker_that_came_later(start, open_page):
    server = start()
    uuid = call(server, "SubmitTask", {"queue": "mail", "queueRetryBackoff": False})["task"]["uuid"]
    first = call(server, "GetNextTask", {"queue": "mail", "worker": "first"})["task"]
    page = open_page(server, f"task/{uuid}")
    page.get_by_role("button", name="Cancel task").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("It is running on first, which will lose its lease.")
    dialog.get_by_role("button", name="Keep it").click()
    page.get_by_role("button", name="Fail attempt").click()
    call(server, "FailTask", {"uuid": uuid, "attempt": first["attempt"]})
    call(server, "GetNextTask", {"queue": "mail", "worker": "second"})
    expect(page.get_by_text("second since")).to_be_visible()
    dialog.get_by_role("button", name="Fail attempt").click()
    page.wait_for_timeout(500)
    assert call(server, "GetTask", {"uuid": uuid})["task"]["worker"] == "second"


def test_a_pause_leaves_the_rest_of_a_schedule_alone(start, open_page):
    server = start()
    schedule = {"name": "nightly", "cron": "0 3 * * *", "task": {"queue": "mail"}}
    call(server, "PutSchedule", schedule, SCHEDULES)
    page = open_page(server, "schedules")
    pause = page.get_by_role("button", name="Pause: nightly")
    pause.wait_for()
    page.get_by_role("button", name="Pause refresh").click()
    call(server, "PutSchedule", {**schedule, "cron": "0 5 * * *"}, SCHEDULES)
    pause.click()
    expect(page.get_by_role("button", name="Resume")).to_be_visible()
    now = call(server, "GetSchedule", {"name": "nightly"}, SCHEDULES)["schedule"]
    assert (now["cron"], now["paused"]) == ("0 5 * * *", True)
    open_tab(page, "Cluster", "Audit")
    expect(page.get_by_text("saved the schedule nightly (0 5 * * *, paused)")).to_be_visible()


def test_queue_search_does_not_hide_incidents(start, open_page):
    server = start()
    die(server, 1)
    page = open_page(server)
    needs = page.locator(".needs")
    expect(needs).to_contain_text("in mail: “no route”")
    page.get_by_placeholder("Contains…").fill("Video")
    expect(page.get_by_text("No queue name contains “Video”.")).to_be_visible()
    expect(needs).to_contain_text("in mail: “no route”")


def test_user_completes_a_task_with_a_result(start, open_page):
    server = start()
    asked = {"queue": "approve", "payload": "eyJhbW91bnQiOiA5MDB9", "keepResult": True, "expiresIn": "3600"}
    uuid = call(server, "SubmitTask", asked)["task"]["uuid"]
    page, late = open_page(server, f"task/{uuid}"), open_page(server, f"task/{uuid}")
    expect(page.get_by_text("unless a worker claims it first")).to_be_visible()
    late.get_by_label("Result").fill("no")
    late.get_by_role("button", name="Pause refresh").click()
    page.get_by_label("Result").fill('{"approved": true, "by": "Zoë"}')
    page.get_by_role("button", name="Complete with this result").click()
    expect(page.get_by_role("heading", name="Result")).to_be_visible()
    expect(page.get_by_text('"by": "Zoë"')).to_be_visible()
    expect(page.get_by_label("Result")).to_have_count(0)
    # The first result wins, and the second user gets an error.
    late.get_by_role("button", name="Complete with this result").click()
    expect(late.get_by_text("Another user or worker got to it first")).to_be_visible()
    found = call(server, "GetTask", {"uuid": uuid})
    assert found["task"]["currentState"] == "completed"
    assert base64.b64decode(found["result"]).decode() == '{"approved": true, "by": "Zoë"}'


def test_a_task_says_how_far_it_is(start, open_page):
    server = start()
    uuid = call(server, "SubmitTask", {"queue": "pages"})["task"]["uuid"]
    held = call(server, "GetNextTask", {"queue": "pages", "worker": "one"})["task"]
    lease = {"uuid": uuid, "attempt": held["attempt"], "progress": {"done": "3", "total": "10", "text": "pages <b>"}}
    call(server, "ExtendTask", lease)
    page = open_page(server, f"task/{uuid}")
    expect(page.get_by_text("3 of 10, pages <b>")).to_be_visible()

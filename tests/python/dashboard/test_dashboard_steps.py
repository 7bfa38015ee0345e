"""Durable steps on the dashboard: the timeline, signals, retrying from a step, and suspended tasks."""

import base64

import pytest
from dashboard_support import call, encode, open_tab
from playwright.sync_api import expect
from test_dashboard_phone import PHONE, assert_fits_a_phone


@pytest.fixture
def suspended(server) -> str:
    """The uuid of a task with two saved steps that waits for a signal, a sleep and a child."""
    uuid = call(server, "SubmitTask", {"queue": "refunds"})["task"]["uuid"]
    lease = {"uuid": uuid, "attempt": call(server, "GetNextTask", {"queue": "refunds"})["task"]["attempt"]}
    for name, value in [("assess", '"<b>risky</b>"'), ("notify", f'["{"x" * 200}", "last"]')]:
        call(server, "SaveStep", {**lease, "name": name, "value": encode(value)})
    waits = [
        {"name": "approved", "timeout": 3600},
        {"name": "cooling-off", "timeout": 3600, "isSleep": True},
        {"name": "pay", "child": {"queue": "payments"}},
    ]
    call(server, "SuspendTask", {**lease, "waits": waits})
    return uuid


def values(server, uuid: str) -> dict[str, bytes]:
    return {step["name"]: base64.b64decode(step["value"]) for step in call(server, "GetSteps", {"uuid": uuid})["steps"]}


def test_suspended_task_is_counted_and_shows_its_timeline(server, suspended, open_page):
    call(server, "SubmitTask", {"queue": "refunds"})
    page = open_page(server, **PHONE)
    total = page.locator(".sums div", has_text="Suspended")
    expect(total).to_have_text("Suspended1")
    page.get_by_role("link", name="refunds", exact=True).click()
    total.get_by_role("link").click()
    page.get_by_role("region", name="Tasks").get_by_role("link").click()
    expect(page.get_by_text("it is suspended, waiting for")).to_contain_text("approved")
    steps = page.get_by_role("list", name="Steps")
    expect(steps.get_by_role("listitem")).to_contain_text(['"<b>risky</b>"', "notify saved in attempt 1"])
    for wait in ["approved waiting for a signal; times out", "cooling-off sleeping until", "pay waiting for child task"]:
        expect(steps).to_contain_text(wait)
    steps.locator("summary").click()
    expect(steps.locator("pre")).to_contain_text('"last"')
    assert_fits_a_phone(page)
    open_tab(page, "Tasks", "Runs")
    expect(page.get_by_role("region", name="Suspended workflows")).to_contain_text(suspended[-4:])


def test_signal_is_validated_and_accepted_once(server, suspended, open_page):
    page = open_page(server, f"task/{suspended}")
    value, confirm = page.get_by_label("Value (JSON)"), page.get_by_role("dialog").get_by_role("button").first
    value.fill("yes")
    value.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("must be JSON")
    value.fill("9007199254740993")
    value.press("Enter")
    confirm.click()
    expect(page.get_by_role("list", name="Steps")).to_contain_text("approved signal from")
    page.get_by_label("Signal name").fill("approved")
    value.fill("false")
    value.press("Enter")
    confirm.click()
    expect(page.get_by_role("alert")).to_contain_text("approved already has a value")
    assert values(server, suspended)["approved"] == b"9007199254740993"


def test_retry_from_a_step_keeps_earlier_steps(server, suspended, open_page):
    page = open_page(server, f"task/{suspended}")
    retry = page.get_by_role("button", name="Requeue from here: notify")
    retry.click()
    expect(page.get_by_role("dialog")).to_contain_text("This discards notify")
    expect(page.get_by_role("dialog")).to_contain_text("It cancels 1 child task.")
    page.get_by_role("button", name="Discard and requeue").click()
    expect(retry).to_have_count(0)
    assert list(values(server, suspended)) == ["assess"]
    assert call(server, "GetNextTask", {"queue": "refunds"})["task"]["uuid"] == suspended


def test_failures_messages_and_cancellation_are_shown_and_operated(server, open_page):
    uuid = call(server, "SubmitTask", {"queue": "orders"})["task"]["uuid"]
    lease = {"uuid": uuid, "attempt": call(server, "GetNextTask", {"queue": "orders"})["task"]["attempt"]}
    failure = {"errorType": "Timeout", "message": "no response", "count": 1}
    for name, attempts in [("ship", 1), ("refund", 3)]:
        retry = {"maxAttempts": attempts, "backoff": {"initial": 3600}}
        call(server, "SaveStep", {**lease, "name": name, "failure": failure, "retry": retry})
    waits = [{"name": "refund"}, {"name": "turn-0", "topic": "chat", "onCancel": "ON_CANCEL_RAISE"}]
    call(server, "SuspendTask", {**lease, "waits": waits, "waitForAll": True, "caught": [{"name": "ship"}]})

    page = open_page(server, f"task/{uuid}")
    steps, confirm = page.get_by_role("list", name="Steps"), page.get_by_role("dialog").get_by_role("button").first
    for text in ["ship failed 1 time, handled", "Timeout: no response", "refund retrying at", "a message on chat"]:
        expect(steps).to_contain_text(text)
    for text in ["turn-0 message on chat", "chat 1 unread message"]:
        page.get_by_label("Message (JSON)").fill('"hello"')
        page.get_by_role("button", name="Send message").click()
        confirm.click()
        expect(steps).to_contain_text(text)
    for button in ["Run now", "Cancel task", "Force cancel"]:
        page.get_by_role("button", name=button).click()
        confirm.click()
        expect(page.get_by_role("button", name=button)).to_have_count(0)
    expect(page.locator(".badge").first).to_have_text("canceled")
    expect(steps).to_contain_text("chat 1 unread message")

"""Durable steps on the dashboard: the timeline, signals, retrying from a step, and suspended tasks."""

import base64

import pytest
from dashboard_support import call, encode
from playwright.sync_api import expect
from test_dashboard_limits import set_limit
from test_dashboard_phone import PHONE, assert_fits_a_phone


@pytest.fixture
def suspended(server) -> str:
    """The uuid of a task with two saved steps that waits for a signal, a sleep and a child."""
    # This waits for the newest cluster version.
    set_limit(server, name="any", queues=["else"])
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
    retry = page.get_by_role("button", name="Retry from here: notify")
    retry.click()
    page.get_by_role("button", name="Discard and retry").click()
    expect(retry).to_have_count(0)
    assert list(values(server, suspended)) == ["assess"]
    assert call(server, "GetNextTask", {"queue": "refunds"})["task"]["uuid"] == suspended

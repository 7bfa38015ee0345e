"""Questions that an on-call engineer asks, and the number of clicks needed to answer each."""

import pytest
from dashboard_support import call, visit
from playwright.sync_api import expect
from servers import ServerClock

COUNT = "window.clicks = 0; addEventListener('click', event => { window.clicks += event.isTrusted; }, true);"


@pytest.fixture
def ask(new_page):
    """Opens a page that counts its clicks."""

    def opened(server):
        page = new_page()
        page.add_init_script(COUNT)
        visit(page, server)
        # Keys pressed before the page is interactive are lost.
        page.locator("header").get_by_text("Updated").wait_for()
        return page

    return opened


def clicks(page):
    return page.evaluate("window.clicks")


def claim(server, queue, worker):
    return call(server, "GetNextTask", {"queue": queue, "worker": worker})["task"]


def test_mails_are_late_why(start, ask, tmp_path):
    clock = ServerClock(tmp_path)
    server = start(clock=clock)
    for _ in range(3):
        call(server, "SubmitTask", {"queue": "mail"})
    claim(server, "mail", "one")
    # A queue is not late until its tasks have waited for a minute.
    clock.advance(62)
    page = ask(server)
    expect(page.get_by_text("is late by 1 min: its only worker is busy")).to_be_visible()
    assert clicks(page) == 0


def test_who_holds_this_task_since_when(start, ask):
    server = start()
    call(server, "SubmitTask", {"queue": "gpu"})
    task = claim(server, "gpu", "gpu-1")
    page = ask(server)
    page.keyboard.type(f"/{task['uuid']}")
    page.keyboard.press("Enter")
    expect(page.get_by_text("gpu-1 since 20")).to_be_visible()
    assert clicks(page) == 0


def test_what_happened_at_that_time(start, ask):
    server = start()
    call(server, "SubmitTask", {"queue": "mail"})
    call(server, "SubmitTask", {"queue": "sms"})
    page = ask(server)
    page.get_by_text("History", exact=True).click()
    page.locator("details select").select_option("2 days, by hour")
    chart = page.get_by_role("slider", name="per 1.0 h")
    box = chart.locator(".u-over").first.bounding_box()
    page.mouse.click(box["x"] + box["width"] - 2, box["y"] + 20)
    expect(page.locator("tbody tr")).to_have_count(2)
    assert clicks(page) == 2


def test_which_tenant_eats_the_capacity(start, ask):
    server = start()
    call(server, "SetQueue", {"queue": "mail", "groupBy": "tenant"})
    for tenant in range(150):
        call(server, "SubmitTask", {"queue": "mail", "metadata": {"tenant": f"tenant-{tenant:03}"}})
    for _ in range(5):
        call(server, "SubmitTask", {"queue": "mail", "metadata": {"tenant": "tenant-149"}})
    page = ask(server)
    page.get_by_role("link", name="mail", exact=True).click()
    largest = page.get_by_role("region", name="Groups").locator("tbody tr").first
    expect(largest).to_contain_text("tenant-149")
    assert clicks(page) == 1

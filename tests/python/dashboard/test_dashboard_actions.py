"""Finding tasks by argument, rescheduling and moving them, and pausing a function."""

import json
from datetime import datetime, timezone

import pytest
from dashboard_support import call, encode, open_tab
from playwright.sync_api import expect
from test_dashboard_daily_use import MARKUP, claim, confirm, search, submit
from test_dashboard_phone import PHONE, assert_fits_a_phone


@pytest.fixture
def shop(start):
    return start("--mask-fields", "token")


def test_tasks_found_by_argument_are_moved_and_rescheduled(shop, open_page):
    order = {"order": 4711, "name": "Ann Lee", "token": "s3cr3t"}
    running, waiting = [submit(shop, payload=encode(json.dumps(order))) for _ in range(2)]
    claim(shop)
    other = submit(shop, payload=encode('{"order": 47110}'), metadata={"order": "4711"})
    page = open_page(shop, "queues", timezone_id="Asia/Tokyo")
    expect(page.get_by_role("rowheader", name="mail")).to_be_visible()
    search(page, "order=4711")
    expect(page.get_by_role("link", name="With this metadata entry")).to_have_attribute("href", f"#/task/{other}")
    page.get_by_role("link", name="With this argument").click()
    expect(page.get_by_role("link", name="order=4711 as metadata")).to_be_visible()
    page.get_by_label("Arguments").fill("name=ann lee token=s3cr3t")
    page.get_by_label("Arguments").press("Enter")
    expect(page.get_by_role("link", name="as metadata")).to_have_count(0)
    page.get_by_role("link", name="Show only live tasks").click()
    page.get_by_role("button", name="Move").click()
    page.get_by_label("New queue").fill("slow")
    confirm(page, "Move 2 tasks")
    expect(page.get_by_role("complementary")).to_contain_text("1 moved; 1 skipped: running")
    queues = [call(shop, "GetTask", {"uuid": uuid})["task"]["queue"] for uuid in [running, waiting, other]]
    assert queues == ["mail", "slow", "mail"]

    page.locator(f'[href="#/task/{waiting}"]').click()
    expect(page.locator("h2")).to_have_text("Task in slow")
    page.get_by_role("button", name="Reschedule").click()
    year = datetime.now(timezone.utc).year + 1
    page.get_by_label("Run at").fill(f"{year}-01-01T09:00")
    confirm(page, "Reschedule 1 task")
    expect(page.locator(".badge")).to_have_text("scheduled")
    due = int(call(shop, "GetTask", {"uuid": waiting})["task"]["notBefore"])
    assert round(due / 1e9) == datetime(year, 1, 1, tzinfo=timezone.utc).timestamp()
    open_tab(page, "Cluster", "Audit log")
    moved = "moved 1 task (arguments name=ann lee and token=•••): new queue slow"
    expect(page.locator("tbody tr")).to_contain_text(["rescheduled 1 task", moved])


def test_function_is_paused_on_its_page_and_resumed_on_its_queue(shop, open_page):
    arguments = [9007199254740993, {"token": "s3cr3t", "_aj_ruby2_keywords": ["token"]}]
    job = {"wrapped": "Mailer", "args": [{"job_id": "x" * 400, "arguments": arguments}], "class": "Wrapper", "jid": "1"}
    paused = submit(shop, payload=encode(json.dumps(job)), metadata={"function": MARKUP})
    other = submit(shop, payload=encode('{"class": "Sync", "args": ["a,]", 7], "jid": "2"}'))
    page = open_page(shop, "tasks", **PHONE)
    expect(page.locator(".excerpt")).to_have_text(['["a,]", 7]', '[9007199254740993, {"token": "•••"}]'])
    expect(page.locator("tbody tr").first).to_be_in_viewport(ratio=1)
    for summary in ["More filters", "Actions for"]:
        page.get_by_text(summary).click()
    assert_fits_a_phone(page)
    page.locator("tbody a").last.click()
    expect(page.locator("h3").first).to_contain_text("Arguments")
    expect(page.locator("pre").first).to_be_in_viewport()
    assert "s3cr3t" not in page.content()

    page.get_by_role("link", name=MARKUP).click()
    expect(page.locator('[data-title="Waiting now"]')).to_have_text("1")
    page.get_by_label("Reason").fill("bad deploy")
    page.get_by_label("Reason").press("Enter")
    pauses = page.get_by_role("list", name="Paused functions")
    expect(pauses).to_contain_text("bad deploy")
    assert claim(shop)["uuid"] == other
    open_tab(page, "Cluster", "Audit log")
    expect(page.locator("tbody tr").first).to_contain_text(f"paused the function {MARKUP} in the queue mail: bad deploy")
    page.get_by_role("link", name="mail", exact=True).click()
    pauses.get_by_role("button", name="Resume").click()
    expect(pauses).to_have_count(0)
    assert claim(shop)["uuid"] == paused

"""A search that takes several calls."""

import re

import pytest
from playwright.sync_api import expect
from search_data import FILLERS, Shop
from test_dashboard_daily_use import confirm
from test_dashboard_daily_use import search as search_in_header


@pytest.fixture
def shop(server):
    return Shop(server)


def search(page, text):
    page.get_by_label("Search tasks").fill(text)
    page.keyboard.press("Enter")


def expect_only(page, uuid):
    expect(page.locator("tbody a")).to_have_attribute("href", f"#/task/{uuid}")


def test_one_search_finds_an_old_finished_task(shop, open_page):
    old = shop.finish('{"order": 4711}', metadata={"tenant": "acme"})
    shop.add_fillers()
    page = open_page(shop.server, "tasks")
    search(page, "tenant=acme 4711")
    expect_only(page, old)
    expect(page.get_by_role("group", name="Status").locator("[aria-current]")).to_have_text("All")

    search(page, "4712")
    expect(page.get_by_text("No matching tasks")).to_be_visible()
    expect(page.get_by_text(f"Searched {FILLERS + 1} tasks.")).to_be_visible()
    new = shop.submit('{"order": 4712}')
    page.get_by_role("button", name="Search", exact=True).click()
    expect_only(page, new)
    page.get_by_role("button", name="Next page").click()
    expect(page.get_by_text("No more matching tasks")).to_be_visible()
    page.get_by_role("button", name="Start again").click()
    expect_only(page, new)

    search_in_header(page, "4711")
    expect_only(page, old)


def test_search_shows_its_progress_and_can_be_stopped(shop, open_page):
    old = shop.finish("4711")
    shop.add_fillers()
    page, held = open_page(shop.server, "tasks"), []

    def hold_second_page(route):
        if route.request.post_data_json.get("pageToken") and not held:
            held.append(route)
            page.evaluate("document.body.dataset.held = 'yes'")
        else:
            route.continue_()

    page.route("**/ListTasks", hold_second_page)
    search(page, "4711")
    progress = page.get_by_role("group", name="Progress")
    expect(progress).to_contain_text(re.compile(r"Searching… Searched 32 tasks, back to \d{4}-"))
    expect(page.locator("body")).to_have_attribute("data-held", "yes")
    progress.get_by_role("button", name="Stop").click()
    held[0].continue_()
    expect(progress).to_contain_text("Stopped. Searched 64 tasks")
    expect(page.get_by_text("No matching tasks")).to_have_count(0)
    with page.expect_request(lambda request: "pageToken" in (request.post_data or "")):
        progress.get_by_role("button", name="Continue").click()
    expect_only(page, old)


def test_bulk_operation_changes_only_live_matches_and_a_selected_status_stays(shop, open_page):
    shop.finish("4711")
    shop.submit("4711", current_state="paid")
    other = shop.submit("4712")
    page = open_page(shop.server, "tasks?search=4711")
    expect(page.locator(".badge")).to_have_text(["waiting", "completed"])
    page.get_by_role("button", name="Cancel tasks").click()
    confirm(page, "Cancel 1 task")
    expect(page.locator(".badge")).to_have_text(["canceled", "completed"])

    page.get_by_role("group", name="Status").get_by_role("link", name="Live").click()
    expect(page.get_by_text("No matching tasks")).to_be_visible()
    search(page, "*471*")
    expect_only(page, other)

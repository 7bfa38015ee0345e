"""The tabs, the status counts and the search field of the task list."""

import re

from dashboard_support import call, encode, fill, visit
from playwright.sync_api import expect
from test_dashboard_incidents import die
from test_dashboard_phone import PHONE

TABS = {
    "Overview": [""],
    "Tasks": ["tasks", "dead", "runs"],
    "Queues": ["queues", "functions", "limits"],
    "Schedules": ["schedules"],
    "Workers": ["workers"],
    "Cluster": ["cluster", "audit"],
}


def test_six_tabs_fit_on_a_phone_and_lead_to_every_page(server, open_page):
    page = open_page(server, **PHONE)
    tabs = page.get_by_role("navigation", name="Sections").get_by_role("link")
    expect(tabs).to_have_text(list(TABS))
    assert len({tab.bounding_box()["y"] for tab in tabs.all()}) == 1
    for title, paths in TABS.items():
        tabs.filter(has_text=title).press("Enter")
        for path in paths:
            page.locator(f'nav a[href="#/{path}"]').last.press("Enter")
            expect(page.locator("nav [aria-current=page]").last).to_have_attribute("href", f"#/{path}")
            expect(tabs.and_(page.locator("[aria-current]"))).to_have_text(title)


def test_status_counts_follow_the_queue_and_bulk_operations(start, open_page):
    server = start()
    fill(server)
    page = open_page(server, "tasks")
    statuses = page.get_by_role("group", name="Status").get_by_role("link")
    expect(statuses).to_contain_text(["Live 4", "Waiting 3", "Retrying 0", "Dead 1", "Finished 1", "Completed 1"])
    page.get_by_label("Queue", exact=True).fill("mail")
    # Selecting a status also applies what was typed.
    statuses.filter(has_text="Waiting 3").click()
    expect(page.locator(".badge")).to_have_text(["waiting"] * 2)
    expect(page.get_by_text("All 2 matching")).to_be_visible()
    page.get_by_role("button", name="Cancel tasks").click()
    page.get_by_role("button", name="Cancel 2 tasks").click()
    expect(statuses).to_contain_text(["Live 1", "Waiting 0", "Canceled 2"])


def test_each_count_of_a_cause_lists_only_its_own_tasks(start, open_page):
    server = start()
    die(server, "mail", "no route")
    die(server, "mail", "no route", attempts=5)
    page = open_page(server, "dead")
    for status in ["Dead", "Retrying"]:
        visit(page, server, "dead")
        page.locator(f'[data-title="{status}"] a').click()
        expect(page.locator(".badge")).to_have_text([status.lower()])
    # On a cause's own page, its name lists all of them.
    visit(page, server, "dead?cause=no+route")
    page.get_by_role("link", name="no route").click()
    expect(page.locator(".badge")).to_have_text(["retrying", "dead"])


def test_one_field_finds_ids_keys_arguments_and_errors_for_bulk_operations(start, open_page):
    server = start("--mask-fields", "token")
    dead = fill(server)
    order = {"uniqueKey": "confirm-9", "payload": encode('{"order": 4711, "token": "s3cr3t"}')}
    ordered = call(server, "SubmitTask", order)["task"]["uuid"]
    page = open_page(server, "tasks")

    def search(text):
        page.get_by_label("Search tasks").fill(text)
        with page.expect_response(lambda one: one.url.endswith("/ListTasks") and '"query"' in one.request.post_data):
            page.keyboard.press("Enter")

    short = f"{dead[:8]}…{dead[-4:]}"
    for text, uuid in [(short, dead), ("confirm-9", ordered), ("No Route", dead), ("4711 token=s3cr3t", ordered)]:
        search(text)
        expect(page.locator("tbody a")).to_have_attribute("href", f"#/task/{uuid}")
        expect(page.get_by_label("Search tasks")).to_be_focused()
    # The counts of the whole queue would contradict the results.
    expect(page.get_by_role("group", name="Status").get_by_role("link", name="Live")).to_have_text("Live")
    page.get_by_role("button", name="Cancel tasks").click()
    expect(page.get_by_role("dialog")).to_contain_text("Cancel 1 task (matching 4711 and token=•••)")
    page.get_by_role("button", name="Cancel 1 task").click()
    expect(page.get_by_text("1 canceled")).to_be_visible()
    assert call(server, "GetOverview")["waiting"] == "3"

    search(" ".join(f"field{number}=1" for number in range(20)))
    expect(page.get_by_text("No matching tasks")).to_be_visible()
    search("confirm-9")
    expect(page.locator(".badge")).to_have_text("canceled")
    page.get_by_role("group", name="Status").get_by_role("link", name="Live").click()
    other = page.get_by_text("Other tasks with this id or unique key").get_by_role("link")
    expect(other).to_have_attribute("href", f"#/task/{ordered}")
    field = page.get_by_role("combobox", name="Search for a queue")
    field.fill("no route")
    field.press("Enter")
    expect(page).to_have_title(re.compile(f"^{dead} · [0-9a-f]+ · Corndogs$"))

"""The dashboard on a phone, with a keyboard, and with a screen reader."""

import re

import pytest
from accessibility import violations
from dashboard_support import PAGES, call, fill
from playwright.sync_api import expect

PHONE = {"viewport": {"width": 390, "height": 844}, "has_touch": True, "is_mobile": True}
DESK = {"viewport": {"width": 1300, "height": 900}}
LEAST_TAP = 36
# Finds touch targets that are not tall enough.
LOW = """least => [...document.querySelectorAll("a, button, input, select, summary")]
    .filter(one => one.checkVisibility() && one.getBoundingClientRect().height < least).map(one => one.outerHTML)"""
WIDER = "() => [document.documentElement, ...document.querySelectorAll('.wide')].filter(one => one.scrollWidth > one.clientWidth).length"


def assert_fits_a_phone(page) -> None:
    assert page.evaluate(WIDER) == 0, page.url
    assert page.evaluate(LOW, LEAST_TAP) == [], page.url
    assert violations(page) == [], page.url


def test_every_page_fits_a_phone(start, open_page):
    server = start()
    dead = fill(server)
    call(server, "SubmitTask", {"queue": "mail", "run": "weekly"})
    page = open_page(server, color_scheme="dark", **PHONE)
    for path in [*PAGES, "run/weekly", f"task/{dead}"]:
        page.goto(f"http://127.0.0.1:{server.http_port}/#/{path}")
        expect(page.locator("main table tbody tr").first).to_be_visible()
        assert_fits_a_phone(page)


@pytest.mark.parametrize("screen", [PHONE, DESK], ids=["phone", "desk"])
def test_rows_and_buttons_are_named_in_words(start, open_page, screen):
    server = start()
    fill(server)
    page = open_page(server, **screen)
    queues = page.get_by_role("region", name="Queues")
    expect(queues.get_by_role("rowheader", name="video paused", exact=True)).to_be_visible()
    mail = queues.get_by_role("row").filter(has=page.get_by_role("rowheader", name="mail", exact=True))
    for title, figure in [("Waiting", "2"), ("Dead", "1"), ("Failure rate", "50%")]:
        # On a desktop, the titles are in the table's header.
        name = f"{title} {figure}" if screen is PHONE else figure
        column = mail.locator(f'[data-title="{title}"]')
        expect(mail.get_by_role("cell", name=name, exact=True).and_(column)).to_be_visible()
    expect(mail.get_by_role("img", name=re.compile(r"^\d+ submitted, \d+ finished in the last 20 minutes$"))).to_be_visible()
    expect(page.get_by_role("button", name="Resume: video", exact=True)).to_be_visible()

    # Following a link with the keyboard moves the focus to the new page.
    page.get_by_role("link", name="Show errors").press("Enter")
    expect(page.get_by_role("main", name="Dead-letter queue")).to_be_focused()
    expect(page.get_by_role("button", name="Requeue: mail, no route to host", exact=True)).to_be_visible()


def test_a_tap_holds_no_rows(start, open_page):
    server = start()
    call(server, "SubmitTask", {"queue": "mail"})
    page = open_page(server, "tasks", **PHONE)
    page.locator("tbody tr").get_by_text("mail").tap()
    call(server, "SubmitTask", {"queue": "mail"})
    expect(page.locator("tbody tr")).to_have_count(2)

"""A real browser for the dashboard's tests."""

import pytest
from browsers import CHROMIUM, launch
from playwright.sync_api import expect, sync_playwright

# Several browsers and clusters share two cores, so a page can take longer than the default of 5 s.
expect.set_options(timeout=30_000)


# Not for the whole session: Playwright keeps an event loop running in this thread, so `asyncio.run` would fail in other tests.
@pytest.fixture(scope="module")
def browser():
    if CHROMIUM is None:
        pytest.skip("needs chromium-headless-shell or chromium")
    with sync_playwright() as playwright:
        opened = launch(playwright)
        yield opened
        opened.close()


@pytest.fixture
def open_page(browser):
    """Opens the dashboard in a new window. The test fails if the page raises a script error."""
    windows, errors = [], []

    def opened(server, path="", **options):
        window = browser.new_context(**options)
        windows.append(window)
        page = window.new_page()
        page.on("pageerror", lambda error: errors.append(str(error)))
        page.goto(f"http://127.0.0.1:{server.http_port}/#/{path}")
        return page

    yield opened
    for window in windows:
        # A route handler that is still running would fail the next test.
        for page in window.pages:
            page.unroute_all(behavior="ignoreErrors")
        window.close()
    assert errors == []

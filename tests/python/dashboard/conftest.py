"""A real browser for the dashboard's tests."""

import zlib
from contextlib import ExitStack

import pytest
from browsers import CHROMIUM, launch
from dashboard_support import visit
from playwright.sync_api import expect, sync_playwright

# Several browsers and clusters share two cores, so a page can take longer than the default of 5 s.
expect.set_options(timeout=30_000)
# With fewer processes and threads, a window takes about 15% less CPU time.
OPTIONS = [
    "--disable-gpu",
    "--disable-software-rasterizer",
    "--in-process-gpu",
    "--enable-features=NetworkServiceInProcess2",
    "--js-flags=--single-threaded",
]
# Starting Playwright and the browser costs as much as a test, so the modules run in a few groups.
GROUPS = 4


class SharedBrowser(ExitStack):
    """A browser for consecutive tests."""

    _browser = None

    def get(self):
        if self._browser is None:
            self._browser = launch(self.enter_context(sync_playwright()), *OPTIONS)
            self.callback(self._browser.close)
        return self._browser

    def close(self):
        self._browser = None
        super().close()


BROWSER = SharedBrowser()


def uses_browser(item):
    return "new_page" in getattr(item, "fixturenames", ())


def pytest_itemcollected(item):
    if uses_browser(item):
        item.add_marker(pytest.mark.xdist_group(f"dashboard-{zlib.crc32(item.path.name.encode()) % GROUPS}"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(nextitem):
    """Playwright keeps an event loop running in this thread, so `asyncio.run` would fail in other tests."""
    try:
        return (yield)
    finally:
        if not uses_browser(nextitem):
            BROWSER.close()


@pytest.fixture
def new_page():
    """Opens an empty page in a new window. The test fails if the page raises a script error."""
    if CHROMIUM is None:
        pytest.skip("needs chromium-headless-shell or chromium")
    windows, errors = [], []

    def opened(**options):
        window = BROWSER.get().new_context(**options)
        windows.append(window)
        page = window.new_page()
        page.on("pageerror", lambda error: errors.append(str(error)))
        return page

    yield opened
    for window in windows:
        # A route handler that is still running would fail the next test.
        for page in window.pages:
            page.unroute_all(behavior="ignoreErrors")
        window.close()
    assert errors == []


@pytest.fixture
def open_page(new_page):
    """Opens the dashboard in a new window."""

    def opened(server, path="", **options):
        page = new_page(**options)
        visit(page, server, path)
        return page

    return opened

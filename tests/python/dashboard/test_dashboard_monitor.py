"""The dashboard for the role `monitor`: no task's content, no denied call, and no link to a page that it may not open."""

from collections.abc import Callable, Iterator
from urllib.parse import urlparse

import pytest
from planted_secrets import PlantedServer
from playwright.sync_api import Page, Request, expect
from polling import until

pytestmark = pytest.mark.slow

OpenPage = Callable[..., Page]
CLOSED = "The role monitor shows statistics"


@pytest.fixture(scope="module")
def planted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PlantedServer]:
    planted = PlantedServer(tmp_path_factory.mktemp("planted"))
    try:
        planted.plant()
        yield planted
    finally:
        planted.server.stop()


class Visitor:
    """A signed-in user, with all that the browser has received."""

    def __init__(self, planted: PlantedServer, open_page: OpenPage, token: str) -> None:
        self.planted, self.page = planted, open_page(planted.server)
        self.page.get_by_label("Token").fill(token)
        self.pending: set[Request] = set()
        self.finished: list[Request] = []
        self.page.on("request", lambda request: self.pending.add(request))
        self.page.on("requestfinished", lambda request: self.finished.append(request))
        self.page.on("requestfailed", lambda request: self.pending.discard(request))
        self.page.get_by_role("button", name="Sign in").click()
        expect(self.page.get_by_text(f"signed in as {token}")).to_be_visible()
        self.page.get_by_role("button", name="Pause refresh").click()

    def settle(self) -> None:
        """Waits until the page has been drawn, and has made no further request."""

        def is_quiet() -> bool:
            count = len(self.pending)
            self.page.evaluate("async () => { for (let n = 0; n < 4; n++) await new Promise(requestAnimationFrame); }")
            return len(self.pending) == count and self.pending <= set(self.finished)

        until(is_quiet, "the page's calls")

    def open(self, address: str) -> list[str]:
        """Opens a page with all its collapsed parts, and returns its links."""
        self.page.evaluate("address => { location.hash = address; }", address)
        self.settle()
        self.page.evaluate("document.querySelectorAll('details').forEach(details => { details.open = true; })")
        self.settle()
        return self.page.evaluate("[...document.querySelectorAll('a[href^=\"#\"]')].map(link => link.getAttribute('href'))")

    def secrets(self) -> set[str]:
        return self.planted.find(b" ".join(request.response().body() for request in self.finished if request.method == "POST"))

    def denied(self) -> set[str]:
        return {urlparse(request.url).path for request in self.finished if request.response().status == 403}


def test_no_page_that_monitor_can_reach_has_a_secret_an_error_or_a_dead_link(planted: PlantedServer, open_page: OpenPage) -> None:
    visitor = Visitor(planted, open_page, "watcher")
    now_ns = int(planted.clock.now() * 1e9)
    # Only a click in a chart leads to a time range.
    waiting, seen = ["#/", f"#/then?since={now_ns - 3600 * 10**9}&until={now_ns}"], set()
    while waiting:
        address = waiting.pop()
        # The same page with another filter adds nothing.
        if (path := address.partition("?")[0]) not in seen:
            seen.add(path)
            waiting += visitor.open(address)
            text = visitor.page.locator("main").inner_text()
            assert not planted.find(visitor.page.content().encode()), address
            assert not any(word in text for word in [CLOSED, "undefined", "NaN"]), (address, text)
            assert visitor.page.get_by_role("alert").all_inner_texts() == [], address
    assert seen >= {"#/queue/late", "#/limits/api", "#/schedules/nightly", "#/functions/send", "#/workers", "#/cluster"}
    assert (visitor.secrets(), visitor.denied()) == (set(), set())


def test_same_pages_show_secrets_to_read(planted: PlantedServer, open_page: OpenPage) -> None:
    visitor = Visitor(planted, open_page, "reader")
    for address in ["#/", "#/limits/api", "#/schedules/nightly"]:
        visitor.open(address)
        assert planted.find(visitor.page.content().encode()), address
    assert visitor.secrets()


def test_address_of_a_task_and_search_explain_the_missing_role(planted: PlantedServer, open_page: OpenPage) -> None:
    visitor = Visitor(planted, open_page, "watcher")
    page, uuid = visitor.page, next(subject["uuid"] for subject in planted.subjects if "uuid" in subject)
    for address in [f"#/task/{uuid}", "#/tasks", "#/dead", "#/runs", "#/audit"]:
        visitor.open(address)
        expect(page.get_by_text(CLOSED)).to_be_visible()
    search = page.get_by_role("search").locator("input")
    search.fill(uuid)
    search.press("Enter")
    expect(page.get_by_text("Searching tasks requires the role read.")).to_be_visible()
    search.fill("nightly")
    search.press("Enter")
    expect(page.get_by_role("heading", name="Schedule nightly")).to_be_visible()
    assert visitor.denied() == set()


def test_mixed_grants_link_only_to_the_tasks_of_the_readable_queue(planted: PlantedServer, open_page: OpenPage) -> None:
    visitor = Visitor(planted, open_page, "mixed")
    assert "#/dead?queue=mail" in visitor.open("#/queue/mail")
    assert not any(link.startswith(("#/dead?", "#/tasks?")) and "queue=bills" in link for link in visitor.open("#/queue/bills"))
    for address in ["#/", "#/tasks", "#/dead", "#/functions", "#/schedules/digest"]:
        visitor.open(address)
    assert {planted.secrets[secret] for secret in visitor.secrets()} == {"mail"}
    assert visitor.denied() == set()

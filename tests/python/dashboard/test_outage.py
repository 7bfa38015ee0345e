"""Questions that an on-call engineer asks during an outage. The dashboard must answer each correctly within a few clicks."""

import re
import time

import pytest
from outage_scenario import FLOODING, NEW, PAYMENTS, Outage
from playwright.sync_api import expect
from scenario import TENANTS, access_file
from servers import Server, ServerClock

# By the servers' clock. The end of a backlog is estimated after two whole minutes, and an incident is resolved after three.
LATE_S, OVER_S = 200, 260


class Reader:
    """A user who opens the overview. Counts the clicks and seconds needed to find an answer; pytest's `-rP` shows them."""

    def __init__(self, open_page, node):
        self.clicks, self.began = 0, time.monotonic()
        self.page = open_page(node)

    def click(self, place):
        place.click()
        self.clicks += 1

    def reads(self, place, text):
        expect(place).to_contain_text(text)

    def incident(self, *texts):
        """The first incident, active or resolved, that contains these texts."""
        lines = self.page.get_by_role("region", name="Incidents").get_by_role("listitem")
        for text in texts:
            lines = lines.filter(has_text=text)
        return lines.first

    def assert_answered(self, clicks):
        """Asserts that the answer took at most this many clicks."""
        print(f"{self.clicks} clicks, {time.monotonic() - self.began:.1f} s")
        assert self.clicks <= clicks


@pytest.fixture(scope="module")
def day(tmp_path_factory):
    home = tmp_path_factory.mktemp("day")
    clock = ServerClock(home)
    server = Server(home, "--access", str(access_file(home)), clock=clock)
    day = Outage(payments=900, minutes=0, clock=clock)
    day.node.http_port = server.http_port
    try:
        day.pass_by(server, home)
        yield day
    finally:
        day.end()
        server.stop()


@pytest.fixture
def reader(day, open_page):
    return Reader(open_page, day.node)


def number(text):
    return int(re.search(r"[\d,]+", text)[0].replace(",", ""))


def about(word, seconds):
    """Matches a time as the page shows it. Statistics have a resolution of one minute."""
    return re.compile("|".join(time.strftime(f"{word} %H:%M", time.localtime(seconds + more)) for more in (0, 60)))


def dead(day, queue):
    """The uuids of a queue's dead tasks."""
    found = day.call("ListTasks", {"filter": {"queue": queue, "currentState": "dead"}, "pageSize": 1000})
    return [one["task"]["uuid"] for one in found["tasks"]]


def test_what_broke_when_and_for_whom(day, reader):
    # The incident that affects the most tasks comes first.
    reader.reads(reader.incident(), "charges")
    line = reader.incident("charges", "receipts", "refunds")
    texts = [f"{len(day.failed)} tasks (are failing|failed)", "3 causes", f"{len(day.dead)} are dead"]
    for text in [*map(re.compile, texts), about("Since", day.began), f"{len(TENANTS)} tenants"]:
        reader.reads(line, text)
    reader.assert_answered(clicks=0)


def test_which_run_is_stuck(day, reader):
    reader.reads(reader.incident(day.runs[0]), "depends on a dead task in build")
    reader.click(reader.incident(day.runs[0]).get_by_role("link", name=day.runs[0]).first)
    reader.reads(reader.page.get_by_role("main", name=day.runs[0]), "depends on a dead task in build")
    reader.assert_answered(clicks=1)


def test_what_did_the_deployment_change(reader):
    line = reader.incident("resize")
    reader.reads(line, NEW)
    reader.click(line.get_by_role("link", name="queue resize", exact=True))
    reader.reads(reader.page.get_by_role("main"), NEW.replace("-", " "))
    reader.assert_answered(clicks=1)


def test_why_does_this_task_not_run(day, reader):
    field = reader.page.get_by_role("combobox", name="Search for a queue")
    field.fill(day.behind)
    field.press("Enter")
    why = reader.page.get_by_text("ahead of it")
    reader.reads(why, "tasks")
    assert abs(number(why.inner_text()) - day.imports()[0]) < 40
    reader.assert_answered(clicks=0)


def test_run_again_exactly_what_should(day, reader):
    reader.click(reader.incident("charges").get_by_role("link", name="Show errors"))
    for cause in ["connect to", "503 Service Unavailable"]:
        # The accessible name includes the row's subject. The colon excludes "Requeue retrying" and the dialog's button.
        again = reader.page.get_by_role("button", name=re.compile(f"^Requeue: .*{cause}"))
        reader.click(again)
        reader.click(reader.page.get_by_role("dialog").get_by_role("button", name="Requeue"))
        expect(again).to_have_count(0)
    reader.assert_answered(clicks=5)
    # Only the tasks that must not run again are still dead.
    left = {uuid for queue in PAYMENTS for uuid in dead(day, queue)}
    assert left == {uuid for uuid, message in day.dead.items() if "must not run again" in message}


def test_when_is_the_backlog_gone(day, open_page):
    day.advance_until("imports", "doneAt", LATE_S)
    reader = Reader(open_page, day.node)
    line = reader.incident("imports")
    reader.reads(line, FLOODING)
    reader.reads(line, "expected to clear at")
    told = re.search(r"expected to clear at (\d\d):(\d\d)", line.inner_text())
    now = time.localtime(day.now())
    minutes = (int(told[1]) * 60 + int(told[2]) - now.tm_hour * 60 - now.tm_min) % 1440
    left, done = day.imports()
    assert abs(minutes - left / done * (day.now() - day.flooded) / 60) < 2
    reader.assert_answered(clicks=0)


def test_is_it_still_going_on(day, open_page):
    day.advance_until("charges", "until", OVER_S)
    reader = Reader(open_page, day.node)
    line = reader.incident("charges")
    reader.reads(line, "resolved at")
    reader.reads(line, about("resolved at", day.ended))
    reader.assert_answered(clicks=0)

"""The error, the log and the last progress on a task's page."""

import hashlib
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from dashboard_support import call
from playwright.sync_api import Locator, Page, expect
from polling import until
from servers import Server
from test_dashboard_phone import PHONE, assert_fits_a_phone

OpenPage = Callable[..., Page]
Lease = dict[str, Any]
LINES = "".join(f"line {number}\n" for number in range(100))
IS_AT_END = "box => box.scrollTop > 0 && box.scrollHeight - box.scrollTop - box.clientHeight < 2"


def claim(server: Server, token: str = "") -> Lease:
    task = call(server, "GetNextTask", {"queue": "mail", "waitMs": 30_000}, token=token)["task"]
    return {"uuid": task["uuid"], "attempt": task["attempt"]}


def start_task(server: Server, token: str = "") -> Lease:
    call(server, "SubmitTask", {"queue": "mail", "maxAttempts": 5}, token=token)
    return claim(server, token)


def retry(server: Server, lease: Lease) -> Lease:
    call(server, "FailTask", {**lease, "message": "no route to host", "retryAfter": 1})
    return claim(server)


def write(server: Server, lease: Lease, text: str, token: str = "", **position: int) -> None:
    assert call(server, "WriteTaskLogs", {"writes": [{**lease, "text": text, **position}]}, token=token) == {}


def log_of(page: Page) -> Locator:
    return page.get_by_role("region", name="Log", exact=True)


@pytest.fixture
def lease(server: Server) -> Lease:
    return start_task(server)


def test_failed_task_shows_its_error_then_its_log_and_progress(server: Server, lease: Lease, open_page: OpenPage) -> None:
    write(server, lease, "rendering page 7\n")
    call(server, "ExtendTask", {**lease, "progress": {"done": 7, "total": 10}})
    details = {"errorType": "KeyError", "stackTrace": "line 7, in render"}
    call(server, "FailTask", {**lease, "message": "no vat", "errorDetails": details, "retryAfter": -1})
    page = open_page(server, f"task/{lease['uuid']}")
    order = "KeyError.*no vat.*line 7, in render.*rendering page 7.*Last progress.*7 of 10.*Payload.*UUID"
    expect(page.get_by_role("main")).to_contain_text(re.compile(order, re.DOTALL))


def test_each_attempt_has_its_own_log(server: Server, lease: Lease, open_page: OpenPage) -> None:
    write(server, lease, "first try\n")
    page = open_page(server, f"task/{lease['uuid']}")
    expect(log_of(page)).to_have_text("first try")
    write(server, retry(server, lease), "second try\n")
    expect(log_of(page)).to_have_text("second try")
    attempt = page.get_by_label("Log of attempt")
    expect(attempt.get_by_role("option")).to_have_text(["Attempt 2: running", "Attempt 1: failed"])
    attempt.select_option(label="Attempt 1: failed")
    expect(log_of(page)).to_have_text("first try")


@pytest.mark.slow
def test_tail_follows_until_the_reader_scrolls_up(server: Server, lease: Lease, open_page: OpenPage) -> None:
    write(server, lease, LINES)
    page = open_page(server, f"task/{lease['uuid']}")
    log = log_of(page)
    expect(log).to_contain_text("line 99")
    write(server, lease, LINES + "followed\n")
    expect(log).to_contain_text("followed")
    assert log.evaluate(IS_AT_END)

    log.evaluate("box => box.scrollTo(0, 50)")
    write(server, lease, LINES + "followed\nlater\n")
    resume = page.get_by_role("button", name="Show new output")
    expect(resume).to_be_visible()
    assert log.evaluate("box => box.scrollTop") == 50
    resume.click()
    expect(log).to_contain_text("later")
    expect(resume).to_have_count(0)
    assert log.evaluate(IS_AT_END)

    page.get_by_role("link", name="Workers").click()
    expect(log).to_have_count(0)
    page.go_back()
    expect(log).to_be_visible()
    assert log.evaluate(IS_AT_END)


@pytest.mark.slow
def test_selection_survives_a_failure_and_the_next_attempt(server: Server, lease: Lease, open_page: OpenPage) -> None:
    write(server, lease, "order 4711\n")
    page = open_page(server, f"task/{lease['uuid']}")
    log_of(page).select_text()
    write(server, retry(server, lease), "second try\n")
    expect(page.get_by_role("region", name="Last error")).to_be_visible()
    expect(page.get_by_role("button", name="Show new output")).to_be_visible()
    assert page.evaluate("getSelection().toString()").strip() == "order 4711"
    page.get_by_role("heading", name="Log", exact=True).click()
    expect(log_of(page)).to_have_text("second try")


def test_gaps_and_control_characters_are_shown_as_text(server: Server, lease: Lease, open_page: OpenPage) -> None:
    first = f"<img src=x> \x1b[31mred\x07\x9b\rover \u202egpj.exe {'x' * 200}\r\n"
    write(server, lease, first)
    write(server, lease, "the end\n", page=900, offset=len(first.encode()) + 3 * 2**20)
    page = open_page(server, f"task/{lease['uuid']}", color_scheme="dark", **PHONE)
    shown = rf"<img src=x> \x1b[31mred\x07\x9b\x0dover \u202egpj.exe {'x' * 200} 3.0 MiB omitted the end"
    expect(log_of(page)).to_have_text(shown, use_inner_text=True)
    assert_fits_a_phone(page)


def test_missing_or_unavailable_log_is_explained(server: Server, lease: Lease, open_page: OpenPage) -> None:
    page = open_page(server, "cluster")
    page.route("**/ReadTaskLogs", lambda route: route.fulfill(status=503, json={"code": "unavailable", "message": "busy"}))
    page.goto(f"http://127.0.0.1:{server.http_port}/#/task/{lease['uuid']}")
    expect(page.get_by_text("The log could not be loaded. Busy.")).to_be_visible()
    expect(page.get_by_role("button", name="Fail attempt")).to_be_enabled()
    page.unroute("**/ReadTaskLogs")
    expect(page.get_by_text("--logs failed or CORNDOGS_TASK_LOGS=failed")).to_contain_text("call WriteTaskLogs")


@pytest.mark.parametrize(("reads", "calls"), [("", 0), (', { roles = ["read"], queues = ["other"] }', 1)], ids=["none", "other"])
def test_caller_without_the_read_role_sees_the_rest(
    start: Callable[..., Server], open_page: OpenPage, tmp_path: Path, reads: str, calls: int
) -> None:
    grants = {"root": '{ roles = ["admin"], queues = ["*"] }', "shop": '{ roles = ["submit"], queues = ["mail"] }' + reads}
    rules = [
        f'[[caller]]\nname = "{name}"\ntokens = ["sha256:{hashlib.sha256(name.encode()).hexdigest()}"]\nmay = [{may}]\n'
        for name, may in grants.items()
    ]
    (tmp_path / "access.toml").write_text("".join(rules), encoding="utf-8")
    server = start("--access", str(tmp_path / "access.toml"))
    lease = start_task(server, "root")
    write(server, lease, "private\n", "root")
    page = open_page(server, f"task/{lease['uuid']}")
    requests: list[str] = []
    page.on("request", lambda request: requests.append(request.url))
    page.get_by_label("Token").fill("shop")
    page.get_by_role("button", name="Sign in").click()
    expect(page.get_by_text("you need the role read")).to_be_visible()
    # Resuming polls everything immediately. Each denied call would add an audit record.
    page.get_by_role("button", name="Pause refresh").click()
    call(server, "CompleteTask", lease, token="root")
    page.get_by_role("button", name="Pause refresh").click()
    expect(page.locator(".badge")).to_have_text("completed")
    assert sum(url.endswith("/ReadTaskLogs") for url in requests) == calls


def test_log_can_be_expanded_and_downloaded(server: Server, lease: Lease, open_page: OpenPage) -> None:
    write(server, lease, LINES + "\x1b[31m")
    page = open_page(server, f"task/{lease['uuid']}")
    page.get_by_role("button", name="Expand").click()
    expect(page.get_by_role("button", name="Collapse")).to_be_visible()
    assert log_of(page).evaluate("box => box.scrollHeight - box.clientHeight") < 2
    with page.expect_download() as download:
        page.get_by_role("button", name="Download").click()
    assert download.value.suggested_filename == f"{lease['uuid']}-attempt-1.log"
    assert Path(download.value.path()).read_text() == LINES + r"\x1b[31m"


@pytest.mark.parametrize("owner", ["task", "queue"])
def test_operator_deletes_logs(server: Server, lease: Lease, open_page: OpenPage, owner: str) -> None:
    write(server, lease, LINES)
    page = open_page(server, f"task/{lease['uuid']}" if owner == "task" else "queue/mail")
    page.get_by_role("button", name="Delete logs").click()
    page.get_by_role("dialog").get_by_role("button", name="Delete logs").click()
    until(lambda: "segments" not in call(server, "ReadTaskLogs", {"uuid": lease["uuid"]}))
    expect(log_of(page)).to_have_count(0)
    page.goto(f"http://127.0.0.1:{server.http_port}/#/audit")
    expect(page.get_by_role("main")).to_contain_text(f"the logs of the {owner}")

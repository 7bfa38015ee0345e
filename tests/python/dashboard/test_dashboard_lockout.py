"""The dashboard behind a sign-in proxy, after access has ended. tests/single-sign-on has the tests with a real proxy."""

import json

import pytest
from accessibility import violations
from dashboard_support import call, open_tab, visit
from issuers import Key
from playwright.sync_api import expect
from sign_in_proxy import AUDIENCE, ISSUER, SignInProxy, jwt

KEY = Key()
PATH = "tasks?queue=mail"
ACCESS = f"""
[[issuer]]
name = "{ISSUER}"
audience = "{AUDIENCE}"
keys = "keys.json"

[[caller]]
name = "staff"
claims = [{{ iss = "{ISSUER}", groups = "staff" }}]
may = [{{ roles = ["operate"], queues = ["*"] }}]
"""
JSON = {"content-type": "application/json"}
FORBIDDEN = (403, {"content-type": "text/html"}, b"<h1>Sign in</h1>")


@pytest.fixture
def proxy(start, tmp_path):
    """A proxy with a session, in front of a server with one task."""
    (tmp_path / "keys.json").write_text(json.dumps({"keys": [KEY.public()]}), encoding="utf-8")
    (tmp_path / "access.toml").write_text(ACCESS, encoding="utf-8")
    server = start("--access", str(tmp_path / "access.toml"))
    call(server, "SubmitTask", {"queue": "mail"}, token=jwt(KEY))
    with SignInProxy(server, KEY) as proxy:
        yield proxy
        proxy.shutdown()


@pytest.fixture
def page(proxy, open_page):
    page = open_page(proxy, PATH)
    expect(task_row(page)).to_be_visible()
    return page


def task_row(page):
    return page.get_by_role("row").filter(has=page.locator('a[href^="#/task/"]'))


def expect_lockout(page, text):
    """The banner is the only error, and the page keeps its URL and data."""
    expect(page.get_by_role("alert")).to_contain_text([text])
    expect(page.get_by_role("alert")).to_contain_text("The data shown is from")
    expect(task_row(page)).to_be_visible()
    expect(page.get_by_label("Token")).to_have_count(0)
    assert page.url.endswith(f"/#/{PATH}")


def sign_in_again(page):
    page.get_by_role("button", name="Sign in again").click()
    page.get_by_role("link", name="Continue").click()
    expect(task_row(page)).to_be_visible()
    expect(page.get_by_role("alert")).to_have_count(0)
    assert page.url.endswith(f"/#/{PATH}")


def test_ended_session_keeps_the_page_and_sign_in_returns_to_it(proxy, page):
    for response in [FORBIDDEN, (401, JSON, b"{}"), (302, {"location": "/provider"}, b"")]:
        proxy.response = response
        expect_lockout(page, "Your session has ended.")
        assert "/provider" not in proxy.paths
        sign_in_again(page)


def test_rejected_jwt_is_explained_and_replaced(proxy, page):
    for token, text in [
        (jwt(KEY, exp=1), "Your sign-in has expired."),
        (jwt(Key()), "Your sign-in was rejected. The server reports: invalid JWT: its signature does not match"),
        (jwt(KEY, sub="<i>eve</i>", groups=[]), "matches the JWT claims of <i>eve</i>"),
    ]:
        proxy.is_oauth2_proxy, proxy.jwt = True, token
        expect_lockout(page, text)
        sign_in_again(page)


def test_missing_signing_keys_are_retried_without_a_sign_in(proxy, page):
    page.get_by_label("Priority").fill("7")
    message = "the signing keys of the JWT issuer are unavailable on this node"
    proxy.response = (503, JSON, json.dumps({"code": "unavailable", "message": message}).encode())
    expect_lockout(page, f"This node cannot verify your sign-in. The server reports: {message}.")
    expect(page.get_by_role("button", name="Sign in again")).to_have_count(0)
    proxy.response = None
    call(proxy, "SubmitTask", {"queue": "mail"})
    expect(task_row(page)).to_have_count(2)
    expect(page.get_by_role("alert")).to_have_count(0)
    expect(page.get_by_label("Priority")).to_have_value("7")


def test_pages_make_no_calls_until_access_returns(proxy, page):
    proxy.jwt = jwt(KEY, exp=1)
    expect_lockout(page, "Your sign-in has expired.")
    assert violations(page) == []
    open_tab(page, "Schedules")
    expect(page.get_by_role("main")).to_have_text(page.get_by_role("alert").text_content())
    page.go_back()
    expect(task_row(page)).to_be_visible()
    proxy.paths.clear()
    with page.expect_response("**/WhoAmI"):
        pass
    assert {path.rpartition("/")[2] for path in proxy.paths} <= {"settings.json", "WhoAmI"}
    proxy.sign_in()
    page.go_forward()
    expect(page.get_by_role("heading", name="Schedules")).to_be_visible()


def test_first_visit_without_a_matching_caller_shows_only_the_reason(proxy, open_page):
    proxy.jwt = jwt(KEY, groups=[])
    page = open_page(proxy, PATH)
    expect(page.get_by_role("alert")).to_contain_text("Your account has no access.")
    expect(page.get_by_role("main")).to_have_text(page.get_by_role("alert").text_content())
    expect(page.get_by_text("The data shown")).to_have_count(0)


def test_one_call_that_a_firewall_rejects_does_not_end_the_session(page):
    page.route("**/ListTasks", lambda route: route.fulfill(status=403, body="blocked"))
    expect(page.get_by_role("alert")).to_contain_text("A proxy rejected the request")
    expect(page.get_by_role("button", name="Sign in again")).to_have_count(0)
    page.unroute("**/ListTasks")
    expect(page.get_by_role("alert")).to_have_count(0)


def test_timeout_behind_oauth2_proxy_also_names_the_provider(proxy, new_page):
    proxy.is_oauth2_proxy = True
    page = new_page()
    page.clock.install()
    visit(page, proxy, PATH)
    expect(task_row(page)).to_be_visible()
    with page.expect_request("**/ListTasks"):
        page.route("**/corndogs.*/*", lambda _: None)
    page.clock.run_for(25_000)
    expect(page.get_by_role("alert")).to_contain_text("This node or the identity provider is not responding.")


def test_entered_jwt_without_a_caller_can_be_replaced(proxy, open_page):
    page = open_page(proxy.upstream, PATH)
    for token, text in [(jwt(KEY, exp=1), "invalid JWT: it has expired"), (jwt(KEY, groups=[]), "Your account has no access.")]:
        page.get_by_label("Token").fill(token)
        page.get_by_role("button", name="Sign in").click()
        expect(page.get_by_text(text)).to_be_visible()
    page.get_by_role("button", name="Sign in again").click()
    page.get_by_label("Token").fill(jwt(KEY))
    page.get_by_role("button", name="Sign in").click()
    expect(task_row(page)).to_be_visible()

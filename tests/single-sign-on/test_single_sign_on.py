"""docs/operations/single-sign-on.md with a real provider, proxy and browser. Run it with `tests/release.sh single-sign-on`."""

import json
import os
import re
import subprocess
import time
import urllib.error
import urllib.request
import uuid
from pathlib import Path

import pytest
from browsers import launch
from deployment import SITE, TOKEN_SECONDS, Deployment, guide_block, sidecar_command
from playwright.sync_api import expect, sync_playwright
from polling import PATIENCE, until
from servers import BINARY, environment, free_ports

SERVICE = "corndogs.v1alpha1.CorndogsService"
DEEP_LINK = f"{SITE}/#/tasks?queue=mail"
ACCOUNTS = {
    "ann": {"groups": ["support", "mail"]},
    "ben": {"groups": ["support"]},
    "olga": {"realm_access": {"roles": ["staff", "ops"]}},
    "max": {"groups": [*(str(uuid.uuid5(uuid.NAMESPACE_DNS, str(number))) for number in range(199)), "support"]},
    "kim": {"groups": ["engineering"]},
    "eve": {"groups": ["sales"]},
}
# A node downloads keys at most once a minute, and the dashboard retries at least as often.
RECOVERY_MS = 150_000

expect.set_options(timeout=30_000)


@pytest.fixture(scope="module")
def deployment(tmp_path_factory):
    with Deployment(tmp_path_factory.mktemp("deployment")) as deployment:
        deployment.start()
        for name, claims in ACCOUNTS.items():
            deployment.provider("setAccount", name, claims)
        yield deployment


@pytest.fixture(scope="module")
def browser(deployment):
    """A browser that resolves names under .example to the load balancer, and no others."""
    rules = f"MAP *.example 127.0.0.1:{deployment.port}, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
    with sync_playwright() as playwright:
        browser = launch(playwright, f"--host-resolver-rules={rules}", "--no-proxy-server")
        window = browser.new_context(ignore_https_errors=True)
        administrator = sign_in(window.new_page(), "olga", SITE)
        for queue in ("mail", "bills"):
            assert call(administrator, "SubmitTask", queue=queue)[0] == 200
        window.close()
        yield browser
        browser.close()


@pytest.fixture
def page(browser, deployment):
    window, errors = browser.new_context(ignore_https_errors=True), []
    page = window.new_page()
    page.on("pageerror", lambda error: errors.append(str(error)))
    yield page
    window.close()
    deployment.provider("start")
    assert errors == []


def log_in_at_provider(page, name):
    page.get_by_placeholder("Enter any login").fill(name)
    page.get_by_placeholder("and password").fill("password")
    page.get_by_role("button", name="Sign-in").click()
    page.get_by_role("button", name="Continue").click()


def sign_in(page, name, url=DEEP_LINK):
    page.goto(url)
    page.get_by_role("button", name="Sign in with OpenID Connect").click()
    log_in_at_provider(page, name)
    expect(page.get_by_role("navigation", name="Sections")).to_be_visible()
    return page


def call(page, method, **request):
    """Makes a call from the page, and returns the status and the response."""
    script = """async ([path, body]) => {
      const response = await fetch(path, { method: "POST", headers: { "content-type": "application/json" }, body });
      return [response.status, await response.json()];
    }"""
    return page.evaluate(script, [f"/{SERVICE}/{method}", json.dumps(request)])


def task_row(page):
    return page.get_by_role("row").filter(has=page.locator('a[href^="#/task/"]'))


def expect_deep_link(page, name, timeout=None):
    expect(page.get_by_role("alert")).to_have_count(0, timeout=timeout)
    expect(page.locator(".who")).to_contain_text(f"{name}@example.org", timeout=timeout)
    expect(task_row(page)).to_have_count(1, timeout=timeout)
    assert page.url == DEEP_LINK


def direct_status(deployment, path, **headers):
    """The status of a request that bypasses the proxy."""
    body = b"{}" if path.startswith(SERVICE) else None
    headers = {"content-type": "application/json", **headers}
    try:
        with urllib.request.urlopen(urllib.request.Request(f"http://{deployment.cluster.addresses[0]}/{path}", body, headers)):
            return 200
    except urllib.error.HTTPError as error:
        return error.code


def test_sign_in_leads_to_the_deep_link_on_every_node(page):
    expect_deep_link(sign_in(page, "ben"), "ben")
    nodes = set()
    script = """() => fetch("/corndogs.cluster.v1alpha1.ClusterService/WhoAmI",
      { method: "POST", headers: { "content-type": "application/json" }, body: "{}" }).then(response => response.json())"""
    until(lambda: nodes.add(page.evaluate(script)["nodeId"]) or len(nodes) == 3, "a response from each node")
    assert call(page, "SetQueue", queue="mail", paused=False)[0] == 403


def test_user_in_two_groups_has_the_roles_of_both(page):
    sign_in(page, "ann")
    assert call(page, "SetQueue", queue="mail", paused=False)[0] == 200
    assert len(call(page, "ListTasks", filter={"queue": "bills"})[1]["tasks"]) == 1
    assert call(page, "SetQueue", queue="bills", paused=False)[0] == 403


def test_engineer_sees_queues_but_no_tasks(page):
    sign_in(page, "kim", SITE)
    assert "mail" in call(page, "GetQueues")[1]["queues"]
    assert call(page, "ListTasks", filter={"queue": "mail"})[0] == 403
    expect(page.get_by_role("alert")).to_have_count(0)


def test_nested_claim_grants_a_role_and_the_audit_log_names_the_person(page):
    sign_in(page, "olga", f"{SITE}/#/audit")
    assert call(page, "SetQueue", queue="reports", paused=True)[0] == 200
    expect(page.get_by_role("row").filter(has_text="reports")).to_contain_text("olga@example.org")


def test_user_with_200_groups_signs_in(page):
    expect_deep_link(sign_in(page, "max"), "max")
    # The guide states this size.
    assert sum(len(cookie["value"]) for cookie in page.context.cookies(SITE)) == pytest.approx(25_000, rel=0.1)


def test_user_without_a_caller_gets_access_by_joining_a_group_and_signing_in_again(page, deployment):
    sign_in(page, "eve")
    expect(page.get_by_role("alert")).to_contain_text(re.compile("Your account has no access.*eve@example.org"))
    assert page.evaluate("fetch('/metrics').then(response => response.status)") == 403
    deployment.provider("setAccount", "eve", {"groups": ["sales", "support"]})
    page.get_by_role("button", name="Sign in again").click()
    expect_deep_link(page, "eve")


def test_bypassing_the_proxy_grants_nothing(page, deployment):
    cookies = sign_in(page, "olga").context.cookies(SITE)
    headers = {"cookie": "; ".join(f"{cookie['name']}={cookie['value']}" for cookie in cookies)}
    headers |= {"x-forwarded-email": "olga@example.org", "x-forwarded-groups": "support"}
    for path in (f"{SERVICE}/GetQueues", "metrics"):
        assert direct_status(deployment, path, **headers) == 401


@pytest.mark.parametrize(("host", "user"), [("other.example", "-"), ("wiki.corndogs.example", "olga@example.org")])
def test_page_of_another_origin_cannot_use_the_session(page, deployment, host, user):
    """The browser sends the cookie for a subdomain's page, so only Corndogs can reject that request."""
    sign_in(page, "olga")
    other = page.context.new_page()
    other.goto(f"https://{host}/robots.txt")
    request = {"method": "POST", "mode": "no-cors", "credentials": "include", "body": '{"queue": "forged"}'}
    other.evaluate("([url, request]) => fetch(url, request).catch(() => {})", [f"{SITE}/{SERVICE}/SubmitTask?{host}", request])
    [line] = until(lambda: [line for line in deployment.proxy_log() if f"SubmitTask?{host}" in line], "the proxy's log")
    assert f" - {user} [" in line and '" 403 ' in line
    assert "forged" not in call(page, "GetQueues")[1]["queues"]


def test_session_outlasts_its_first_jwt_without_a_failed_call(page):
    expect_deep_link(sign_in(page, "ben"), "ben")
    statuses = []
    page.on("response", lambda response: statuses.append(response.status))
    # The server tolerates 10 s of clock skew.
    page.wait_for_timeout((TOKEN_SECONDS + 15) * 1000)
    assert call(page, "GetQueues")[0] == 200 and set(statuses) == {200}
    expect_deep_link(page, "ben")


def test_key_rotation_needs_no_operator_and_no_sign_in(page, browser, deployment):
    expect_deep_link(sign_in(page, "ben"), "ben")
    deployment.provider("rotateKey")
    began = time.monotonic()
    with browser.new_context(ignore_https_errors=True) as window:
        newcomer = sign_in(window.new_page(), "ann")
        until(lambda: all(call(newcomer, "GetQueues")[0] == 200 for _ in range(9)), "the new key", RECOVERY_MS / 1000)
        print(f"the new key was accepted after {time.monotonic() - began:.0f} s")
        expect_deep_link(newcomer, "ann", RECOVERY_MS)
    # The provider has withdrawn the old key, so the first session works again once the proxy has renewed its JWT.
    until(lambda: all(call(page, "GetQueues")[0] == 200 for _ in range(9)), "a renewed JWT", RECOVERY_MS / 1000)
    expect_deep_link(page, "ben", RECOVERY_MS)


def test_provider_outage_keeps_the_page_and_sign_in_returns_to_it(page, deployment):
    expect_deep_link(sign_in(page, "ben"), "ben")
    deployment.provider("stop")
    assert all(call(page, "GetQueues")[0] == 200 for _ in range(9))
    expect(page.get_by_role("alert")).to_contain_text("Your session has ended.", timeout=RECOVERY_MS)
    expect(page.get_by_role("alert")).to_contain_text("cannot reach the identity provider")
    expect(task_row(page)).to_be_visible()
    page.screenshot(path=deployment.home / "outage.png")
    deployment.provider("start")
    page.get_by_role("button", name="Sign in again").click()
    page.get_by_role("button", name="Sign in with OpenID Connect").click()
    expect_deep_link(page, "ben")


def test_sign_out_ends_the_session_of_other_tabs(page):
    expect_deep_link(sign_in(page, "ben"), "ben")
    page.context.new_page().goto(f"{SITE}/oauth2/sign_out")
    page.bring_to_front()
    expect(page.get_by_role("alert")).to_contain_text("Your session has ended.")


def test_only_the_sidecar_starts_during_a_provider_outage(page, deployment):
    deployment.provider("stop")
    assert deployment.start_proxy(sidecar_command(), *free_ports(1)).poll() is None
    assert deployment.start_proxy(guide_block("oauth2-proxy"), *free_ports(1)).poll() == 1


def test_command_line_uses_a_jwt_from_oidc_agent(page, deployment, tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "corndogs").symlink_to(Path(BINARY).resolve())
    (tmp_path / ".config" / "oidc-agent").mkdir(parents=True)
    variables = environment(HOME=str(tmp_path), PATH=f"{tmp_path}/bin:{os.environ['PATH']}", OIDC_SOCK=str(tmp_path / "agent"))
    variables |= {"CORNDOGS_ADDRESS": deployment.cluster.addresses[1], "OIDC_ENCRYPTION_PW": "password"}
    options = {"env": variables, "cwd": tmp_path, "stdin": subprocess.DEVNULL}
    deployment.spawn("agent", ["oidc-agent", "--console", "--socket-path", variables["OIDC_SOCK"]], **options)
    until((tmp_path / "agent").exists, "the agent")
    # These options replace the answers that a user types.
    answers = f"--client-secret={deployment.secrets['OAUTH2_PROXY_CLIENT_SECRET']} --pw-env --prompt=none --no-url-call"
    command = f"exec {deployment.fill(guide_block('oidc-gen')).strip()} {answers}"
    generator = deployment.spawn("oidc-gen", ["bash", "-c", command], **options)
    log = deployment.home / "oidc-gen.log"
    code = until(lambda: re.search(r"\b[A-Z]{4}-[A-Z]{4}\b", log.read_text(encoding="utf-8")), "the user code")[0]
    page.goto(f"{deployment.issuer}/device?user_code={code}")
    page.get_by_role("button", name="Continue").click()
    log_in_at_provider(page, "ben")
    assert generator.wait(PATIENCE) == 0, log.read_text(encoding="utf-8")
    used = subprocess.run(["bash", "-ec", guide_block("(umask")], capture_output=True, text=True, timeout=PATIENCE, **options)
    assert used.returncode == 0 and {"mail", "bills"} <= set(used.stdout.split()), used

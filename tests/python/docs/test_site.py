"""The manual builds into a complete, self-contained and searchable site."""

import functools
import os
import re
import shutil
import subprocess
import sys
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from servers import PATIENCE, ROOT

from manual.anchors import PageAnchors

pytestmark = pytest.mark.slow

OUTSIDE_DOCS = ["statefulset/README.md", "cluster/README.md", "clients/*/README.md", "ARCHITECTURE.md", "CHANGELOG.md"]
# The source file of each page, by its path in the site.
PAGES = {
    **{path.relative_to(ROOT / "docs").as_posix(): path for path in ROOT.glob("docs/**/*.md")},
    **{path.relative_to(ROOT).as_posix(): path for pattern in OUTSIDE_DOCS for path in ROOT.glob(pattern)},
}
# The section that the search must show first, by query.
ANSWERS = {
    "how do I set a rate limit?": "guides/rate-limits/#rate-limits",
    "what is a dead-letter queue": "guides/dead-letter-queue/",
    "retry with exponential backoff": "guides/retries/",
    "idempot": "guides/unique-tasks/#idempotency-keys",
    "--max-payload": "reference/options/#--max-payload",
    "how do I enqueue a job?": "concepts/#submitting-a-task",
    "how do I schedule a job to run later?": "guides/delayed-tasks/#delayed-tasks",
    "how do I set job priority?": "guides/delayed-tasks/#priorities",
    "what happens if a worker crashes?": "guides/workers/#worker-crashes",
    "how do I set a timeout for a job?": "guides/workers/#timeouts",
    "how do I run a job after another one finishes?": "guides/workflows/#pipelines",
    "what is the maximum payload size?": "reference/options/#--max-payload",
    "how do I run it in Docker?": "operations/docker/",
    "how do I delete old completed jobs?": "operations/capacity/#retention-and-history-limits",
    "how do I retry a failed job?": "guides/dead-letter-queue/#retrying-dead-tasks-redrive",
    "how do I run a job every night?": "guides/schedules/",
    "how do I cancel a running job?": "guides/queues/#canceling-a-running-task",
    "where do failed jobs go?": "guides/dead-letter-queue/#inspecting-failed-tasks",
    "how do I get the result of a job?": "guides/results/",
    "how do I run a job every 5 minutes?": "guides/schedules/#fixed-intervals",
    "how do I empty a queue?": "guides/queues/#purging-a-queue",
    "how do I check the status of a job?": "guides/queues/#task-status",
    "how do I process jobs in order?": "guides/fair-scheduling/#ordering-fifo-per-key",
    "how do I test my jobs?": "guides/workers/#testing-tasks",
    "how do I test tasks with pytest?": "python/#testing-tasks",
    "how do I retry a task in Python?": "python/#retries-and-error-handling",
    "how do I deploy to Kubernetes?": "statefulset/#install",
    "is there a web UI?": "operations/dashboard/",
    "are jobs lost when the server restarts?": "design/guarantees/#durability",
    "do I need Redis?": "operations/install/#requirements-no-database-or-redis",
    "how do I get the result of a finished task?": "guides/results/",
    "how do I run a task after several others have finished?": "guides/workflows/#fan-out-and-fan-in",
    "how long are completed tasks kept?": "reference/options/#--archive-retention",
    "how do I get an alert when the queue backs up?": "operations/alerts/#corndogsoldbacklog",
}


def run(*arguments):
    variables = {**os.environ, "MANUAL_SITE_URL": "", "MANUAL_REPOSITORY_URL": "https://git.example/corndogs"}
    command = [sys.executable, "-m", *arguments]
    ran = subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr


def read(path):
    return path.read_text(encoding="utf-8")


def html(site, page):
    return read(site / page.removesuffix(".md").removesuffix("README") / "index.html")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """The strict build fails if a link is broken, or if a page is missing in the navigation."""
    directory = tmp_path_factory.mktemp("site")
    run("mkdocs", "build", "--strict", "--site-dir", str(directory))
    return directory


def test_every_page_is_in_the_navigation():
    navigation = read(ROOT / "mkdocs.yml").partition("\nnav:\n")[2]
    assert sorted(re.findall(r"\S+\.md$", navigation, re.MULTILINE)) == sorted(PAGES)


def test_every_page_is_in_the_index():
    linked = {(ROOT / "docs" / path).resolve() for path in re.findall(r"\]\(([^)#]+)", read(PAGES["README.md"]))}
    assert set(PAGES.values()) - linked == {PAGES["README.md"]}


def test_every_page_is_in_llms_txt(site):
    index, full = read(site / "llms.txt"), read(site / "llms-full.txt")
    assert re.match(r"# Corndogs\n\n> .+\n\n## ", index)
    assert sorted(re.findall(r"^- \[.+?\]\((.+?)\)", index, re.MULTILINE)) == sorted(PAGES)
    for page in PAGES:
        assert read(site / page).startswith("# "), page
        assert read(site / page) in full, page


def test_anchors_equal_githubs(site):
    for page, path in PAGES.items():
        text = re.sub(r"^```.*?^```", "", read(path), flags=re.DOTALL | re.MULTILINE)
        anchors = PageAnchors()
        headings = [re.sub(r"\]\(.*?\)", "", heading) for heading in re.findall(r"^#+ (.*)$", text, re.MULTILINE)]
        assert re.findall(r'<h\d id="(.*?)"', html(site, page)) == [anchors.add(heading) for heading in headings], page
    assert '<h3 id="--max-payload">' in html(site, "reference/options.md")


def test_links_lead_to_the_site_or_else_to_the_repository(site):
    architecture = html(site, "ARCHITECTURE.md")
    assert 'href="../concepts/"' in architecture
    assert 'href="https://git.example/corndogs/tree/HEAD/crates/log/src"' in architecture
    assert 'href="clients/python/"' in html(site, "README.md")


def test_links_to_a_repository_without_a_url_become_text():
    from mkdocs.structure.files import File, Files

    from manual.site.repository import rewrite_links

    page = File("ARCHITECTURE.md", str(ROOT), "site", True)
    assert rewrite_links("[`log`](crates/log) and [top](#top)", page, Files([page]), "") == "`log` and [top](#top)"


@pytest.mark.skipif(not shutil.which("chromium"), reason="Chromium is not installed")
def test_search_shows_the_answer_first_and_uses_no_other_host(site):
    from playwright.sync_api import expect, sync_playwright

    handler = functools.partial(SimpleHTTPRequestHandler, directory=site)
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server, sync_playwright() as playwright:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        origin, foreign = f"http://127.0.0.1:{server.server_port}/", []
        try:
            page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
            page.route(
                lambda url: not url.startswith(origin), lambda route: (foreign.append(route.request.url), route.abort())
            )
            page.goto(origin)
            for question, answer in ANSWERS.items():
                page.get_by_role("textbox", name="Search").fill(question)
                page.keyboard.press("End")
                # A result links to its page, and then to the best section unless the page's introduction is better.
                links = page.locator(".md-search-result__item").first.locator("> .md-search-result__link")
                expect(links.last, question).to_have_attribute("href", origin + answer, timeout=PATIENCE * 1000)
        finally:
            server.shutdown()
    assert not foreign


def test_types_and_style(tmp_path):
    """The generator and the hooks follow the configuration of the Python client."""
    configuration = "clients/python/pyproject.toml"
    run("mypy", "--config-file", configuration, "--cache-dir", str(tmp_path), "manual")
    run("ruff", "check", "--no-cache", "--config", configuration, "manual")
    run("ruff", "format", "--no-cache", "--config", configuration, "--check", "manual")

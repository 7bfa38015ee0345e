"""The manual builds into a complete, self-contained and searchable site."""

import functools
import os
import re
import subprocess
import sys
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from browsers import CHROMIUM, launch
from servers import PATIENCE, ROOT
from type_checks import mypy_cache

from tools.manual.anchors import PageAnchors

pytestmark = pytest.mark.slow

OUTSIDE_DOCS = [
    "statefulset/README.md",
    "cluster/README.md",
    "clients/*/README.md",
    "proto/*.md",
    "tests/README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
]
# The source file of each page, by its path in the site.
PAGES = {
    **{path.relative_to(ROOT / "docs").as_posix(): path for path in ROOT.glob("docs/**/*.md")},
    **{path.relative_to(ROOT).as_posix(): path for pattern in OUTSIDE_DOCS for path in ROOT.glob(pattern)},
}
# A page that the search must find, by query. No page contains "deduplicating", so that query needs stemming.
FOUND = {"deduplicating": "guides/submitting-tasks/", "web UI": "operations/dashboard/", "backoff": "guides/retries/"}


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


def test_openapi_file_is_published_and_linked(site):
    assert read(site / "reference/openapi.json") == read(ROOT / "docs/reference/openapi.json")
    assert 'href="../../reference/openapi.json"' in html(site, "guides/http-api.md")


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

    from tools.manual.site.repository import rewrite_links

    page = File("ARCHITECTURE.md", str(ROOT), "site", True)
    assert rewrite_links("[`log`](crates/log) and [top](#top)", page, Files([page]), "") == "`log` and [top](#top)"


@pytest.mark.skipif(not CHROMIUM, reason="Chromium is not installed")
def test_search_finds_pages_and_uses_no_other_host(site):
    from playwright.sync_api import expect, sync_playwright

    handler = functools.partial(SimpleHTTPRequestHandler, directory=site)
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server, sync_playwright() as playwright:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        origin, foreign = f"http://127.0.0.1:{server.server_port}/", []
        try:
            page = launch(playwright).new_page()
            page.route(
                lambda url: not url.startswith(origin), lambda route: (foreign.append(route.request.url), route.abort())
            )
            page.goto(origin)
            for query, found in FOUND.items():
                page.get_by_role("textbox", name="Search").fill(query)
                page.keyboard.press("End")
                link = page.locator(f'.md-search-result__link[href^="{origin}{found}"]').first
                expect(link, query).to_be_attached(timeout=PATIENCE * 1000)
        finally:
            server.shutdown()
    assert not foreign


def test_types_and_style(tmp_path):
    """The generator and the hooks follow the configuration of the Python client."""
    configuration = "clients/python/pyproject.toml"
    run("mypy", "--config-file", configuration, "--cache-dir", mypy_cache(tmp_path), "tools/manual")
    run("ruff", "check", "--no-cache", "--config", configuration, "tools/manual")
    run("ruff", "format", "--no-cache", "--config", configuration, "--check", "tools/manual")

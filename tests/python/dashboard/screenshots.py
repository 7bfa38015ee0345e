"""Takes the screenshots of the dashboard for the documentation."""

import contextlib
import re
from pathlib import Path
from urllib.parse import urlsplit

from browsers import launch
from dashboard_support import open_settings
from playwright.sync_api import Browser, Route, TimeoutError, sync_playwright
from scenario import Scenario
from servers import Cluster

try:
    from PIL import Image
except ImportError:
    Image = None

DESK = {"width": 1280, "height": 960}
COLORS = 256


def serve(files: Path, route: Route) -> None:
    """Responds with a file from this directory, or passes the request to the server."""
    file = files / urlsplit(route.request.url).path.lstrip("/")
    if file.is_file():
        route.fulfill(path=file)
    else:
        route.continue_()


def take(browser: Browser, address: str, screenshot: Path, files: Path | None) -> None:
    page = browser.new_page(viewport=DESK)
    if files:
        page.route(re.compile(r"/[\w-]+\.(js|css)$"), lambda route: serve(files, route))
    page.on("pageerror", lambda error: print(f"{screenshot.name}: {error}"))
    page.goto(address)
    # Pages without a table get a screenshot, too.
    with contextlib.suppress(TimeoutError):
        page.locator("main tbody tr").first.wait_for(timeout=10_000)
    if screenshot.stem == "settings":
        open_settings(page).get_by_label("Maximum attempts").fill("5")
    elif "#/queue/" in address:
        page.get_by_label("Time range").select_option("15 minutes")
        page.locator(".sums").wait_for()
    # A page makes several requests; wait for the slowest.
    page.wait_for_timeout(3000)
    page.screenshot(path=screenshot)
    page.close()
    if Image:
        Image.open(screenshot).convert("RGB").quantize(COLORS, Image.Quantize.MAXCOVERAGE, kmeans=1).save(screenshot, optimize=True)


def take_screenshots(cluster: Cluster, directory: Path, files: Path | None, day: Scenario) -> None:
    """Takes the screenshots that the documentation links."""
    directory.mkdir(parents=True, exist_ok=True)
    with sync_playwright() as playwright:
        browser = launch(playwright)
        for name, path in day.screenshots().items():
            day.wait(0)
            take(browser, f"http://127.0.0.1:{cluster.http_ports[0]}/#/{path}", directory / f"{name}.png", files)
        browser.close()

"""Usage: python tests/python/dashboard/pipeline_scenarios.py DIRECTORY

Takes screenshots of several shapes of pipelines, in a wide and a narrow window, and measures a queue with 10,000 states.
"""

import json
import re
import statistics
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "support"))

from browsers import launch
from pipeline_traffic import Traffic
from playwright.sync_api import sync_playwright
from screenshots import serve
from servers import Server, ServerClock

FILES = Path(__file__).parents[3] / "crates/server/src/http/dashboard"
TIME_RENDERING = """new MutationObserver((_, observer) => {
    if (!document.querySelector(".stage")) return;
    observer.disconnect();
    const { responseEnd } = performance.getEntriesByType("resource").find(it => it.name.endsWith("GetPipeline"));
    requestAnimationFrame(() => setTimeout(() => { window.renderMs = performance.now() - responseEnd; }));
}).observe(document, { childList: true, subtree: true })"""


def line(traffic, clock):
    traffic.submit("new", 20)
    traffic.move("new", "paid", 18)
    traffic.move("paid", "<b>packed</b>", 12)
    traffic.move("<b>packed</b>", "shipped", 11)
    traffic.call("SetQueue", queue=traffic.queue, pauseState={"state": "paid", "paused": True})
    clock.advance(30)


def branch(traffic, clock):
    traffic.submit("new", 60)
    traffic.move("new", "paid", 60)
    traffic.fail("paid", 2, retryAfter=-1)
    traffic.move("paid", "review", 6)
    traffic.move("review", "paid", 4)
    traffic.move("review", "rejected", 2)
    traffic.move("paid", "express", 10)
    traffic.move("paid", "standard", 25)
    traffic.move("express", "packed", 10)
    traffic.move("standard", "packed", 25)
    traffic.complete("packed", 33)
    clock.advance(200)
    traffic.claim("paid", 2)
    traffic.claim("packed", 2)


def chain(traffic, clock):
    invoices, mail = (Traffic(traffic.server, queue) for queue in ["invoices", "mail"])
    traffic.submit("new", 12)
    traffic.move("new", "paid", 12)
    traffic.complete("paid", 12, nextTask={"queue": "invoices", "currentState": "draft"})
    invoices.move("draft", "approved", 12)
    invoices.complete("approved", 12, nextTask={"queue": "mail"})
    mail.complete("submitted", 3)
    clock.advance(20)


def thirty(traffic, clock):
    names = [f"step-{number}" for number in range(1, 30)]
    names[4] = "convert-every-uploaded-document-to-an-archival-format"
    traffic.submit(names[0], 10)
    left = 10
    for at, (name, following) in enumerate(zip(names, names[1:])):
        if at % 7 == 3:
            traffic.move(name, "manual-review")
            left -= 1
        if at in (9, 12):
            traffic.move(name, names[6])
            left -= 1
        traffic.move(name, following, left)
    traffic.complete(names[-1], left)
    clock.advance(20)


def open_queue(browser, traffic, width):
    page = browser.new_page(viewport={"width": width, "height": 900})
    page.add_init_script(TIME_RENDERING)
    page.route(re.compile(r"/[\w-]+\.(js|css)$"), lambda route: serve(FILES, route))
    page.goto(f"http://127.0.0.1:{traffic.server.http_port}/#/queue/{traffic.queue}")
    page.locator(".stage").first.wait_for()
    return page


def measure(browser, traffic):
    for first in range(0, 10_000, 500):
        tasks = [{"queue": traffic.queue, "currentState": f"customer-{first + number}"} for number in range(500)]
        traffic.call("SubmitTasks", tasks=tasks)
    for method in ["GetPipeline", "GetQueueFigures", "GetOverview"]:
        seconds = []
        for _ in range(9):
            began = time.perf_counter()
            response = traffic.call(method, queue=traffic.queue)
            seconds.append(time.perf_counter() - began)
        size = len(json.dumps(response, separators=(",", ":")))
        print(f"{method}: median {statistics.median(seconds) * 1000:.0f} ms, {size} bytes")
    page = open_queue(browser, traffic, 1300)
    print(f"from the response to the painted picture: {page.wait_for_function('window.renderMs').json_value():.0f} ms")


def main(directory):
    with tempfile.TemporaryDirectory() as home, sync_playwright() as playwright:
        clock = ServerClock(Path(home))
        server = Server(Path(home), clock=clock)
        try:
            browser = launch(playwright)
            for shape in [line, chain, thirty, branch]:
                traffic = Traffic(server, shape.__name__)
                shape(traffic, clock)
                for name, width in [("wide", 1100), ("narrow", 390)]:
                    page = open_queue(browser, traffic, width)
                    page.get_by_role("region", name="Pipeline").screenshot(path=directory / f"{traffic.queue}-{name}.png")
                    page.close()
            measure(browser, Traffic(server, "many"))
        finally:
            server.stop()


if __name__ == "__main__":
    main(Path(sys.argv[1]))

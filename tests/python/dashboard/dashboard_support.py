"""Helpers for tests and scripts that open the dashboard."""

import base64
import json
import urllib.request

PAGES = ["", "queue/mail", "tasks", "dead", "runs", "workers", "schedules", "cluster", "audit"]


def call(server, method, request=None, service="CorndogsService", token=""):
    headers = {"content-type": "application/json", **({"authorization": f"Bearer {token}"} if token else {})}
    url = f"http://127.0.0.1:{server.http_port}/corndogs.v1alpha1.{service}/{method}"
    asked = urllib.request.Request(url, json.dumps(request or {}).encode(), headers)
    with urllib.request.urlopen(asked, timeout=60) as answer:
        return json.load(answer)


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def visit(page, server, path: str = "") -> None:
    """Goes to a page. If the window already shows the dashboard, its scripts are not loaded again."""
    page.goto(f"http://127.0.0.1:{server.http_port}/#/{path}")


def open_tab(page, tab: str, name: str = "") -> None:
    """Clicks a tab, and then one of its pages."""
    page.get_by_role("navigation", name="Sections").get_by_role("link", name=tab).click()
    if name:
        page.get_by_role("navigation", name="Pages").get_by_role("link", name=name).click()


def open_settings(page):
    """Expands the form on a queue's page, and returns it."""
    page.locator("summary").get_by_text("Settings", exact=True).click()
    return page.get_by_role("form", name="Settings")


def fill(server):
    """Creates completed, failed, dead and waiting tasks, a paused queue, and a schedule. Returns the uuid of a dead task."""
    payload = base64.b64encode(b'{"to": "ann"}').decode()
    for _ in range(4):
        call(server, "SubmitTask", {"queue": "mail", "payload": payload, "maxAttempts": "1"})
    for worker, method, more in [("one", "CompleteTask", {}), ("two", "FailTask", {"message": "no route to host"})]:
        task = call(server, "GetNextTask", {"queue": "mail", "worker": worker})["task"]
        dead = call(server, method, {"uuid": task["uuid"], "attempt": task["attempt"], **more})["task"]
    call(server, "SubmitTask", {"queue": "video"})
    call(server, "SetQueue", {"queue": "video", "paused": True})
    call(server, "PutSchedule", {"name": "nightly", "cron": "0 3 * * *", "task": {"queue": "mail"}}, "ScheduleService")
    return dead["uuid"]

"""Finding the cause of an incident: workers, stack traces, filters, trends, and links to logs and traces."""

import re

from dashboard_support import call, encode
from playwright.sync_api import expect
from servers import ServerClock
from test_dashboard_incidents import die


def test_idle_and_hung_workers_are_listed(start, open_page, tmp_path):
    clock = ServerClock(tmp_path)
    server = start(clock=clock)
    page = open_page(server, "cluster")

    def claim(queue: str, worker: str) -> dict:
        url = f"http://127.0.0.1:{server.http_port}/corndogs.v1alpha1.CorndogsService/GetNextTask"
        headers = {"corndogs-client": "python/9.9", "corndogs-slots": "4"}
        return page.request.post(url, data={"queue": queue, "worker": worker}, headers=headers).json()

    call(server, "SubmitTasks", {"tasks": [{"queue": "exports", "metadata": {"function": "export_csv"}}] * 8})
    for _ in range(6):
        call(server, "CompleteTask", {"uuid": claim("exports", "stuck")["task"]["uuid"], "attempt": 1})
    claim("exports", "stuck")
    clock.advance(250)
    claim("reciepts", "typo")
    page.get_by_role("link", name="Workers").click()
    rows = page.get_by_role("region", name="Worker processes").locator("tbody tr")
    stuck = r"stuck.*python/9\.9.*overdue.*1 of 4.*export_csv for \d min; usually"
    expect(rows).to_contain_text([re.compile(stuck), re.compile(r"typo.*idle.*reciepts.*0 of 4")])

    rows.get_by_role("link", name="exports").click()
    expect(page.locator(".bar")).to_contain_text("0 added and 0 finished per minute. Late since")
    page.get_by_label("Time range").select_option("15 minutes")
    expect(page.locator(".u-legend").last).to_contain_text("Unfinished")


def test_cause_keeps_its_queue_and_shows_the_stack_trace(server, open_page):
    details = {"errorType": "KeyError", "location": "shop.py in render", "stackTrace": "line 7, in <module>"}
    for queue in ["pay", "mail"]:
        call(server, "SubmitTask", {"queue": queue, "maxAttempts": 1})
        uuid = call(server, "GetNextTask", {"queue": queue})["task"]["uuid"]
        call(server, "FailTask", {"uuid": uuid, "attempt": 1, "message": "KeyError: 'vat'", "errorDetails": details})
    page = open_page(server, "dead?queue=pay")
    expect(page.locator(".last-error")).to_have_text("KeyError: 'vat'")
    page.get_by_role("link", name="KeyError at shop.py in render").click()
    expect(page.get_by_text("line 7, in <module>")).to_be_visible()
    page.get_by_role("button", name="Purge").click()
    confirm = page.get_by_role("button", name="Purge 1 task")
    expect(confirm).to_have_class("primary danger")
    confirm.click()
    expect(page.get_by_text("1 canceled")).to_be_visible()
    page.goto(f"http://127.0.0.1:{server.http_port}/#/task/{uuid}")
    expect(page.locator(".badge")).to_have_text("dead")
    expect(page.get_by_text("line 7, in <module>")).to_be_visible()


def test_function_label_and_payload_filters_combine_in_bulk_operations(server, open_page):
    rows = [("bill", "a", "order 7"), ("bill", "a", "order 8"), ("bill", "b", "order 7"), ("remind", "a", "order 7")]
    tasks = [{"metadata": {"function": name, "org": org}, "payload": encode(text)} for name, org, text in rows]
    call(server, "SubmitTasks", {"tasks": tasks})
    page = open_page(server, "tasks?key=org&value=a")
    page.get_by_label("Function", exact=True).fill("bill")
    page.get_by_label("Payload").fill("der 7")
    page.get_by_role("button", name="Apply filters").click()
    expect(page.locator("tbody tr")).to_have_text([re.compile(r"bill.*org: a.*order 7")])
    page.get_by_role("button", name="Cancel tasks").click()
    expect(page.get_by_role("dialog")).to_contain_text("payload containing der 7, org a, function bill")
    page.get_by_role("button", name="Cancel 1 task").click()
    expect(page.get_by_text("1 canceled")).to_be_visible()
    assert call(server, "GetOverview")["waiting"] == "3"


def test_task_links_to_its_logs_and_trace(start, open_page):
    logs = "https://logs.example/?q={app=shop}+{uuid}+{metadata.org}&from={from_ms}"
    server = start("--logs-url", logs, "--traces-url", "https://traces.example/{trace_id}")
    task = call(server, "SubmitTask", {"metadata": {"org": "a&b#{uuid}"}})["task"]
    page = open_page(server, f"task/{task['uuid']}")
    expected = re.escape(f"https://logs.example/?q={{app=shop}}+{task['uuid']}+a%26b%23%7Buuid%7D&from=") + r"\d{13}$"
    expect(page.get_by_role("link", name="View logs")).to_have_attribute("href", re.compile(expected))
    trace = page.get_by_role("link", name="View trace")
    expect(trace).to_have_count(0)
    traced = call(server, "SubmitTask", {"metadata": {"traceparent": f"00-{'ab' * 16}-{'cd' * 8}-01"}})["task"]
    page.goto(f"http://127.0.0.1:{server.http_port}/#/task/{traced['uuid']}")
    expect(trace).to_have_attribute("href", f"https://traces.example/{'ab' * 16}")


def test_bidirectional_text_does_not_reorder_the_page(server, open_page):
    die(server, "mail", "bad \u202ename שלום", worker="one")
    page = open_page(server)
    for name in ["Overview", "Tasks", "Dead-letter queue"]:
        page.get_by_role("link", name=name, exact=True).click()
        main = page.get_by_role("main", name=name)
        expect(main.locator("bdi").first).to_have_text("שלום")
        assert "\u202e" not in main.text_content()
    expect(main).to_contain_text("bad \\u202ename")
    # Requests still use the original text.
    page.get_by_role("button", name="Requeue").click()
    page.get_by_role("button", name="Requeue 1 task").click()
    expect(page.get_by_text("No dead tasks.")).to_be_visible()


def test_header_does_not_wrap_on_a_small_laptop(server, open_page):
    page = open_page(server, viewport={"width": 1920, "height": 800})
    header = page.locator("header")
    expect(header).to_contain_text("Updated")
    height = header.bounding_box()["height"]
    page.set_viewport_size({"width": 920, "height": 800})
    assert header.bounding_box()["height"] == height
    assert page.evaluate("document.documentElement.scrollWidth") <= 920


def test_task_list_does_not_reload_on_every_render(server, open_page):
    page = open_page(server, "tasks")
    expect(page.get_by_text("No matching tasks")).to_be_visible()
    page.get_by_role("button", name="Pause refresh").click()
    requests = []
    page.on("request", lambda request: requests.append(request.url))
    page.get_by_label("Priority").press_sequentially("12345", delay=50)
    assert not [url for url in requests if url.endswith("/ListTasks")]

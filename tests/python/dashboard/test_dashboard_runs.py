"""Runs on the dashboard: listing them, and canceling a team's part of one."""

import hashlib

from dashboard_support import call, open_tab
from playwright.sync_api import expect


def test_a_team_cancels_its_part_of_a_run(start, open_page, tmp_path):
    def caller(name):
        token = hashlib.sha256(name.encode()).hexdigest()
        may = f'may = [{{ roles = ["submit"], queues = ["{name}"] }}]'
        return f'[[caller]]\nname = "{name}"\ntokens = ["sha256:{token}"]\n{may}\n'

    file = tmp_path / "access.toml"
    file.write_text(caller("mail") + caller("bills"))
    server = start("--access", str(file))
    for team in ["mail", "bills"]:
        call(server, "SubmitTask", {"queue": team, "run": "weekly"}, token=team)
    page = open_page(server, "run/weekly")
    page.get_by_label("Token").fill("mail")
    page.get_by_role("button", name="Sign in").click()
    expect(page.get_by_text("1 waiting")).to_be_visible()
    page.get_by_role("button", name="Cancel run").click()
    page.get_by_role("dialog").get_by_role("button").first.click()
    expect(page.get_by_text("Some tasks were not canceled")).to_be_visible()
    expect(page.get_by_text("Canceled; started")).to_be_visible()
    left = call(server, "GetRun", {"run": "weekly"}, token="bills")
    assert "isCanceled" not in left and "isOver" not in left, left
    page.get_by_role("button", name="Undo").click()
    page.get_by_role("dialog").get_by_role("button").first.click()
    expect(page.get_by_text("Finished; started")).to_be_visible()


def test_runs_are_listed_by_state(start, open_page):
    server = start()
    part = call(server, "SubmitTask", {"queue": "pages", "run": "book-7", "maxAttempts": "1"})["task"]["uuid"]
    call(server, "SubmitTask", {"queue": "books", "run": "book-7", "after": [part], "ifPartFails": "IF_PART_FAILS_WAIT"})
    task = call(server, "GetNextTask", {"queue": "pages"})["task"]
    call(server, "FailTask", {"uuid": part, "attempt": task["attempt"], "message": "no paper"})
    done = call(server, "SubmitTask", {"queue": "mail", "run": "weekly"})["task"]["uuid"]
    call(server, "GetNextTask", {"queue": "mail"})
    call(server, "CompleteTask", {"uuid": done})
    page = open_page(server)
    open_tab(page, "Tasks", "Runs")
    rows = page.get_by_role("region", name="Runs").locator("tbody tr")
    expect(rows).to_have_count(2)
    expect(rows.filter(has_text="weekly")).to_contain_text("1 completed")
    page.get_by_role("link", name="Stuck", exact=True).click()
    expect(rows).to_have_count(1)
    expect(rows).to_contain_text("1 dead")
    page.get_by_label("Name", exact=True).fill("week")
    page.get_by_role("button", name="Search", exact=True).click()
    expect(page.get_by_text("No matching runs.")).to_be_visible()
    page.go_back()
    rows.get_by_role("link", name="book-7").click()
    expect(page.get_by_text("Stuck; started")).to_be_visible()
    expect(page.locator("main .bar")).to_contain_text("dead")
    page.goto(f"http://127.0.0.1:{server.http_port}/#/run/book-8")
    expect(page.get_by_text("This run does not exist")).to_be_visible()
    expect(page.get_by_role("link", name="book-7")).to_be_visible()

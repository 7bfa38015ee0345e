"""The stages of tasks on the dashboard: selecting, pausing and changing them, and a task's path."""

import re
from urllib.parse import quote

import pytest
from accessibility import violations
from dashboard_support import call, fill, open_tab, visit
from playwright.sync_api import expect
from polling import until
from test_dashboard_phone import PHONE, assert_fits_a_phone

PAID = "<i>paid</i> &a=#1"


@pytest.fixture
def shop(start, clock):
    return start(clock=clock)


def submit(server, state):
    return call(server, "SubmitTask", {"queue": "orders", "currentState": state, "maxAttempts": 1})["task"]["uuid"]


def claim(server, state, worker="w"):
    request = {"queue": "orders", "currentState": state, "worker": worker, "overrideTimeout": 3600}
    return call(server, "GetNextTask", request).get("task")


def end(server, task, method, **fields):
    call(server, method, {"uuid": task["uuid"], "attempt": task["attempt"], **fields})


def dead(server, state):
    uuid = submit(server, state)
    end(server, claim(server, state), "FailTask", message="refused")
    return uuid


def state_of(server, uuid):
    return call(server, "GetTask", {"uuid": uuid})["task"]["currentState"]


def test_one_stage_of_a_cause_is_requeued(shop, open_page):
    new, paid = dead(shop, "new"), dead(shop, PAID)
    page = open_page(shop, "dead")
    page.get_by_role("link", name=PAID).click()
    expect(page.locator("h2")).to_contain_text(f"orders, stage {PAID}")
    page.get_by_role("button", name="Requeue").click()
    page.get_by_role("dialog").get_by_role("button", name="Requeue 1 task").click()
    until(lambda: state_of(shop, paid) == PAID)
    assert state_of(shop, new) == "dead"


def test_stage_is_paused_in_its_task_list_and_resumed_on_its_queue(shop, open_page):
    paid, new = submit(shop, PAID), submit(shop, "new")
    page = open_page(shop, "tasks")
    page.get_by_role("link", name=PAID).click()
    expect(page.locator("tbody tr")).to_have_count(1)
    page.get_by_label("Reason").fill("bad deploy")
    page.get_by_label("Reason").press("Enter")
    pauses = page.get_by_role("list", name="Paused stages")
    expect(pauses).to_contain_text("bad deploy")
    assert violations(page) == []
    assert (claim(shop, PAID), claim(shop, "new")["uuid"]) == (None, new)

    open_tab(page, "Cluster", "Audit log")
    expect(page.locator("tbody tr").first).to_contain_text(f"paused the stage {PAID} in the queue orders: bad deploy")
    page.get_by_role("link", name="orders", exact=True).click()
    pauses.get_by_role("button", name="Resume").click()
    expect(pauses).to_have_count(0)
    assert claim(shop, PAID)["uuid"] == paid


def test_stage_is_paused_in_the_picture_and_resumed_from_its_incident(shop, clock, open_page):
    uuid = [submit(shop, PAID) for _ in range(2)][-1]
    claim(shop, PAID)
    page = open_page(shop, "queue/orders")
    page.get_by_role("button", name=f"Pause: {PAID}").click()
    page.get_by_role("dialog").get_by_label("Reason").fill("bad deploy")
    page.get_by_role("dialog").get_by_role("button", name="Pause").click()
    expect(page.get_by_role("list", name="Stages", exact=True).get_by_role("button", name="Resume")).to_be_visible()
    assert claim(shop, PAID) is None

    clock.advance(600)
    visit(page, shop)
    incident = page.get_by_role("listitem").filter(has_text=f"the stage {PAID} is paused")
    expect(incident).to_contain_text("bad deploy")
    with page.expect_response("**/SetQueue"):
        incident.get_by_role("button", name="Resume").click()
    assert claim(shop, PAID)["uuid"] == uuid


def test_state_change_of_a_stage_omits_running_tasks_and_other_stages(shop, open_page):
    moved = [dead(shop, PAID)]
    running, other = submit(shop, PAID), submit(shop, "new")
    moved.append(submit(shop, PAID))
    claim(shop, PAID)
    page = open_page(shop, f"tasks?queue=orders&stage={quote(PAID, safe='')}")
    expect(page.locator("tbody tr")).to_have_count(3)
    page.get_by_role("button", name="Change state").click()
    page.get_by_label("New state").fill("packed")
    page.get_by_role("dialog").get_by_role("button", name="Change the state of 2 tasks").click()
    until(lambda: [state_of(shop, uuid) for uuid in moved] == ["packed", "packed"])
    assert [state_of(shop, uuid) for uuid in (running, other)] == [f"{PAID}-working", "new"]


def test_task_page_shows_its_path_and_changes_its_state(shop, clock, open_page):
    uuid = submit(shop, "new")
    clock.advance(120)
    task = claim(shop, "new", "charger")
    clock.advance(300)
    end(shop, task, "UpdateTask", newState=PAID)
    end(shop, claim(shop, PAID, "packer-1"), "ReleaseTask")
    end(shop, claim(shop, PAID, "packer-2"), "FailTask", message="refused")
    page = open_page(shop, f"task/{uuid}", **PHONE)
    rows = page.get_by_role("region", name="Stages").locator("tbody tr")
    charged = re.compile(rf"new.*2 min.*5 min.*charger.*moved to .?{re.escape(PAID)}")
    expect(rows).to_have_text([charged, re.compile(r"packer-1, packer-2.*dead")])
    assert_fits_a_phone(page)

    page.get_by_role("button", name="Change state").click()
    page.get_by_label("New state").fill("review")
    page.get_by_label("Working state").fill("reviewing")
    page.get_by_role("dialog").get_by_role("button", name="Change the state of 1 task").click()
    expect(rows.last).to_have_text(re.compile(r"review.*waiting"))
    assert claim(shop, "review")["currentState"] == "reviewing"


def test_only_pipelines_show_stages(shop, open_page):
    uuid = fill(shop)
    page = open_page(shop, "tasks")
    for path, shown in [("tasks", "mail"), ("dead", "no route to host"), (f"task/{uuid}", "two"), ("workers", "mail")]:
        visit(page, shop, path)
        expect(page.locator("tbody").first).to_contain_text(shown)
        assert not re.search("stage|change state", page.locator("main").text_content(), re.IGNORECASE), path
    claim(shop, PAID)
    page.reload()
    expect(page.get_by_role("region", name="Worker processes")).to_contain_text(f"stage {PAID}")

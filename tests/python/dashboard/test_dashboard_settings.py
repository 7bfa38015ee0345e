"""The forms with the settings of a queue and its stages."""

import time

from accessibility import violations
from dashboard_support import call, open_settings
from playwright.sync_api import expect
from polling import until
from test_dashboard_phone import PHONE, assert_fits_a_phone


def settings(server):
    return call(server, "GetQueue", {"queue": "mail"})["settings"]


def save(form, values):
    """Fills in these fields, and returns the request that saves them."""
    for label, text in values.items():
        form.get_by_label(label).fill(text)
    with form.page.expect_response("**/SetQueue") as response:
        form.get_by_role("button", name="Save changes").click()
    return response.value.request.post_data_json


def test_save_sends_only_changes_and_keeps_those_of_others(start, open_page):
    server = start()
    call(server, "SetQueue", {"queue": "mail", "maxInFlight": 7, "maxWaiting": 50, "defaultRetryBackoff": {"initial": 5}})
    page = open_page(server, "queue/mail")
    expect(page.locator("summary").filter(has_text="Settings")).to_contain_text("Maximum waiting tasks: 50")
    form = open_settings(page)
    form.get_by_label("Maximum attempts").fill("3")
    for text in ["6", "7"]:
        form.get_by_label("Concurrency limit (running tasks)").fill(text)
    # A refresh updates the other fields, and keeps the typed text.
    call(server, "SetQueue", {"queue": "mail", "maxInFlight": 8})
    expect(form.get_by_label("Concurrency limit (running tasks)")).to_have_value("8")
    assert violations(page) == []

    page.get_by_role("button", name="Pause refresh").click()
    call(server, "SetQueue", {"queue": "mail", "maxInFlight": 9, "defaultRetryBackoff": {"initial": 6}})
    sent = save(form, {"Maximum waiting tasks": "", "Jitter": "10"})
    assert set(sent) == {"queue", "defaultMaxAttempts", "maxWaiting", "defaultRetryBackoff"}
    expect(form.get_by_role("status")).to_have_text("Saved: Maximum attempts, Jitter (%), Maximum waiting tasks (unset).")
    now = settings(server)
    assert (now["maxInFlight"], now["defaultMaxAttempts"], "maxWaiting" in now) == ("9", "3", False)
    assert (now["defaultRetryBackoff"]["initial"], now["defaultRetryBackoff"]["jitterPercent"]) == ("6", "10")

    form.get_by_label("Maximum attempts").fill("4")
    form.get_by_role("button", name="Discard changes").click()
    form.get_by_label("Maximum attempts").press("Enter")
    expect(form.get_by_role("status")).to_have_text("Nothing has changed.")


def test_time_limit_is_saved_shown_and_removed(start, open_page):
    server = start()
    page = open_page(server, "queue/mail")
    form, summary = open_settings(page), page.locator("summary").filter(has_text="Settings")
    for text, stored, shown in [("300", "300", "Time limit per attempt (seconds): 300"), ("", None, "No time limit")]:
        save(form, {"Time limit": text})
        assert settings(server).get("timeLimit") == stored
        expect(summary).to_contain_text(shown)


def test_retention_requires_a_unit_and_a_deletion_requires_confirmation(start, open_page):
    server = start()
    uuid = call(server, "SubmitTask", {"queue": "mail"})["task"]["uuid"]
    call(server, "CompleteTask", {"uuid": uuid})
    page = open_page(server, "queue/mail")
    form = open_settings(page)
    assert save(form, {"Dead task retention": "30d"})["deadRetention"] == 30 * 86_400
    assert save(form, {"Dead task retention": ""})["deadRetention"] == -1
    old = {"queue": "mail", "isArchived": True}
    until(lambda: call(server, "ListTasks", {"filter": {**old, "updatedBefore": str(time.time_ns() - 10**9)}}).get("tasks"))
    for text, problem in [("7", "with the unit"), ("0s", "above 0"), ("1s", "would delete")]:
        form.get_by_label("Archive retention").fill(text)
        form.get_by_label("Archive retention").press("Enter")
        expect(form.get_by_role("alert")).to_contain_text(problem)
    assert settings(server) == {"queue": "mail"}
    form.get_by_role("button", name="Save and delete").click()
    expect(form.get_by_role("status")).to_contain_text("Saved: Archive retention")


def test_save_has_no_silent_effect_on_other_settings(start, open_page):
    server = start()
    call(server, "SetQueue", {"queue": "mail", "maxClaimsPerS": 5, "groupBy": "org", "fair": True})
    form = open_settings(open_page(server, "queue/mail"))
    for amount in ["10", "5", ""]:
        save(form, {"Rate limit (tasks per period)": amount})
        expect(form.get_by_role("status")).to_contain_text("Saved: Rate limit")
        assert settings(server).get("maxClaimsPerS", "") == amount
    save(form, {"Group by metadata key": ""})
    expect(form.get_by_role("status")).to_have_text("Saved: Group by metadata key (unset), Fair scheduling (unset).")
    form.get_by_label("Concurrency limit per group").fill("2")
    form.get_by_role("button", name="Save changes").click()
    expect(form.get_by_label("Group by metadata key")).to_be_focused()


def test_rate_limit_and_retry_backoff_are_configurable(start, open_page):
    server = start()
    page = open_page(server, "queue/mail", **PHONE)
    form = open_settings(page)
    save(form, {"Rate limit (tasks per period)": "70", "Rate limit period": "90"})
    assert settings(server)["rateLimit"] == {"amount": "70", "per": "90"}
    assert_fits_a_phone(page)

    expect(form).to_contain_text("25 attempts over about 12 h")
    # The server would drop a maximum without an initial delay.
    form.get_by_label("Maximum retry delay").fill("60")
    form.get_by_role("button", name="Save changes").click()
    expect(form.get_by_label("Initial retry delay")).to_be_focused()
    save(form, {"Initial retry delay": "10"})
    expect(form).to_contain_text("25 attempts over about 22 min")
    # Unsetting one part keeps the others.
    save(form, {"Maximum retry delay": ""})
    expect(form).to_contain_text("25 attempts over about 16 h")

    # A rejected save changes nothing, and keeps the input.
    save(form, {"Backoff factor": "50", "Maximum attempts": "3"})
    expect(form.get_by_role("alert")).to_contain_text("must be from 100 to 10000, got 50")
    expect(form.get_by_label("Maximum attempts")).to_have_value("3")
    assert "defaultMaxAttempts" not in settings(server)
    save(form, {"Initial retry delay": "", "Backoff factor": "", "Rate limit (tasks per period)": ""})
    assert settings(server) == {"queue": "mail", "defaultMaxAttempts": "3"}


def test_stage_settings_are_changed_in_the_picture_and_the_list(start, clock, open_page):
    server = start(clock=clock)
    call(server, "SetQueue", {"queue": "mail", "stage": {"stage": "paid", "maxAttempts": 3, "timeLimit": 60}})
    uuids = [call(server, "SubmitTask", {"queue": "mail", "currentState": "paid"})["task"]["uuid"] for _ in range(2)]
    page = open_page(server, "queue/mail", **PHONE)
    box = page.get_by_role("list", name="Stages").get_by_role("listitem")
    expect(box).to_contain_text("3 attempts · time limit 1 minute")
    box.get_by_role("button", name="Edit settings").click()
    dialog = page.get_by_role("dialog")
    sent = save(dialog, {"Maximum attempts": "", "Concurrency limit": "1"})
    assert sent == {"queue": "mail", "stage": {"stage": "paid", "maxAttempts": -1, "maxInFlight": "1"}}
    assert settings(server) == {"queue": "mail", "stages": [{"stage": "paid", "timeLimit": "60", "maxInFlight": "1"}]}
    assert violations(page) == []
    assert_fits_a_phone(page)
    claim = {"queue": "mail", "currentState": "paid", "overrideTimeout": 3600}
    assert ["task" in call(server, "GetNextTask", claim) for _ in uuids] == [True, False]

    clock.advance(30)
    dialog.get_by_label("Maximum wait").fill("10s")
    dialog.get_by_label("Next state").fill("lapsed")
    dialog.get_by_role("button", name="Save changes").click()
    expect(dialog.get_by_role("alert")).to_contain_text("would leave the stage now")
    assert "maxWait" not in settings(server)["stages"][0]
    dialog.get_by_role("button", name="Save and move").click()
    expect(dialog.get_by_role("status")).to_contain_text("Saved: Maximum wait")
    until(lambda: call(server, "GetTask", {"uuid": uuids[1]})["task"]["currentState"] == "lapsed")
    dialog.get_by_role("button", name="Close").click()

    open_settings(page)
    page.get_by_role("form", name="Add a stage").get_by_label("Stage").fill("dead ")
    page.get_by_role("button", name="Add settings").click()
    dialog.get_by_label("Release the ordering key").check()
    save(dialog, {})
    dialog.get_by_role("button", name="Close").click()
    stages = page.get_by_role("list", name="Stage settings").get_by_role("listitem")
    expect(stages).to_contain_text(["dead releases the ordering key", "moves to lapsed after 10 seconds"])
    page.get_by_role("button", name="Remove settings: paid").click()
    dialog.get_by_role("button", name="Remove settings").click()
    expect(stages).to_have_count(1)
    assert settings(server)["stages"] == [{"stage": "dead", "releasesKey": True}]

"""Limits on the dashboard: their usage, the tasks that they block, and pausing, changing and deleting them."""

import re

from accessibility import violations, violations_in_dark_scheme
from dashboard_support import call, open_settings, open_tab
from playwright.sync_api import expect
from test_dashboard_phone import LEAST_TAP, LOW, PHONE, WIDER

TOKENS = {
    "name": "tokens",
    "queues": ["chat"],
    "by": ["org"],
    "unit": "tokens",
    "amount": "1000",
    "per": "86400",
}
BAD = "<b>bad</b>/%"
BAD_KEY = "<b>bad<%2Fb>%2F%25"


def set_limit(server, **limit):
    return call(server, "SetLimit", {"limit": limit})


def submit(server, queue, org, **task):
    return call(server, "SubmitTask", {"queue": queue, "metadata": {"org": org}, **task})["task"]["uuid"]


def claim(server, queue):
    return call(server, "GetNextTask", {"queue": queue, "worker": "one"}).get("task")


def spend(server, org, tokens):
    """Completes a task that used this many tokens."""
    submit(server, "chat", org)
    task = claim(server, "chat")
    call(
        server,
        "CompleteTask",
        {"uuid": task["uuid"], "attempt": task["attempt"], "used": {"tokens": tokens}},
    )


def row(page, region, name):
    rows = page.get_by_role("region", name=region, exact=True).locator("tbody tr")
    return rows.filter(has=page.get_by_role("link", name=name, exact=True)).first


def test_the_page_says_which_limit_is_full_and_who_fills_it(start, open_page):
    server = start()
    set_limit(server, **TOKENS)
    set_limit(server, name="calm", queues=["mail"], amount="5")
    for customer in range(20):
        spend(server, f"org{customer}", str(10 * customer))
    spend(server, BAD, "990")
    submit(server, "chat", BAD, costs={"tokens": "20"})

    page = open_page(server)
    open_tab(page, "Queues", "Limits")
    first = page.get_by_role("region", name="Limits by key").locator("tbody tr").first
    for said in ["tokens", "1,000 tokens per day for each org", BAD_KEY, "990 of 1,000"]:
        expect(first).to_contain_text(said)
    expect(row(page, "Limits by key", "calm")).to_contain_text("5 concurrent tasks")

    first.get_by_role("link", name="tokens").click()
    expect(row(page, "Keys", BAD_KEY)).to_contain_text("needs 20")
    expect(page.get_by_role("region", name="Keys").locator("tbody tr")).to_have_count(20)
    page.get_by_label("Key", exact=True).first.fill("ORG19")
    page.get_by_role("button", name="Search").click()
    expect(page.get_by_role("region", name="Keys").locator("tbody tr")).to_have_count(1)
    expect(row(page, "Keys", "org19")).to_contain_text("190 of 1,000")
    # A key links to its tasks.
    page.go_back()
    row(page, "Keys", BAD_KEY).get_by_role("link", name=BAD_KEY, exact=True).click()
    expect(page.get_by_role("region", name="Tasks").locator("tbody tr")).to_have_count(1)


def test_a_limit_is_made_on_its_page(start, open_page):
    server = start()
    set_limit(server, name="calm", queues=["mail"], amount="5")
    page = open_page(server, "limits")
    form = page.locator("form", has=page.get_by_label("New limit"))
    fields = {"New limit": "calm", "Queues": "chat, mail", "Stage": "paid", "Per metadata key": "org", "Amount": "30", "Unit": "tasks"}
    for label, text in fields.items():
        form.get_by_label(label).fill(text)
    form.get_by_label("Period").select_option("1 minute")
    form.get_by_role("button", name="Create").click()
    expect(page.get_by_text("the limit calm already exists")).to_be_visible()
    form.get_by_label("New limit").fill("orgs")
    form.get_by_label("Amount").press("Enter")
    expect(row(page, "Limits by key", "orgs")).to_contain_text("30 per minute for each org in the stage paid")
    made = call(server, "GetLimits", {"name": "orgs"})["limits"]
    assert [(it["queues"], it["stage"], it["by"], it["per"]) for it in made] == [(["chat", "mail"], "paid", ["org"], "60")]
    expect(form.get_by_label("New limit")).to_be_empty()


def test_a_limit_is_paused_with_a_reason_and_resumed(start, open_page):
    server = start()
    set_limit(server, name="provider", queues=["chat"])
    uuid = submit(server, "chat", "acme")
    page = open_page(server, "limits/provider")
    page.get_by_label("Pause duration").select_option("30 minutes")
    page.get_by_label("Reason").fill("429 <i>again</i>")
    page.get_by_role("button", name="Pause", exact=True).click()
    expect(page.get_by_text(re.compile(r"Paused until [\d:]+, (29|30) min left: 429 <i>again</i>\."))).to_be_visible()
    assert claim(server, "chat") is None
    page.get_by_role("link", name="View in audit log").click()
    expect(page.get_by_text("paused the limit provider for 30 minutes: 429 <i>again</i>")).to_be_visible()

    page.goto(f"http://127.0.0.1:{server.http_port}/#/task/{uuid}")
    expect(page.get_by_text("is paused until")).to_contain_text("the limit provider is paused")
    page.get_by_role("link", name="provider").click()
    page.get_by_role("button", name="Resume").click()
    expect(page.get_by_role("button", name="Pause", exact=True)).to_be_visible()
    assert claim(server, "chat")["uuid"] == uuid


def test_one_customer_is_paused_and_the_others_go_on(start, open_page):
    server = start()
    set_limit(server, **TOKENS)
    uuids = {org: submit(server, "chat", org) for org in ["acme", "north"]}
    page = open_page(server, "limits/tokens")
    acme = row(page, "Keys", "acme")
    acme.get_by_role("button", name="Pause").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("Pause the limit tokens for acme? Workers cannot claim its tasks for 1 hour.")
    dialog.get_by_role("button", name="Pause for 1 hour").click()
    expect(acme).to_contain_text("paused until")
    assert claim(server, "chat")["uuid"] == uuids["north"]
    assert claim(server, "chat") is None
    acme.get_by_role("button", name="Resume").click()
    expect(acme.get_by_role("button", name="Pause")).to_be_visible()
    assert claim(server, "chat")["uuid"] == uuids["acme"]


def test_amounts_change_and_a_removal_asks_first(start, open_page):
    server = start()
    set_limit(server, **TOKENS)
    page = open_page(server, "limits/tokens")
    page.get_by_label("Amount (-1 for unlimited)").fill("2000")
    page.get_by_label("Amount (-1 for unlimited)").press("Enter")
    expect(page.get_by_text("2,000 tokens per day for each org")).to_be_visible()
    page.get_by_label("Key", exact=True).last.fill(BAD_KEY)
    page.get_by_label("Override amount").fill("7")
    page.get_by_label("Override amount").press("Enter")
    expect(page.get_by_text(f"{BAD_KEY}: 7")).to_be_visible()
    [limit] = call(server, "GetLimits")["limits"]
    assert (limit["amount"], limit["amounts"]) == ("2000", {BAD_KEY: "7"})

    page.get_by_role("button", name="Delete").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("Delete the limit tokens?")
    dialog.get_by_role("button", name="Keep it").click()
    assert call(server, "GetLimits")["limits"]
    page.get_by_role("button", name="Delete").click()
    dialog.get_by_role("button", name="Delete limit").click()
    expect(page.get_by_text("No limits yet")).to_be_visible()
    assert "limits" not in call(server, "GetLimits")


def test_a_task_says_which_limit_it_waits_for(start, open_page):
    server = start()
    set_limit(server, **TOKENS)
    spend(server, "acme", "900")
    first, second = [submit(server, "chat", "acme", costs={"tokens": cost}) for cost in ["300", "50"]]
    page = open_page(server, f"task/{second}")
    why = page.get_by_role("listitem").filter(has_text="it waits for tokens of acme")
    expect(why).to_contain_text(
        f"100 of 1,000 remaining; task {first} is first in line, and needs 300; more capacity will be released at"
    )
    expect(page.get_by_text("up to 50 tokens")).to_be_visible()
    why.get_by_role("link", name=first).click()
    page.wait_for_url(f"**/#/task/{first}")
    expect(page.get_by_text("acme: needs 300 tokens")).to_be_visible()
    call(server, "SetLimit", {"limit": {"name": "tokens", "amount": "200"}})
    page.reload()
    expect(page.get_by_text("it can never fit")).to_be_visible()

    # The actual usage is recorded with the task.
    call(server, "SetLimit", {"limit": {"name": "tokens", "amount": "5000"}})
    task = claim(server, "chat")
    call(
        server,
        "CompleteTask",
        {"uuid": first, "attempt": task["attempt"], "used": {"tokens": "120"}},
    )
    page.reload()
    expect(page.get_by_text("up to 300 tokens, 120 used")).to_be_visible()


def test_fair_scheduling_and_ordering_are_configurable(start, open_page):
    server = start()
    for _ in range(2):
        uuid = submit(server, "mail", "acme")
    page = open_page(server, "queue/mail")

    def settings():
        return call(server, "GetQueue", {"queue": "mail"})["settings"]

    form = open_settings(page)
    for label in ["Group by metadata key", "Process in order"]:
        form.get_by_label(label).fill("org")
    for label in ["Fair scheduling", "Block on dead tasks", "Order by due time"]:
        form.get_by_label(label).check()
    form.get_by_role("button", name="Save changes").click()
    expect(page.get_by_text("Fair scheduling is enabled")).to_be_visible()
    page.get_by_label("Group", exact=True).fill("acme")
    page.get_by_label("Weight (0 for default)").fill("3")
    page.get_by_role("button", name="Set weight").click()
    expect(row(page, "Groups", "acme").get_by_role("cell").last).to_have_text("3")
    now = settings()
    assert now["dueOrder"]
    assert (now["fair"], now["weights"], now["orderBy"], now["deadStopsOrder"]) == (
        True,
        {"acme": "3"},
        ["org"],
        True,
    )

    first = claim(server, "mail")["uuid"]
    page.goto(f"http://127.0.0.1:{server.http_port}/#/task/{uuid}")
    expect(
        page.get_by_text(f"tasks with org=acme are processed sequentially: {first} (claimed by one) must finish first")
    ).to_be_visible()
    page.goto(f"http://127.0.0.1:{server.http_port}/#/queue/mail")
    open_settings(page).get_by_label("Process in order").fill("")
    form.get_by_role("button", name="Save changes").click()
    expect(form.get_by_role("status")).to_contain_text("Saved")
    assert "orderBy" not in settings()


def test_a_queue_is_paused_for_a_while_and_says_why(start, open_page):
    server = start()
    submit(server, "otp", "acme")
    page = open_page(server, "queue/otp")
    page.get_by_label("Pause duration").select_option("10 minutes")
    page.get_by_label("Reason").fill("provider <i>down</i>")
    page.get_by_label("Reason").press("Enter")
    expect(
        page.get_by_text(re.compile(r"Paused since .* until [\d:]+, (9|10) min left: provider <i>down</i>"))
    ).to_be_visible()
    assert call(server, "GetQueue", {"queue": "otp"})["settings"]["pauseReason"] == "provider <i>down</i>"
    page.get_by_role("link", name="Corndogs").click()
    expect(page.locator(".needs")).to_contain_text(
        re.compile(r"otp is paused \(“provider <i>down</i>”\): 1 task is waiting; until [\d:]+, .* min left")
    )
    page.get_by_role("button", name="Resume").click()
    expect(page.locator(".needs")).to_have_count(0)
    assert claim(server, "otp")


def test_a_queue_that_only_waits_for_a_limit_is_no_outage(start, open_page, clock):
    server = start(clock=clock)
    set_limit(server, name="each", queues=["chat"], by=["org"], amount="1")
    for org in ["acme", "acme", "north", "north"]:
        submit(server, "chat", org, timeout=3600)
    assert [claim(server, "chat") is None for _ in range(3)] == [False, False, True]
    page = open_page(server, "limits")
    clock.advance(90)
    page.get_by_role("link", name="Overview").click()
    chat = row(page, "Queues", "chat")
    expect(chat).to_contain_text("Throttled by the limit each (next refill: when a task finishes)")
    expect(page.get_by_text("No active incidents.")).to_be_visible()
    expect(page.locator(".needs")).to_have_count(0)
    page.get_by_role("link", name="chat", exact=True).click()
    expect(page.get_by_text("This queue is throttled by limits")).to_be_visible()

    # A claimable task shows that the workers are missing.
    submit(server, "chat", "free")
    clock.advance(600)
    page.reload()
    expect(page.get_by_text("chat is late by")).to_be_visible()
    expect(page.get_by_text("This queue is throttled by limits")).to_have_count(0)
    page.get_by_role("link", name="Corndogs").click()
    expect(page.locator(".needs")).to_contain_text("chat is late by")


def test_limit_pages_are_accessible(start, open_page):
    server = start()
    set_limit(server, **TOKENS)
    set_limit(
        server,
        name="a-name-that-is-long-enough-to-need-two-lines-on-a-phone",
        amount="3",
    )
    spend(server, BAD, "1000")
    uuid = submit(server, "chat", BAD)
    call(
        server,
        "SetQueue",
        {"queue": "chat", "groupBy": "org", "fair": True, "orderBy": ["org"]},
    )
    call(
        server,
        "PauseLimit",
        {"name": "tokens", "key": BAD_KEY, "pauseFor": "600", "reason": "unpaid"},
    )
    for screen in [{}, PHONE]:
        page = open_page(server, **screen)
        for path in [
            "limits",
            "limits/tokens",
            "limits/a-name-that-is-long-enough-to-need-two-lines-on-a-phone",
            f"task/{uuid}",
            "queue/chat",
        ]:
            page.goto(f"http://127.0.0.1:{server.http_port}/#/{path}")
            expect(page.get_by_text("tokens").or_(page.get_by_text("3 concurrent tasks")).first).to_be_visible()
            assert violations(page) == [], (path, screen)
            if screen is PHONE:
                assert page.evaluate(WIDER) == 0, path
                assert page.evaluate(LOW, LEAST_TAP) == [], path
            else:
                assert violations_in_dark_scheme(page) == [], path


def test_pause_of_all_keys_is_shown_without_waiting_tasks(start, open_page):
    server = start()
    set_limit(server, **TOKENS)
    call(server, "PauseLimit", {"name": "tokens", "pauseFor": "600", "reason": "maintenance"})
    page = open_page(server, "limits")
    expect(row(page, "Limits by key", "tokens")).to_contain_text("maintenance")
    page.get_by_role("button", name="Resume").click()
    expect(page.get_by_text("maintenance")).to_have_count(0)


def test_tiers_uncounted_claims_and_oversized_tasks_are_shown(server, open_page):
    # Only a limit on all queues exempts the tasks without its key.
    everywhere = {key: value for key, value in TOKENS.items() if key != "queues"}
    set_limit(server, **{**everywhere, "by": ["plan", "org"]}, smooth=True, tiers={"paid/*": "5000"})
    submit(server, "chat", "without-plan")
    claim(server, "chat")
    submit(server, "chat", "", metadata={"plan": "free", "org": "acme"}, costs={"tokens": "900"})
    set_limit(server, name="tokens", amount="500")
    main = open_page(server, "limits/tokens").get_by_role("main")
    for text in [
        "spread evenly, with 1 tier",
        "paid/*: 5,000",
        "1 claim without the metadata key plan or org",
        "it costs 900, and the limit for free/acme is 500",
    ]:
        expect(main).to_contain_text(text)


def test_indefinite_pauses_of_keys_and_of_the_limit_are_distinct(server, open_page):
    set_limit(server, **TOKENS)
    for key in ["acme", "north"]:
        call(server, "PauseLimit", {"name": "tokens", "key": key, "pauseFor": "-1"})
    page = open_page(server, "limits/tokens?key=acme")
    page.get_by_label("Pause duration").select_option("Until resumed")
    page.get_by_role("button", name="Pause", exact=True).click()
    expect(page.locator(".bar")).to_contain_text("Paused indefinitely.")
    page.get_by_role("button", name="Resume", exact=True).click()
    expect(page.locator(".bar")).to_have_count(0)
    page.goto(f"http://127.0.0.1:{server.http_port}/#/limits/tokens")
    expect(row(page, "Keys", "north")).to_contain_text("paused indefinitely")
    expect(page.get_by_role("button", name="Resume: acme")).to_be_visible()

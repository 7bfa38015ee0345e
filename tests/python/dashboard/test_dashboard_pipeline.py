"""The picture of a pipeline, and moves in the dashboard's rates."""

import re

import pytest
from pipeline_traffic import Traffic
from playwright.sync_api import expect
from test_dashboard_phone import PHONE, assert_fits_a_phone

MARKUP = "<img src=x onerror=alert(1)>"


@pytest.fixture
def orders(start, clock):
    """One of five attempts in `new` has failed, and no task has completed."""
    orders = Traffic(start(clock=clock))
    orders.submit("new", 4, metadata={"function": "order"})
    orders.fail("new")
    orders.move("new", MARKUP, 4)
    return orders


def test_picture_shows_the_stages_of_the_selected_period_on_a_phone(orders, clock, open_page):
    orders.move(MARKUP, "new")
    orders.move(MARKUP, "shipped", 3)
    clock.advance(20)
    page = open_page(orders.server, "queue/orders", **PHONE)
    boxes = page.get_by_role("list", name="Stages").get_by_role("listitem")
    expect(boxes).to_contain_text([re.compile("newbottleneck.*Failures20%"), "1 back to new", "Tasks rest here"])
    expect(boxes.get_by_role("link", name=MARKUP)).to_have_attribute("href", re.compile(r"#/tasks\?queue=orders&stage=%3Cimg"))
    expect(page.locator(".arrow")).to_have_count(3)
    assert_fits_a_phone(page)
    with page.expect_request(lambda it: it.url.endswith("GetPipeline") and int(it.post_data_json["since"]) < (clock.now() - 86000) * 1e9):
        page.get_by_role("region", name="Pipeline").get_by_label("Period").select_option("Last day")


def test_moves_are_successes_of_queues_functions_and_workers(orders, open_page):
    page = open_page(orders.server, "queues")
    expect(page.get_by_role("row", name="orders")).to_contain_text("20%")
    page.get_by_role("link", name="orders", exact=True).click()
    expect(page.get_by_role("region", name="Functions")).to_contain_text("20%")
    expect(page.locator(".u-legend").first).to_contain_text("Moved to another stage")
    page.get_by_role("main").get_by_role("link", name="Workers").click()
    activity = page.get_by_role("region", name="Activity")
    expect(activity.get_by_role("columnheader")).to_contain_text(["Claimed", "Completed", "Moved", "Failed"])
    expect(activity).to_contain_text("5–41–")

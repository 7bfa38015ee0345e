"""GetPipeline, `stats pipeline`, and moves in the other statistics."""

import hashlib
import json
import re
import urllib.error

import pytest
from pipeline_traffic import Traffic
from test_cli import Cli


@pytest.fixture
def orders(start, clock):
    return Traffic(start(clock=clock))


def stages(traffic, **request):
    """The stages by state, in their order, with their routes as counts by state."""
    found = traffic.call("GetPipeline", queue=traffic.queue, **request)["stages"]
    for stage in found:
        stage["routes"] = {found[it.get("stage", 0)]["state"]: int(it.get("count", 0)) for it in stage.get("routes", [])}
    return {stage["state"]: stage for stage in found}


def routes(found):
    return [(state, stage["routes"]) for state, stage in found.items()]


def flagged(found, flag):
    return [state for state, stage in found.items() if stage.get(flag)]


def test_stages_join_their_working_states_and_follow_the_tasks_order(orders):
    orders.submit("new", 6)
    orders.move("new", "paid", 6, working="charging")
    orders.fail("paid", working="packing")
    orders.move("paid", "review", 2, working="packing")
    orders.move("review", "paid")
    orders.move("paid", "boxed", 2, working="packing")
    orders.claim("paid", working="packing")
    orders.complete("boxed")
    found = stages(orders)
    assert routes(found)[:2] == [("new", {"paid": 6}), ("paid", {"review": 2, "boxed": 2})]
    assert dict(routes(found)[2:]) == {"review": {"paid": 1}, "boxed": {}}
    expected = {"workingStates": ["packing"], "waiting": "2", "running": "1", "succeeded": "4", "failed": "1", "workers": "1"}
    assert expected.items() <= found["paid"].items()
    assert found["boxed"]["completed"] == "1"


def test_stages_that_share_a_working_state_keep_their_own_routes_and_tasks(orders):
    orders.submit("new", 5)
    orders.move("new", "paid", 4, working="busy")
    orders.fail("paid", 2, working="busy")
    orders.move("paid", "boxed", 2, working="busy")
    orders.complete("boxed", working="busy")
    orders.claim("paid", 2, working="busy")
    orders.claim("new", working="busy")
    found = stages(orders)
    assert routes(found) == [("new", {"paid": 4}), ("paid", {"boxed": 2}), ("boxed", {})]
    assert [stage.get("running") for stage in found.values()] == ["1", "2", None]
    assert flagged(found, "completed") == ["boxed"]
    assert flagged(found, "sharesWorkingState") == list(found)


def test_bottleneck_is_the_stage_whose_workers_are_behind_and_never_a_resting_or_paused_one(orders, clock):
    orders.submit("new", 3)
    orders.move("new", "paid", 2)
    orders.move("paid", "shipped")
    orders.move("new", "paid")
    clock.advance(600)
    orders.submit("new")
    clock.advance(60)
    found = stages(orders)
    assert (flagged(found, "isBottleneck"), flagged(found, "isResting")) == (["paid"], ["shipped"])
    orders.call("SetQueue", queue="orders", pauseState={"state": "paid", "paused": True})
    found = stages(orders)
    assert (flagged(found, "isPaused"), flagged(found, "isBottleneck")) == (["paid"], ["new"])


def test_idle_pipeline_keeps_its_stages_and_has_no_bottleneck(orders, clock):
    orders.submit("new")
    orders.move("new", "nightly")
    orders.move("nightly", "archived")
    clock.advance(3 * 3600)
    found = stages(orders)
    assert routes(found) == [("new", {"nightly": 0}), ("nightly", {"archived": 0}), ("archived", {})]
    assert flagged(found, "isBottleneck") == []
    assert stages(orders, since=int((clock.now() - 86400) * 1e9))["new"]["routes"] == {"nightly": 1}


def test_next_tasks_lead_only_into_queues_that_the_caller_may_read(start, tmp_path):
    (tmp_path / "access").write_text(
        '[anybody]\nmay = [{ roles = ["submit", "work"], queues = ["*"] }]\n'
        + "".join(
            f'[[caller]]\nname = "{name}"\ntokens = ["sha256:{hashlib.sha256(name.encode()).hexdigest()}"]\n'
            f'may = [{{ roles = ["read"], queues = ["{queues}"] }}]\n'
            for name, queues in [("shop", "orders"), ("ops", "*")]
        )
    )
    orders = Traffic(start("--access", str(tmp_path / "access")), token="ops")
    orders.submit("new")
    orders.complete("new", nextTask={"queue": "invoices", "currentState": "draft"})
    assert routes(stages(orders, token="ops")) == [("new", {"draft": 1}), ("draft", {})]
    restricted = stages(orders, token="shop")
    assert restricted["new"]["routedElsewhere"] == "1"
    assert not re.search("invoices|draft", json.dumps(restricted))
    for queue, token, code in [("invoices", "shop", "403"), ("", "ops", "400")]:
        with pytest.raises(urllib.error.HTTPError, match=code):
            orders.call("GetPipeline", queue=queue, token=token)


def test_many_states_do_not_displace_the_stages_with_traffic(orders):
    orders.submit("new")
    orders.move("new", "paid")
    orders.complete("paid")
    orders.call("SubmitTasks", tasks=[{"queue": "orders", "currentState": f"customer-{n}"} for n in range(100)])
    response = orders.call("GetPipeline", queue="orders")
    assert (len(response["stages"]), response["hasMore"]) == (50, True)
    assert [stage["state"] for stage in response["stages"][:2]] == ["new", "paid"]


def test_table_fits_80_columns_and_counts_moves_as_successes(orders, clock):
    orders.submit("new", 4, metadata={"function": "order"})
    orders.fail("new")
    orders.move("new", "awaiting-payment", 3)
    clock.advance(120)
    orders.complete("awaiting-payment", nextTask={"queue": "mail"})
    orders.claim("new")
    orders.submit("waiting-for-the-customers-confirmation")

    def text(*command):
        return Cli(orders.server.port).run(*command, "-q", "orders").stdout.decode()

    table = text("stats", "pipeline")
    rows = r"\nnew +0 +1 .* 25%\n +3 to awaiting-payment\nawaiting-payment +2 .* 0%\n +BOTTLENECK.*\n +1 next task in mail \(submitted\)"
    assert re.search(rows, table), table
    assert re.search(r"submit to completion: p50 2.* \(the newest task completed", table), table
    assert max(map(len, table.split("\n\n")[0].splitlines())) <= 80
    for command in [["functions"], ["history"], ["history", "--function", "order"]]:
        assert re.search(r"(?ms) moved$.* 3$", text("stats", *command)), command

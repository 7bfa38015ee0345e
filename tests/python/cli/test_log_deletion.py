"""`corndogs task delete-logs` and `queue delete-logs`."""

from collections.abc import Callable
from pathlib import Path

import pytest
from servers import Cluster, Server
from test_cli import FAILED, USAGE
from test_notifications import advance_until, history, serve_webhook
from test_task_logs import Shop

# Letters only, because a cause masks words with digits.
SECRET = "swordfish"


def fail(shop: Shop, retry_after: int = -1, message: str = f"bad password {SECRET}", **fields: object) -> str:
    task = shop.call("GetNextTask", queue="q", waitMs=3000)["task"]
    details = {"stackTrace": message}
    shop.call("FailTask", uuid=task["uuid"], attempt=task["attempt"], retryAfter=retry_after, message=message, errorDetails=details, **fields)
    return task["uuid"]


def shown(shop: Shop, *uuids: str) -> str:
    """What the commands and the dashboard's calls report about these tasks and their queue."""
    commands = [("task", verb, uuid) for uuid in uuids for verb in ("get", "history", "logs")]
    printed = [shop.text(*words) for words in [*commands, ("dead", "causes", "--format", "json"), ("overview", "--history")]]
    calls = [shop.call(method, uuid=uuid) for uuid in uuids for method in ("GetTask", "GetSteps")]
    return str([printed, calls, history(shop), shop.call("ListCauses")])


def test_operator_deletes_the_logs_of_a_task_and_then_of_its_queue(server: Server, tmp_path: Path) -> None:
    shop, uuids = Shop(server.port, tmp_path), []
    for _ in range(3):
        shop.call("SubmitTask", queue="q")
        uuids.append(shop.call("GetNextTask", queue="q")["task"]["uuid"])
        shop.call("WriteTaskLogs", writes=[{"uuid": uuids[-1], "attempt": 1, "text": "secret"}])
        shop.call("FailTask", uuid=uuids[-1], attempt=1, retryAfter=-1)

    deleted = shop.run("task", "delete-logs", uuids[0])
    assert deleted.stdout == b"deleted the log of 1 attempt\n" and not deleted.stderr
    shown = shop.run("task", "logs", uuids[0])
    assert b"secret" not in shown.stdout and b"an operator has deleted it" in shown.stderr
    assert b"CORNDOGS_TASK_LOGS" not in shown.stderr

    assert b"nothing was done" in shop.run("queue", "delete-logs", "q", code=USAGE).stderr
    assert b"qq" in shop.run("queue", "delete-logs", "qq", "--yes", code=FAILED).stderr
    assert b"secret" in shop.run("task", "logs", uuids[1]).stdout
    assert shop.json("queue", "delete-logs", "q", "--yes") == {"deleted": 2, "erased": 0}
    assert b"secret" not in shop.run("task", "logs", uuids[1]).stdout


@pytest.mark.parametrize("owner", ["task", "queue"])
def test_errors_are_erased_in_dead_retrying_and_archived_tasks(server: Server, tmp_path: Path, owner: str) -> None:
    shop, uuids = Shop(server.port, tmp_path), []
    for retry_after, then in ((-1, None), (3600, None), (-1, "CancelTask")):
        shop.call("SubmitTask", queue="q")
        uuids.append(fail(shop, retry_after))
        if then:
            shop.call(then, uuid=uuids[-1])
    imported = shop.call("SubmitTask", queue="q", currentState="dead", metadata={"imported_error": SECRET})
    uuids.append(imported["task"]["uuid"])
    other = shop.call("SubmitTask", queue="other", currentState="dead", metadata={"imported_error": "kept"})["task"]
    assert all(SECRET in str(shop.call("GetTask", uuid=uuid)) for uuid in uuids) and SECRET in str(history(shop))

    targets = [("task", "delete-logs", uuid) for uuid in uuids] if owner == "task" else [("queue", "delete-logs", "q", "--yes")]
    erased = sum(shop.json(*words).get("erased", 0) for words in targets)
    assert SECRET not in shown(shop, *uuids) and erased == len(uuids)
    assert [shop.call("GetTask", uuid=uuid)["status"] for uuid in uuids] == ["dead", "retrying", "canceled", "dead"]
    assert shop.call("GetTask", uuid=other["uuid"])["task"] == other
    assert shop.json(*targets[0])["erased"] == 0


def test_deletion_fails_if_the_cluster_version_leaves_an_error(start: Callable[..., Server], tmp_path: Path) -> None:
    shop = Shop(start("--hold-version", "10").port, tmp_path)
    uuid = shop.call("SubmitTask", queue="q")["task"]["uuid"]
    shop.run("task", "delete-logs", uuid)
    fail(shop)
    assert b"errors requires cluster version 11" in shop.run("task", "delete-logs", uuid, code=FAILED).stderr


def test_copies_in_schedules_and_pauses_are_erased(server: Server, tmp_path: Path) -> None:
    shop = Shop(server.port, tmp_path)
    shop.run("limit", "set", "api", "-q", "q", "--amount", "5")
    shop.run("schedule", "set", "nightly", "--cron", "@yearly", "-q", "q")
    shop.run("schedule", "run", "nightly")
    dead = fail(shop)
    shop.call("SubmitTask", queue="q")
    pausing = fail(shop, 3600, f"throttled {SECRET}", pauseLimits=["api"])
    for uuid, command in ((dead, ("schedule", "get", "nightly")), (pausing, ("limit", "get", "api"))):
        assert SECRET in str(shop.json(*command))
        shop.run("task", "delete-logs", uuid)
        assert SECRET not in str(shop.json(*command))


def test_step_failure_is_erased_once_no_replay_needs_it(server: Server, tmp_path: Path) -> None:
    shop = Shop(server.port, tmp_path)
    shop.call("SetQueue", queue="q", payloadRetention=3600)
    uuid = shop.call("SubmitTask", queue="q")["task"]["uuid"]
    lease = {"uuid": uuid, "attempt": shop.call("GetNextTask", queue="q")["task"]["attempt"]}
    for name, caught in (("caught", []), ("uncaught", [{"name": "caught"}])):
        shop.call("BeginStep", name=name, caught=caught, **lease)
        shop.call("SaveStep", name=name, failure={"errorType": "E", "message": f"{name} {SECRET}"}, retry={"maxAttempts": 1}, value="c2VjcmV0", **lease)
    shop.call("FailTask", retryAfter=-1, failedStep="uncaught", **lease)

    shop.run("task", "delete-logs", uuid)
    steps = str(shop.call("GetSteps", uuid=uuid))
    assert f"'caught {SECRET}" in steps and f"uncaught {SECRET}" not in steps
    shop.call("CancelTask", uuid=uuid, force=True)
    assert SECRET in shown(shop, uuid)
    shop.run("task", "delete-logs", uuid)
    assert SECRET not in shown(shop, uuid)


@pytest.mark.slow
def test_secret_reaches_no_webhook_and_leaves_the_incidents_of_every_node(tmp_path: Path, clock) -> None:
    with serve_webhook() as webhook:
        cluster = Cluster(tmp_path, "--notify-url", webhook.url, clock=clock)
        try:
            leader = cluster.leader()
            shops = [Shop(port, tmp_path) for port in cluster.ports]
            follower, uuids = shops[leader - 1], []
            for message in (f"bad password {SECRET}", f"bad password {SECRET}", "no route"):
                follower.call("SubmitTask", queue="q")
                uuids.append(fail(follower, message=message))
            advance_until(clock, webhook.events)
            follower.call("CancelTask", uuid=uuids[0])
            assert all(SECRET in str(history(shop)) for shop in shops)
            assert SECRET not in str(webhook.bodies())

            for uuid in uuids[:2]:
                follower.run("task", "delete-logs", uuid)
            assert SECRET not in shown(shops[leader], *uuids)
            assert all(SECRET not in str(history(shop)) and "no route" in str(history(shop)) for shop in shops)
            follower.call("CancelTasks", target={"filter": {"currentState": "dead"}})
            advance_until(clock, lambda: "failing resolved" in webhook.events())
            assert SECRET not in str([webhook.bodies(), history(follower)])
        finally:
            cluster.stop()

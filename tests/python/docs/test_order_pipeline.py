"""Runs the gRPC guide's own code. CORNDOGS_TEST_PIPELINES selects the examples instead, which need Java and PHP."""

import base64
import json
import os
import re
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pytest
from order_pipeline import Pipeline, Session, call
from polling import PATIENCE, until
from proxy import Proxy
from servers import ROOT, Server, metric

# An order that no worker finishes during a test.
MANY_ITEMS = [f"item{number}" for number in range(2000)]


@pytest.fixture(scope="module", params=os.environ.get("CORNDOGS_TEST_PIPELINES", "python").split())
def pipeline(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Pipeline:
    return Pipeline(request.param, tmp_path_factory.mktemp(request.param))


@pytest.fixture
def shop(pipeline: Pipeline, server: Server, tmp_path: Path) -> Iterator[Session]:
    session = Session(pipeline, f"127.0.0.1:{server.port}", tmp_path / "log")
    yield session
    session.close()
    print(session.log.read_text(encoding="utf-8"))


def get_task(shop: Session, uuid: str) -> dict[str, Any]:
    return call(shop.address, "GetTask", uuid=uuid)["task"]


def wait_for_state(shop: Session, uuid: str, state: str) -> dict[str, Any]:
    until(lambda: get_task(shop, uuid)["currentState"] == state, f"the state {state}")
    return get_task(shop, uuid)


def history(shop: Session, uuid: str) -> list[str]:
    """Each change of the task's state, without checkpoints."""
    transitions = call(shop.address, "GetTaskHistory", uuid=uuid)["transitions"]
    return [f"{it['kind']} {it['toState']}" for it in transitions if it.get("fromState") != it["toState"]]


def submit_paid(shop: Session, order_id: str, items: list[str], **fields: Any) -> str:
    payload = base64.b64encode(json.dumps({"id": order_id, "items": items, "packed": 0}).encode()).decode()
    return call(shop.address, "SubmitTask", queue="orders", currentState="paid", payload=payload, **fields)["task"][
        "uuid"
    ]


def checkpoint(task: dict[str, Any]) -> int:
    return json.loads(base64.b64decode(task["payload"]))["packed"]


def test_documented_commands_complete_one_order_and_make_the_other_a_dead_letter(shop: Session) -> None:
    shop.start(f"{shop.pipeline.demonstration}wait")
    until(lambda: shop.printed("notified"), "the receipt")
    accepted, declined = shop.printed("")[:2]
    receipt = call(shop.address, "GetTask", uuid=accepted)["nextUuid"]
    wait_for_state(shop, receipt, "completed")
    assert wait_for_state(shop, declined, "dead")["lastError"] == "card declined"

    work = shop.printed("charged") + shop.printed("packed") + shop.printed("notified")
    assert work == ["charged 4711", "packed 4711 book", "packed 4711 lamp", "notified 4711"]
    assert history(shop, accepted) == [
        "submitted new",
        "claimed charging",
        "updated paid",
        "claimed packing",
        "completed completed",
    ]
    assert history(shop, receipt) == ["submitted unsent", "claimed sending", "completed completed"]
    assert history(shop, declined) == ["submitted new", "claimed charging", "failed dead"]
    assert get_task(shop, accepted)["claimTimeout"] == get_task(shop, receipt)["claimTimeout"] == "30"

    shop.close()
    *dead_letter_scripts, statistics_script = shop.pipeline.later_scripts
    statistics = shop.run(statistics_script).splitlines()
    assert "charging: 0 tasks, 0 completed, 1 failed" in statistics
    assert "packing: 0 tasks, 1 completed, 0 failed" in statistics
    assert "dead: 1 tasks, 0 completed, 0 failed" in statistics
    for script in dead_letter_scripts:
        assert "card declined" in shop.run(script)
        assert "requeued new" in history(shop, declined)


def test_repeated_submit_of_an_order_creates_one_task(shop: Session) -> None:
    assert shop.submit("1", "book") == shop.submit("1", "book")
    assert call(shop.address, "GetTaskStateCounts", queue="orders")["stateCounts"] == {"new": "1"}


def test_failing_stage_is_retried_in_its_own_state_until_the_task_is_dead(shop: Session) -> None:
    not_json = base64.b64encode(b"[").decode()
    uuid = call(shop.address, "SubmitTask", queue="orders", currentState="paid", payload=not_json, maxAttempts=2)[
        "task"
    ]["uuid"]
    shop.start_worker("pack")
    assert wait_for_state(shop, uuid, "dead")["lastError"]
    assert history(shop, uuid) == ["submitted paid", "claimed packing", "failed paid", "claimed packing", "failed dead"]


def test_sigterm_releases_the_task_and_the_next_worker_resumes_at_its_checkpoint(shop: Session) -> None:
    uuid = submit_paid(shop, "1", MANY_ITEMS, priority=7)
    worker = shop.start_worker("pack")
    until(lambda: shop.printed("packed"), "the first item")
    worker.terminate()
    # The JVM reports the signal even after a graceful shutdown.
    assert worker.wait(PATIENCE) in (0, 128 + signal.SIGTERM)
    released = get_task(shop, uuid)
    assert history(shop, uuid) == ["submitted paid", "claimed packing", "released paid"]
    assert (released["priority"], released.get("failedAttempts")) == ("7", None)
    assert checkpoint(released) == len(shop.printed("packed"))

    shop.start_worker("pack")
    until(lambda: len(shop.printed("packed")) > checkpoint(released), "the next item")
    packed = shop.printed("packed")
    assert packed == [f"packed 1 {item}" for item in MANY_ITEMS[: len(packed)]]


@pytest.mark.parametrize(
    ("stage", "queue", "state", "printed"), [("charge", "orders", "new", "charged"), ("notify", "receipts", "unsent", "notified")]
)
def test_busy_worker_makes_one_call_per_task_and_holds_none_after_sigterm(
    shop: Session, server: Server, stage: str, queue: str, state: str, printed: str
) -> None:
    payload = base64.b64encode(json.dumps({"id": "1", "items": []}).encode()).decode()
    call(shop.address, "SubmitTasks", tasks=[{"queue": queue, "currentState": state, "payload": payload}] * 1000)
    worker = shop.start_worker(stage)
    until(lambda: len(shop.printed(printed)) >= 20, "20 tasks")
    worker.terminate()
    assert worker.wait(PATIENCE) in (0, 128 + signal.SIGTERM)

    done = len(shop.printed(printed))
    counts = call(shop.address, "GetTaskStateCounts", queue=queue)["stateCounts"]
    assert counts == {state: str(1000 - done)} | ({"paid": str(done)} if stage == "charge" else {})
    assert metric(server.http_port, 'corndogs_call_seconds_count{method="GetNextTask"}') == 1
    # Only a slow call is followed by a heartbeat. Without any, the metric is not a number.
    assert not metric(server.http_port, 'corndogs_call_seconds_count{method="ExtendTask"}') > done / 2


def test_worker_does_not_start_a_task_that_arrives_late_and_was_canceled(shop: Session, server: Server) -> None:
    worker = shop.start_worker("notify")
    until(lambda: metric(server.http_port, "corndogs_waiting_claims") == 1, "a waiting claim")
    worker.send_signal(signal.SIGSTOP)
    uuid = call(shop.address, "SubmitTask", queue="receipts", currentState="unsent")["task"]["uuid"]
    wait_for_state(shop, uuid, "sending")
    call(shop.address, "CancelTask", uuid=uuid)
    time.sleep(1)  # The guide's threshold, on the worker's own clock.
    worker.send_signal(signal.SIGCONT)
    until(lambda: "lease lost" in shop.log.read_text(encoding="utf-8"), "the worker's warning")
    assert not shop.printed("notified")


def test_worker_drops_a_task_whose_lease_expired_or_that_was_canceled(shop: Session) -> None:
    uuid = submit_paid(shop, "1", MANY_ITEMS, claimTimeout=600)
    shop.start_worker("pack")
    until(lambda: checkpoint(get_task(shop, uuid)), "a checkpoint")
    assert call(shop.address, "CleanUpTimedOut", atTime=time.time_ns() + 3600 * 10**9) == {"timedOut": "1"}
    until(lambda: get_task(shop, uuid)["attempt"] == "2", "the second attempt")
    assert history(shop, uuid) == ["submitted paid", "claimed packing", "timed_out paid", "claimed packing"]

    following = submit_paid(shop, "2", ["book"])
    call(shop.address, "CancelTask", uuid=uuid)
    wait_for_state(shop, following, "completed")
    assert shop.log.read_text(encoding="utf-8").count("lease lost") == 2
    assert call(shop.address, "GetTaskStateCounts", queue="receipts")["stateCounts"] == {"unsent": "1"}


def test_worker_continues_after_the_server_was_killed(shop: Session, server: Server) -> None:
    shop.start_worker("pack")
    wait_for_state(shop, submit_paid(shop, "1", ["book"]), "completed")
    server.process.kill()
    server.process.wait()
    server.start_again()
    wait_for_state(shop, submit_paid(shop, "2", ["lamp"]), "completed")
    assert shop.printed("packed") == ["packed 1 book", "packed 2 lamp"]


@pytest.mark.slow
def test_worker_whose_connection_goes_silent_receives_its_claim_within_the_lease(shop: Session, server: Server) -> None:
    with Proxy(server.port) as proxy:
        shop.options["env"]["CORNDOGS_ADDRESS"] = proxy.address
        shop.start_worker("pack")
        until(lambda: metric(server.http_port, "corndogs_waiting_claims") == 1, "a waiting claim")
        proxy.silence()
        uuid = submit_paid(shop, "1", ["book"], claimTimeout=30, maxAttempts=1)
        until(lambda: get_task(shop, uuid)["currentState"] in ("completed", "dead"), "the end of the task")
        assert history(shop, uuid) == ["submitted paid", "claimed packing", "completed completed"]
        assert shop.printed("") == ["packed 1 book"]


def test_request_above_default_retry_buffers_is_retried(pipeline: Pipeline, tmp_path: Path) -> None:
    if "php" in pipeline.submit_command:
        pytest.skip("optional: HTTP has no retry buffer")
    sizes: list[int] = []

    def fail_first(request: bytes, context: grpc.ServicerContext) -> bytes:
        sizes.append(len(request))
        if len(sizes) == 1:
            context.abort(grpc.StatusCode.UNAVAILABLE, "the node is starting")
        return b""

    methods = {"SubmitTask": grpc.unary_unary_rpc_method_handler(fail_first)}
    handler = grpc.method_handlers_generic_handler("corndogs.v1alpha1.CorndogsService", methods)
    node = grpc.server(ThreadPoolExecutor(1), [handler])
    shop = Session(pipeline, f"127.0.0.1:{node.add_insecure_port('127.0.0.1:0')}", tmp_path / "log")
    node.start()
    try:
        # JSON needs six bytes for this character, so the command line stays within the system's limit.
        shop.submit("1", *["$(head -c 100000 /dev/zero | tr '\\0' '\\1')"] * 2)
    finally:
        node.stop(None).wait()
    assert sizes[0] == sizes[1] > 2**20


def test_keepalive_ends_a_silent_connection_before_any_deadline() -> None:
    """gRPC retries a call whose connection has closed, but not one whose deadline has passed."""
    guide = (ROOT / "docs/guides/grpc.md").read_text(encoding="utf-8")
    options = {name: int(value) for name, value in re.findall(r'\("grpc\.([\w.]+)", ([\d_]+)\)', guide)}
    # Otherwise, grpcio stops pinging after two pings in a long poll.
    assert options["http2.max_pings_without_data"] == 0
    timeout_ms = max(options["keepalive_timeout_ms"], options["http2.ping_timeout_ms"])
    detection_s = (options["keepalive_time_ms"] + timeout_ms) / 1000
    for entry in json.loads((ROOT / "proto/service-config.json").read_text(encoding="utf-8"))["methodConfig"]:
        if policy := entry.get("retryPolicy"):
            timeout_s, backoff_s = (float(it.removesuffix("s")) for it in (entry["timeout"], policy["maxBackoff"]))
            assert timeout_s > detection_s + backoff_s, entry["name"]

"""Rows of the contract about misconfiguration, failures and diagnostics."""

import re
import signal
import time

import pytest
from features import needs
from gateway import Gateway
from grpc import StatusCode
from harness import Refused, until

WAIT = {"do": "wait"}
BLOCK = {"do": "block"}
RETURN = {"do": "return", "value": 7}
FAIL = {"do": "fail", "text": "no mail", "cause": "no route"}


def row_33_an_address_may_be_a_url(trial):
    adapter = trial.adapter(f"http://{trial.address}/")
    assert adapter.do("open") == [trial.address]
    adapter.do("submit", function="act", arguments={"steps": []}, queue=trial.queue)
    # In Rust, TLS is a Cargo feature, which the adapter lacks.
    if trial.client != "rust":
        assert adapter.do("open", addresses=[f"https://{trial.address}"]) == [trial.address]
    with pytest.raises(Refused):
        adapter.do("open", addresses=[f"ftp://{trial.address}"])


def row_34_a_worker_with_a_wrong_token_logs_it_and_retries(trial):
    gate = trial.gate()
    gate.refuse = lambda call: StatusCode.UNAUTHENTICATED
    worker = trial.worker(gate.address)
    worker.logs("refused by the test: UNAUTHENTICATED")
    gate.refuse = lambda call: None
    trial.ends(trial.submit())


def row_35_a_hung_handler_fails_at_its_time_limit_and_frees_its_slot(trial):
    worker = trial.worker(time_limit_s=1)
    hung = trial.submit({"do": "stay"}, maxAttempts=1)
    assert "time limit" in trial.ends(hung, "dead")["task"]["lastError"]
    assert "still running" not in worker.log()
    trial.ends(trial.submit())
    worker.logs("still running")


@needs("time_limit")
def row_35_a_blocking_handler_fails_at_its_time_limit(trial):
    trial.worker(time_limit_s=1)
    assert "time limit" in trial.ends(trial.submit(BLOCK, maxAttempts=1), "dead")["task"]["lastError"]


def row_35_an_abandoned_attempt_is_not_delivered_again(trial):
    def extend_only_on_the_server(request):
        request.ClearField("acts")
        if request.HasField("hello"):
            request.hello.claim.override_timeout = 600
        return request

    def take_no_reports(response):
        for task in response.tasks:
            task.reports_handler = False
        return response

    gate = trial.gate()
    gate.ask, gate.answer = extend_only_on_the_server, take_no_reports
    between = trial.proxy(gate.port)
    worker = trial.worker(between.address, lease_s=2, time_limit_s=3, grace_s=600)
    uuid = trial.submit({"do": "stay"})
    worker.logs("still running")
    worker.wait("begun", trial.submit())
    before = len(gate.streams())
    between.cut()
    until(lambda: len(gate.streams()) > before, "the next hello")
    assert uuid in [lease.uuid for lease in gate.streams()[before].hello.held]


def row_35_a_time_limit_ends_a_lease_that_only_the_worker_considers_expired(trial):
    def drop_heartbeats(request):
        kept = [act for act in request.acts if not act.HasField("extend")]
        request.ClearField("acts")
        request.acts.extend(kept)
        if request.HasField("hello"):
            request.hello.claim.override_timeout = 600
        return request

    gate = trial.gate()
    gate.ask = drop_heartbeats
    trial.worker(gate.address, lease_s=2, time_limit_s=3, grace_s=600)
    uuid = trial.submit({"do": "stay"})
    until(lambda: "time limit" in trial.task(uuid)["task"].get("lastError", ""), "the failure")


@needs("lifecycle")
def row_36_a_duplicate_signal_keeps_the_grace_period(trial):
    worker = trial.worker(grace_s=600)
    uuid = trial.submit(WAIT, RETURN)
    worker.wait("begun", uuid)
    # The pause keeps the kernel from merging the two signals.
    for pause_s in (0.05, 1):
        worker.process.send_signal(signal.SIGINT)
        time.sleep(pause_s)
    assert not worker.of("cancelled")
    worker.begin("go")
    assert trial.result(uuid) == 7
    assert worker.ended() == 0


def row_37_a_gateways_retry_after_is_honoured(trial):
    """Python's gRPC library hides the header, so that client passes with a fixed delay of 5 s."""
    gateways = [trial.enter_context(Gateway(status, "2")) for status in (429, 503)]
    for gateway in gateways:
        trial.adapter(gateway.address).begin("submit", function="act", arguments={"steps": []}, queue=trial.queue)
    for gateway in gateways:
        until(lambda gateway=gateway: len(gateway.times) > 1, "the second request")
        assert gateway.times[1] - gateway.times[0] > 1.9


@needs("throttle")
def row_38_only_failures_count_towards_the_last_attempt(trial):
    worker = trial.worker()
    # A Retry-After date in the past gives a negative delay.
    throttled = {"do": "refuse", "limit": "provider", "s": -5, "times": 1}
    trial.ends(trial.submit(throttled, FAIL, maxAttempts=2, retryBackoff={"initial": 1}), "dead")
    until(lambda: len(worker.of("begun")) == 3, "three attempts")
    assert [event["last"] for event in worker.of("begun")] == [False, False, True]


def row_39_a_permanently_rejected_completion_is_not_retried(trial):
    queue = f"{trial.queue}-next"
    trial.worker()
    task = trial.ends(trial.submit({"do": "next", "queue": queue, "times": 100}, maxAttempts=25), "dead")["task"]
    assert task["attempt"] == "1"
    assert "metadata" in task["lastError"]


def row_40_a_result_after_the_grace_period_is_sent(trial):
    worker = trial.worker(grace_s=1)
    uuid = trial.submit(BLOCK, RETURN)
    worker.wait("begun", uuid)
    worker.process.terminate()
    time.sleep(2)
    worker.begin("go")
    assert trial.result(uuid) == 7


def row_40_a_result_outlasts_an_outage_longer_than_its_lease(trial):
    between = trial.proxy()
    worker = trial.worker(between.address, lease_s=2)
    uuid = trial.submit(BLOCK, RETURN, retryBackoff=None)
    worker.wait("begun", uuid)
    between.close()
    worker.do("go")
    until(lambda: not trial.task(uuid).get("isInFlight"), "the timeout")
    between.reopen()
    assert trial.result(uuid) == 7
    assert len(worker.of("begun")) == 1


@needs("stream")
def row_40_a_resent_result_outlasts_a_timeout_that_the_worker_has_not_noticed(trial):
    gate = trial.gate()
    gate.ask = lambda request: None if any(act.HasField("complete") for act in gate.acts()) else request
    between = trial.proxy(gate.port)
    worker = trial.worker(between.address, lease_s=600)
    uuid = trial.submit(RETURN, retryBackoff=None)
    until(lambda: any(act.HasField("complete") for act in gate.acts()), "the completion")
    between.close()
    # A lease starts before its task arrives, so it also ends earlier than the worker expects.
    trial.call("CleanUpTimedOut", queue=trial.queue, atTime=str(time.time_ns() + 3600 * 10**9))
    between.port = trial.server.port
    between.reopen()
    assert trial.ends(uuid)["task"]["attempt"] == "1"
    assert len(worker.of("begun")) == 1


def row_40_a_result_after_an_unconfirmed_lease_is_sent(trial):
    gate = trial.gate()

    def drop_heartbeats(request):
        kept = [act for act in request.acts if not act.HasField("extend")]
        request.ClearField("acts")
        request.acts.extend(kept)
        return request

    gate.ask = drop_heartbeats
    worker = trial.worker(gate.address, lease_s=3)
    uuid = trial.submit(BLOCK, RETURN)
    worker.wait("begun", uuid)
    trial.call("ExtendTask", uuid=uuid, attempt=1, timeout=600)
    time.sleep(4)
    worker.do("go")
    assert trial.result(uuid) == 7
    assert len(worker.of("begun")) == 1


@needs("stream")
def row_41_each_server_warning_is_logged_once(trial):
    gate = trial.gate()
    warnings = ["second warning", "first warning", "first warning"]

    def warn(response):
        for answer in response.answers:
            answer.warnings.extend([warnings.pop()] if warnings else [])
        return response

    gate.answer = warn
    worker = trial.worker(gate.address)
    for _ in range(3):
        trial.ends(trial.submit())
    worker.logs("second warning")
    assert worker.log().count("first warning") == 1


def row_42_a_failure_has_its_type_and_stack_trace(trial):
    trial.worker()
    found = trial.ends(trial.submit({**FAIL, "text": "ü" * 20_000}, maxAttempts=1), "dead")
    details = found["errorDetails"]
    assert details["errorType"]
    assert len(details.get("stackTrace", "").encode()) <= 8192
    # In Go and Rust, only a panic has a stack.
    if trial.client in ("python", "typescript"):
        assert re.fullmatch(r"[^/:][^:]* in \S.*", details["location"])
        assert details["location"].partition(" in ")[0] in details["stackTrace"]


@needs("lifecycle", "stream", "polling")
def row_43_a_worker_describes_itself(trial):
    gate = trial.gate()
    gate.reject_streams()
    trial.worker(gate.address, concurrency=3)
    trial.ends(trial.submit())
    stream, claim = gate.of("Work")[0].metadata, gate.of("GetNextTask", "GetNextTasks")[0].metadata
    for headers in (stream, claim):
        assert re.fullmatch(rf"{trial.client}/\d+\.\d+\.\d+\S*", headers["corndogs-client"])
        assert headers["corndogs-slots"] == "3"
    assert stream["corndogs-instance"] == claim["corndogs-instance"] != ""

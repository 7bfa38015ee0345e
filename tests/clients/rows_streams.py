"""Rows of the contract about the way between a worker and its server. The longest come first."""

import threading
import time
from uuid import uuid4

from features import needs
from grpc import StatusCode
from harness import until

from corndogs_client._proto import corndogs_pb2 as pb

WAIT = {"do": "wait"}


@needs("stream")
def row_14_a_silent_node_is_left(trial):
    gate = trial.gate()
    trial.worker(gate.address)
    trial.ends(trial.submit())
    gate.answer = lambda response: None
    until(lambda: len(gate.streams()) > 1, "the next hello", 60)
    gate.answer = lambda response: response
    trial.ends(trial.submit())


def row_03_a_silent_link_is_left(trial):
    gate = trial.gate()
    between = trial.proxy(gate.port)
    calls, worker = trial.adapter(between.address), trial.worker(between.address)
    trial.ends(trial.submit())
    task = {"function": "act", "arguments": {"steps": []}, "queue": trial.queue}
    calls.do("submit", **task)
    other = trial.submit(queue=f"{trial.queue}-other")
    waiting = calls.begin("result", uuid=other, timeout_s=60)
    until(lambda: gate.of("GetTask"), "the wait at the server")

    between.silence()
    began = time.monotonic()
    submitting = calls.begin("submit", **task)
    held = trial.call("GetNextTask", queue=f"{trial.queue}-other")["task"]
    trial.call("CompleteTask", uuid=other, attempt=held["attempt"], result="Nw==")
    uuid = trial.submit()
    # 15 s, and one more try on a busy machine.
    worker.wait("begun", uuid, 22)
    submitting(max(began + 22 - time.monotonic(), 1))
    assert waiting(max(began + 22 - time.monotonic(), 1)) == 7


@needs("stream")
def row_12_handlers_go_on_after_a_cut(trial):
    gate = trial.gate()
    between = trial.proxy(gate.port)
    worker = trial.worker(between.address)
    uuid = trial.submit(WAIT)
    worker.wait("begun", uuid)
    between.cut()
    until(lambda: len(gate.streams()) > 1, "the next stream")
    first, second = (stream.hello for stream in gate.streams()[:2])
    assert first.session == second.session != ""
    assert [(lease.uuid, lease.attempt) for lease in second.held] == [(uuid, 1)]
    worker.do("go")
    trial.ends(uuid)
    assert len(worker.of("begun")) == 1
    assert not worker.of("cancelled")


@needs("stream")
def row_13_acts_without_an_answer_are_sent_again(trial):
    gate = trial.gate()
    between = trial.proxy(gate.port)
    worker = trial.worker(between.address)
    spoiled = {}

    def spoil(response):
        """Loses the answer to a task's completion, or says that it wasn't done."""
        completed = {act.id: act.complete.uuid for act in gate.acts()}
        for answer in response.answers:
            code = spoiled.pop(completed[answer.id], StatusCode.OK)
            if code is None:
                return None
            answer.code = answer.code or code.value[0]
        return response

    trial.ends(trial.submit())
    gate.answer = spoil
    for code in (None, StatusCode.UNAVAILABLE, StatusCode.UNKNOWN):
        before = len(gate.streams())
        uuid = str(uuid4())
        spoiled[uuid] = code
        trial.submit(uuid=uuid)
        until(lambda: not spoiled, "the completion")
        if code is None:
            between.cut()
        until(lambda before=before: len(gate.streams()) > before, f"another stream after {code}")
        assert uuid in [act.complete.uuid for act in gate.streams()[before].requests[0].acts]
        trial.ends(uuid)
        # The slot is free again.
        trial.ends(trial.submit())
        assert trial.history(uuid) == ["submitted", "claimed", "completed"]
        assert len(worker.of("begun", uuid)) == 1


@needs("stream")
def row_14_a_node_that_leaves_is_left(trial):
    gate = trial.gate()
    worker = trial.worker(gate.address)
    leaving = []

    def leave(response):
        response.is_leaving = bool(leaving and leaving.pop())
        return response

    gate.answer = leave
    uuid = trial.submit(WAIT)
    worker.wait("begun", uuid)
    leaving.append(True)
    # Something that the node has to answer.
    trial.call("CancelTask", uuid=uuid)
    until(lambda: len(gate.streams()) > 1, "the next hello")
    trial.ends(trial.submit())


@needs("polling")
def row_15_without_streams_it_goes_on_with_calls(trial):
    gate = trial.gate()
    gate.reject_streams()
    trial.worker(gate.address)
    for _ in range(2):
        trial.ends(trial.submit())


@needs("polling")
def row_15_a_heartbeat_does_not_download_the_payload(trial):
    gate, extended = trial.gate(), []

    def record(data):
        extended.append(pb.ExtendTaskResponse.FromString(data).task)
        return data

    gate.rewrite_response["ExtendTask"] = record
    gate.reject_streams()
    worker = trial.worker(gate.address, lease_s=6)
    uuid = trial.submit(WAIT)
    worker.wait("begun", uuid)
    until(lambda: len(extended) > 1, "two heartbeats")
    assert {(task.uuid, task.payload) for task in list(extended)} == {(uuid, b"")}
    worker.do("go")
    trial.ends(uuid)


@needs("polling")
def row_15_a_worker_polls_behind_a_proxy_that_buffers_requests(trial):
    gate, has_ended = trial.gate(), threading.Event()
    trial.callback(has_ended.set)
    # Such a proxy waits for the end of the request, which a stream never reaches.
    gate.refuse = lambda call: StatusCode.UNAVAILABLE if call.method == "Work" and has_ended.wait() else None
    trial.worker(gate.address)
    trial.ends(trial.submit())


# The gate itself accepts the streams of the clients that speak JSON, and Python needs a proxy that forwards gRPC.
row_15_a_worker_polls_behind_a_proxy_that_buffers_requests.clients = {"rust", "cli"}


@needs("stream")
def row_16_a_refusal_at_the_start_ends_the_worker(trial):
    gate = trial.gate()
    for code in (StatusCode.INVALID_ARGUMENT, StatusCode.PERMISSION_DENIED):
        gate.refuse = lambda call, code=code: code
        worker = trial.worker(gate.address)
        assert worker.ended() > 0
        assert f"refused by the test: {code.name}" in worker.log()


@needs("stream")
def row_16_a_later_refusal_is_said_and_passes(trial):
    gate = trial.gate()
    between = trial.proxy(gate.port)
    worker = trial.worker(between.address)
    trial.ends(trial.submit())
    for code in (StatusCode.PERMISSION_DENIED, StatusCode.INVALID_ARGUMENT):
        gate.refuse = lambda call, code=code: code
        between.cut()
        worker.logs(f"refused by the test: {code.name}")
        gate.refuse = lambda call: None
        trial.ends(trial.submit())


@needs("polling")
def row_17_a_late_claim_is_extended_first(trial):
    gate = trial.gate()
    lost = [StatusCode.UNAVAILABLE]
    uuid = trial.submit()

    def refuse(call):
        return StatusCode.UNIMPLEMENTED if call.method == "Work" else None

    def lose(call):
        """The server has claimed the task, which is canceled before the answer to the next try comes."""
        if call.method not in ("GetNextTask", "GetNextTasks") or not lost:
            return None
        trial.call("CancelTask", uuid=uuid)
        return lost.pop()

    gate.refuse, gate.lose = refuse, lose
    worker = trial.worker(gate.address)
    until(lambda: not lost, "the first claim")
    trial.ends(trial.submit())
    assert not worker.of("begun", uuid)

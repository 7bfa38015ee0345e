"""Rows of the contract about rejections: the server's reasons, and the HTTP statuses of gateways."""

import pytest
from features import needs
from gateway import LOCATION, Gateway
from grpc import StatusCode
from harness import Refused, until
from rows_steps import step
from rows_tasks import LONG_LEASE_S, WAIT

TASK = {"function": "act", "arguments": {"steps": []}}


def rejection(adapter, queue, **options):
    with pytest.raises(Refused) as refused:
        adapter.do("submit", **TASK, queue=queue, **options)
    return refused.value


def row_67_an_error_has_the_servers_reason(trial):
    adapter = trial.adapter()
    uuid = trial.submit()
    trial.call("SetQueue", queue=trial.queue, maxWaiting=1)
    assert rejection(adapter, f"{trial.queue}-other", uuid=uuid).reason == "uuid_taken"
    outcomes = adapter.do("submit_concurrently", submits=[{**TASK, "queue": trial.queue}] * 20)
    assert {outcome["error"].get("reason") for outcome in outcomes} == {"queue_full"}


def row_67_a_lost_lease_is_recognized_whatever_the_message(trial):
    gate = trial.gate()

    def reword(response):
        response.ClearField("lost")
        for answer in response.answers:
            answer.message = answer.message.replace("lease is no longer valid", "cluster version is irrelevant")
        return response

    gate.answer = reword
    worker = trial.worker(gate.address, concurrency=2, lease_s=LONG_LEASE_S, grace_s=600)
    for last in (step("a"), {"do": "next", "queue": f"{trial.queue}-next"}):
        uuid = trial.submit(WAIT, last)
        worker.wait("begun", uuid)
        # The message names the new holder.
        trial.take_away(uuid, worker="conversion")
    worker.do("go")
    worker.process.terminate()
    assert worker.ended() == 0
    assert not any(act.fail.retry_after < 0 for act in gate.acts())


@needs("stream")
def row_67_a_full_disk_delays_a_completion_without_a_reconnect(trial):
    gate = trial.gate()
    rejected, unanswered = [], set()

    def withhold(request):
        for act in request.acts:
            if (uuid := act.complete.uuid) and len(rejected) < 2:
                rejected.append(uuid)
                unanswered.add(act.id)
                act.extend.uuid = uuid
        return request

    def reject(response):
        for answer in response.answers:
            if answer.id in unanswered:
                unanswered.remove(answer.id)
                answer.code, answer.reason, answer.message = StatusCode.UNAVAILABLE.value[0], "disk_full", "no space"
        return response

    gate.ask, gate.answer = withhold, reject
    trial.worker(gate.address)
    trial.ends(trial.submit(maxAttempts=1))
    assert (len(rejected), len(gate.streams())) == (2, 1)


def protocols(trial):
    """Python repeats a rejected HTTP/1.1 request over gRPC, in case the gateway passes on nothing else."""
    return 2 if trial.client == "python" else 1


def row_68_a_gateways_permanent_status_fails_immediately(trial):
    gateway = trial.enter_context(Gateway(400))
    adapter = trial.adapter(gateway.address)
    for status in (301, 308, 400, 401, 403, 404, 405, 413, 422, 431, 501, 505):
        gateway.status, gateway.times = status, []
        adapter.do("open")
        error = rejection(adapter, trial.queue)
        assert str(status) in str(error).replace(gateway.address, "")
        assert len(gateway.times) <= protocols(trial), status
        assert error.kind != "unavailable"
        assert error.kind == "invalid" or status not in (301, 308, 400, 422)
        assert LOCATION in str(error) or status >= 400


def row_68_a_gateways_temporary_status_is_retried(trial):
    gateway = trial.enter_context(Gateway(422))
    gateway.first_statuses = [408, 425, 500, 502, 504]
    assert rejection(trial.adapter(gateway.address), trial.queue).kind == "invalid"
    assert 6 <= len(gateway.times) <= 6 * protocols(trial)


@needs("polling")
def row_68_a_running_worker_survives_any_status(trial):
    gateway = trial.enter_context(Gateway(502))
    gateway.first_statuses = [308, 400, 413, 404, 404, 403]
    between = trial.proxy()
    trial.worker(between.address)
    trial.ends(trial.submit())
    between.port = gateway.server_address[1]
    between.cut()
    until(lambda: len(gateway.times) > 6, "a request after the last status")
    between.port = trial.server.port
    between.cut()
    trial.ends(trial.submit())

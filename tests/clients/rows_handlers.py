"""Rows of the contract about handler reports. `tests/applications` combines them with faults."""

import signal
import time

from features import needs
from harness import until
from rows_tasks import WAIT


@needs("lifecycle", "stream", "handler_reports")
def row_83_a_receipt_extends_a_lease_whose_delivery_was_slow(trial):
    def drop_heartbeats(request):
        kept = [act for act in request.acts if act.extend.only_handler]
        request.ClearField("acts")
        request.acts.extend(kept)
        if request.HasField("hello"):
            request.hello.claim.override_timeout = 600
        return request

    def delay_tasks(response):
        time.sleep(5 if response.tasks else 0)
        return response

    gate = trial.gate()
    gate.ask, gate.answer = drop_heartbeats, delay_tasks
    trial.worker(gate.address, lease_s=10)
    uuid = trial.submit(WAIT)
    until(lambda: trial.task(uuid)["task"].get("timeout") == "10", "the extension")


@needs("library", "handler_reports")
def row_83_a_frozen_worker_loses_a_reserved_task_without_starting_it(trial):
    frozen = trial.worker(lease_s=600, concurrency=4)
    trial.ends(trial.submit())
    frozen.process.send_signal(signal.SIGSTOP)
    uuid = trial.submit(maxAttempts=1)
    until(lambda: trial.task(uuid)["task"].get("attempt"), "the claim")
    other = trial.worker()
    trial.ends(uuid)

    other.process.terminate()
    assert other.ended() == 0
    frozen.process.send_signal(signal.SIGCONT)
    frozen.wait("begun", trial.submit())
    assert not frozen.of("begun", uuid)

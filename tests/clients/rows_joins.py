"""Rows of the contract about joins: failed parts, and absent results."""

import base64

from harness import Trial
from rows_lookups import claimed

DIES = {"retryAfter": "-1", "message": "declined"}


def join(trial: Trial, client, *parts: str, **options: str) -> str:
    queue = f"{trial.queue}-join"
    return client.do("submit", function="act", arguments={"steps": []}, queue=queue, after=parts, **options)


def completed(trial: Trial, result: bytes | None, **fields: bool) -> str:
    request = {} if result is None else {"result": base64.b64encode(result).decode()}
    return claimed(trial, "CompleteTask", request, **fields)


def row_117_a_join_runs_after_a_failed_part_only_on_request(trial: Trial) -> None:
    client, dead, canceled = trial.adapter(), claimed(trial, "FailTask", DIES), claimed(trial, "CancelTask")
    for options, statuses in [
        ({}, ["blocked", "dead"]),
        ({"if_part_fails": "cancel"}, ["canceled", "canceled"]),
        ({"if_part_fails": "run"}, ["waiting", "waiting"]),
    ]:
        assert [trial.task(join(trial, client, part, **options))["status"] for part in (dead, canceled)] == statuses


def row_118_reading_an_absent_result_of_a_part_fails(trial: Trial) -> None:
    queue = f"{trial.queue}-join"
    trial.worker(queue=queue)

    def reading(*parts: str) -> str:
        return trial.submit({"do": "parts"}, queue=queue, after=parts, ifPartFails="IF_PART_FAILS_RUN", maxAttempts=1)

    good = completed(trial, b"100")
    assert trial.result(reading(good, completed(trial, b"null"), completed(trial, None))) == [100, None, None]
    for part, cause in {
        claimed(trial, "FailTask", DIES): "declined",
        claimed(trial, "CancelTask"): "canceled",
        completed(trial, b"1" * 70_000): "70000 bytes",
        completed(trial, b"100", keepResult=False): "keep_result",
    }.items():
        error = trial.ends(reading(good, part), "dead")["task"]["lastError"]
        assert part in error
        assert cause in error

"""Rows of the contract about what an attempt has logged, and how far it got."""

import re
import signal
import threading
import time

import grpc
from features import needs
from gate import Gate
from harness import Adapter, Trial, until
from rows_tasks import STAY, WAIT

from corndogs_client._proto import logs_pb2 as pb

FAIL = {"do": "fail", "text": "it failed", "cause": "a cause"}


def log(text: str, times: int = 1) -> dict[str, object]:
    return {"do": "log", "text": text, "times": times}


def logging_worker(trial: Trial, mode: str, gate: Gate | None = None, **options: int) -> Adapter:
    return trial.worker(gate and gate.address, variables={"CORNDOGS_TASK_LOGS": mode}, **options)


def lines(text: str, prefix: str) -> list[str]:
    """Returns the lines of `log` steps, after their timestamps and optional levels."""
    return re.findall(rf"^\d{{4}}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{{3}}Z (?:[A-Z]+ )?({prefix}.* \d+)$", text, re.MULTILINE)


@needs("last_progress")
def row_103_a_failure_carries_the_last_progress(trial: Trial) -> None:
    trial.worker()
    uuid = trial.submit({"do": "report", "times": 7, "s": 0}, FAIL, maxAttempts=1)
    assert trial.ends(uuid, "dead")["task"].get("progress") == {"done": "7", "total": "7", "text": "rows"}


@needs("last_progress")
def row_103_the_last_progress_outlasts_a_failover_without_a_stream(trial: Trial) -> None:
    gate = trial.gate()
    gate.reject_streams()
    worker = trial.worker(gate.address)
    uuid = trial.submit(WAIT, {"do": "report", "times": 1, "s": 0}, FAIL, maxAttempts=1)
    worker.wait("begun", uuid)
    refuse_streams, outage_end = gate.refuse, time.monotonic() + 3
    gate.refuse = lambda call: refuse_streams(call) or (time.monotonic() < outage_end and grpc.StatusCode.UNAVAILABLE)
    worker.do("go")
    assert trial.ends(uuid, "dead")["task"].get("progress") == {"done": "1", "total": "1", "text": "rows"}


@needs("task_logs")
def row_104_no_log_is_sent_by_default(trial: Trial) -> None:
    gate = trial.gate()
    worker = trial.worker(gate.address)
    trial.ends(trial.submit(log("line"), FAIL, maxAttempts=1), "dead")
    worker.process.send_signal(signal.SIGTERM)
    assert (worker.ended(), gate.of("WriteTaskLogs")) == (0, [])


@needs("task_logs")
def row_104_concurrent_attempts_have_their_own_logs_until_the_exit(trial: Trial) -> None:
    worker = logging_worker(trial, "ALL", concurrency=10)
    uuids = [trial.submit(WAIT, log(f"line of task {number},", 20)) for number in range(10)]
    until(lambda: len(worker.of("begun")) == 10, "all handlers")
    worker.do("go")
    for uuid in uuids:
        trial.ends(uuid)
    worker.process.send_signal(signal.SIGTERM)
    for number, uuid in enumerate(uuids):
        assert lines(trial.await_log(uuid, ", 19\n"), "line") == [f"line of task {number}, {line}" for line in range(20)]
    assert "line of task 0, 0" in worker.log()


@needs("task_logs")
def row_104_failed_mode_shows_a_running_attempt_and_discards_it_on_completion(trial: Trial) -> None:
    worker = logging_worker(trial, "failed")
    uuid = trial.submit(log("line"), {"do": "fail_first", "times": 1}, WAIT)
    trial.await_log(uuid, "line 0", attempt=2)
    worker.do("go")
    until(lambda: not trial.log(uuid, attempt=2), "the deletion of the log")
    assert lines(trial.await_log(uuid, "line 0", attempt=1), "line") == ["line 0"]


@needs("task_logs")
def row_104_a_handler_logs_after_its_attempt_has_ended(trial: Trial) -> None:
    worker = logging_worker(trial, "failed")
    uuid = trial.submit(log("line before"), STAY, log("line after"))
    worker.wait("begun", uuid)
    trial.take_away(uuid)
    worker.wait("cancelled", uuid)
    worker.do("go")
    assert lines(trial.await_log(uuid, "after", attempt=1), "line") == ["line before 0", "line after 0"]


@needs("task_logs")
def row_105_a_flood_keeps_its_start_and_its_end(trial: Trial) -> None:
    logging_worker(trial, "failed")
    uuid = trial.submit(log("line " + "x" * 900, 200), log("y" * 5000), log("last line"), FAIL, maxAttempts=1)
    text = until(lambda: "last line" in (text := trial.log(uuid)) and text.count("omitted]") == 1 and text, "the log")
    assert 50_000 < len(text) < 66_000
    numbers = [int(line.split()[-1]) for line in lines(text, "line")]
    assert (numbers[0], numbers[-1]) == (0, 199)
    assert re.search("y{4000} ?.*truncated", text)


@needs("task_logs")
def row_105_a_rejected_log_is_sent_again(trial: Trial) -> None:
    gate = trial.gate()
    gate.refuse = lambda call: grpc.StatusCode.PERMISSION_DENIED if call.method == "WriteTaskLogs" else None
    logging_worker(trial, "all", gate)
    uuid = trial.submit(log("line"))
    trial.ends(uuid)
    until(lambda: gate.of("WriteTaskLogs"), "a call")
    gate.refuse = lambda call: None
    trial.await_log(uuid, "line 0")
    assert not any(call.key for call in gate.of("WriteTaskLogs"))


@needs("task_logs")
def row_105_a_page_that_the_server_drops_is_sent_again(trial: Trial) -> None:
    gate, dropped_pages, indexes = trial.gate(), {1}, list[int]()

    def drop(data: bytes) -> bytes:
        request = pb.WriteTaskLogsRequest.FromString(data)
        indexes[:] = [index for index, write in enumerate(request.writes) if write.page in dropped_pages]
        for index in indexes:
            # The server ignores an attempt that has not started.
            request.writes[index].attempt += 1
        return request.SerializeToString()

    def report(data: bytes) -> bytes:
        dropped = [*pb.WriteTaskLogsResponse.FromString(data).dropped, *indexes]
        return pb.WriteTaskLogsResponse(dropped=sorted(dropped)).SerializeToString()

    gate.rewrite["WriteTaskLogs"], gate.rewrite_response["WriteTaskLogs"] = drop, report
    logging_worker(trial, "failed", gate)
    uuid = trial.submit(log("line " + "x" * 900, 12), FAIL, maxAttempts=1)
    trial.await_log(uuid, r"(?s)omitted].* 11\n", attempt=1)
    dropped_pages.clear()
    text = until(lambda: "omitted]" not in (text := trial.log(uuid, attempt=1)) and text, "the dropped page")
    assert [int(line.split()[-1]) for line in lines(text, "line")] == list(range(12))


@needs("task_logs")
def row_112_no_outcome_waits_for_a_log_call_that_hangs(trial: Trial) -> None:
    gate, may_continue = trial.gate(), threading.Event()
    gate.refuse = lambda call: call.method == "WriteTaskLogs" and may_continue.wait() and None or None
    logging_worker(trial, "all", gate)
    try:
        first = trial.submit(log("line"))
        until(lambda: gate.of("WriteTaskLogs"), "a call")
        # A worker that waited for each call's deadline would need minutes.
        uuids = [trial.submit(log("line"), *steps, maxAttempts=1) for steps in [[], [FAIL]] * 15]
        until(lambda: trial.task(uuids[-1])["status"] == "dead", "the last outcome")
        assert [trial.task(uuid)["status"] for uuid in uuids[:-2]] == ["completed", "dead"] * 14
        assert len(gate.of("WriteTaskLogs")) < 15
    finally:
        may_continue.set()
    trial.await_log(first, "line 0")


def record(case: str) -> dict[str, object]:
    return {"do": "log_record", "case": case}


@needs("log_records")
def row_113_nothing_is_stored_that_the_application_suppresses_or_masks(trial: Trial) -> None:
    worker = logging_worker(trial, "all")
    uuid = trial.submit(record("suppressed"), record("masked"), log("last"))
    stored = trial.await_log(uuid, "last 0")
    worker.logs("last 0")
    for text in stored, worker.log():
        assert "signed in" in text and "***" in text
        assert "hidden" not in text and "hunter2" not in text


@needs("log_records")
def row_113_the_fields_that_the_application_prints_are_stored(trial: Trial) -> None:
    worker = logging_worker(trial, "all")
    stored = trial.await_log(trial.submit(record("fields"), log("last")), "last 0")
    worker.logs("last 0")
    for text in stored, worker.log():
        assert all(part in text for part in ("payment declined", "order", "4711", "card_expired")), text


@needs("log_records")
def row_114_capture_changes_neither_the_outcome_nor_the_applications_output(trial: Trial) -> None:
    outputs = []
    for mode in "off", "all":
        worker = logging_worker(trial, mode)
        uuid = trial.submit(log("first"), *map(record, ["suppressed", "masked", "fields", "unprintable"]), log("last"))
        assert trial.ends(uuid)["task"]["attempt"] == "1"
        worker.logs("last 0")
        printed = re.search(r"(?s)first 0.*last 0", worker.log())[0]
        # Timestamps, ids and addresses differ between the runs.
        outputs.append(re.sub(r"\w*\d[\w-]*|tid=\w+", "N", printed))
        worker.process.send_signal(signal.SIGTERM)
        worker.ended()
    assert outputs[0] == outputs[1]
    trial.await_log(uuid, "last 0")


@needs("progress_bars")
def row_115_a_progress_bar_displaces_no_other_line(trial: Trial) -> None:
    logging_worker(trial, "all")
    bar = {"do": "bar", "times": 3000}
    stored = trial.await_log(trial.submit(bar, log("warning"), bar, log("last")), "last 0")
    assert "warning 0" in stored and "3000/3000" in stored
    assert "omitted]" not in stored and "\r" not in stored

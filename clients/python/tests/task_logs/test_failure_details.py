"""Without any option, a failure shows how far its attempt got, and where it hung."""

from collections.abc import Iterator

import pytest
from harness import Trial
from polling import until
from servers import Server
from talkative import PROCESSES, functions_in, run_until_dead, worker


@pytest.fixture(scope="module", params=[(), PROCESSES], ids=["threads", "processes"])
def trial(request: pytest.FixtureRequest, shared_server: Server) -> Iterator[Trial]:
    with worker(shared_server, *request.param) as started:
        yield started


def test_failure_carries_the_last_progress(trial: Trial) -> None:
    _, found = run_until_dead(trial, "fail_after_progress")
    assert found["task"].get("progress") == {"done": "7", "total": "10"}


@pytest.mark.parametrize(
    ("function", "callee"),
    [
        ("hang", "wait_for_database"),
        ("hang_in_await", "await_database"),
        ("block_event_loop", "wait_for_database"),
        ("hang_in_batch", "wait_for_database"),
    ],
)
def test_time_limit_reports_the_handlers_stack(trial: Trial, function: str, callee: str) -> None:
    _, found = run_until_dead(trial, function)
    details = found["errorDetails"]
    assert functions_in(details["stackTrace"]) == [function, callee]
    assert "exceeded its time limit" in details["stackTrace"]
    assert (details["errorType"], details["location"]) == ("TimeoutError", f"talkative_app.py in {callee}")


@pytest.mark.parametrize("options", [(), PROCESSES], ids=["threads", "processes"])
def test_queues_time_limit_reports_the_stack_and_calls_the_hook(
    shared_server: Server, options: tuple[str, ...], capfd: pytest.CaptureFixture[str]
) -> None:
    output = []
    with worker(shared_server, *options) as trial:
        trial.call("SetQueue", queue=trial.queue, timeLimit=1)
        uuid, _ = run_until_dead(trial, "hang_without_limit")
        until(lambda: output.extend(capfd.readouterr()) or "on_dead" in "".join(output), "the hook")
        details = trial.task(uuid)["errorDetails"]
    assert functions_in(details["stackTrace"]) == ["hang_without_limit", "wait_for_database"]
    assert "queue's time limit of 1s" in details["stackTrace"]
    assert "lease lost" not in "".join(output)


@pytest.mark.slow
def test_time_limit_reports_the_stack_of_a_process_that_holds_the_gil(shared_server: Server) -> None:
    with worker(shared_server, *PROCESSES) as trial:
        _, found = run_until_dead(trial, "hold_gil")
    assert functions_in(found["errorDetails"]["stackTrace"]) == ["hold_gil"]


def test_stack_dumps_do_not_block_a_process_whose_profiler_uses_their_signal(shared_server: Server) -> None:
    with worker(shared_server, *PROCESSES, PROFILE="1") as trial:
        assert trial.result(trial.submit(function="get_sampled", arguments={}, maxAttempts=1)) is True

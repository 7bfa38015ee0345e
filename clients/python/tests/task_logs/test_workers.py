"""Task logs of `corndogs-worker`, beyond the client contract."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from harness import Trial
from polling import until
from servers import PATIENCE, Server
from talkative import PROCESSES, command, run_until_dead, wait_for_log, worker

OUTPUT = ["row 7", "a warning", "INFO from a thread", "last words"]


@pytest.mark.parametrize("options", [(), PROCESSES], ids=["threads", "processes"])
def test_log_has_the_output_and_the_exception(shared_server: Server, options: tuple[str, ...]) -> None:
    with worker(shared_server, "--logs", "failed", *options, CORNDOGS_TASK_LOGS="invalid") as trial:
        uuid, _ = run_until_dead(trial, "talk", how="raise")
        lines = wait_for_log(trial, uuid, "ValueError: no such customer")
    assert lines[:4] == OUTPUT
    assert lines.count("ValueError: no such customer") == 1


def test_task_process_keeps_the_output_of_a_subprocess_and_loses_nothing_when_killed(
    shared_server: Server, capfd: pytest.CaptureFixture[str]
) -> None:
    with worker(shared_server, "--logs", "failed", *PROCESSES) as trial:
        uuid, _ = run_until_dead(trial, "convert")
        lines = wait_for_log(trial, uuid, "CalledProcessError")
        uuid, _ = run_until_dead(trial, "talk", how="crash")
        assert wait_for_log(trial, uuid, "last words") == OUTPUT
    assert sorted(lines[:3]) == ["converting", "frame 1", "no space left"]
    out, err = capfd.readouterr()
    assert "converting\nframe 1\n" in out
    assert "no space left\n" in err


def test_invalid_environment_variable_stops_the_worker(shared_server: Server) -> None:
    ran = subprocess.run(**command(shared_server, "q", CORNDOGS_TASK_LOGS="yes"), capture_output=True, timeout=PATIENCE)
    assert ran.returncode == 2
    assert b"""CORNDOGS_TASK_LOGS: must be "off", "failed" or "all", got 'yes'""" in ran.stderr


def test_function_that_returns_after_a_cancellation_keeps_its_log(shared_server: Server) -> None:
    with worker(shared_server, "--logs", "failed") as trial:
        uuid = trial.submit(function="return_after_cancel", arguments={})
        until(lambda: trial.call("GetTask", uuid=uuid).get("status") == "suspended")
        trial.call("CancelTask", uuid=uuid)
        trial.ends(uuid, "canceled")
        assert wait_for_log(trial, uuid, "compensated") == ["compensated"]


def test_worker_that_was_created_before_a_fork_sends_a_failures_log(shared_server: Server, tmp_path: Path) -> None:
    trial = Trial("python", shared_server, tmp_path)
    args = [sys.executable, "-c", "import talkative_app; talkative_app.fork_worker()"]
    with subprocess.Popen(args, env=command(shared_server, trial.queue)["env"], start_new_session=True) as parent:
        try:
            uuid, _ = run_until_dead(trial, "talk", how="raise")
            assert wait_for_log(trial, uuid, "last words")[0] == "row 7"
        finally:
            os.killpg(parent.pid, signal.SIGKILL)

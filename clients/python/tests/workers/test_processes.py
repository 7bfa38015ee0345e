"""`corndogs-worker --processes N --concurrency 1`: tasks that can be killed."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from driving import address, eventually, process_exists, result
from proxy import Proxy
from servers import PATIENCE, environment

from corndogs_client import Submit


@pytest.fixture
def work(app, shared_server, tmp_path):
    started = []

    def start(*options, **variables):
        path = os.pathsep.join([str(Path(__file__).parent), *sys.path])
        variables = {"CORNDOGS_ADDRESS": address(shared_server), "PYTHONPATH": path, "QUEUE": app.name, **variables}
        command = [sys.executable, "-m", "corndogs_client", "isolated_app", "-p1", "-c1", *options]
        started.append(subprocess.Popen(command, cwd=tmp_path, env=environment(**variables)))
        return started[-1]

    yield start
    for process in started:
        process.kill()
        process.wait()


def submit(app, function, **arguments):
    return app.client.submit(
        Submit(app.name, arguments, metadata={"function": function}, keep_result=True, max_attempts=2)
    )


def started_pids(directory):
    file = directory / "pids"
    return eventually(lambda: file.exists() and list(map(int, file.read_text().split())))


def are_gone(pids):
    return not any(map(process_exists, pids))


@pytest.mark.parametrize(
    ("how", "error"),
    [
        pytest.param("hold the GIL", "exceeded its time limit", marks=pytest.mark.slow),
        pytest.param("return when canceled", "exceeded its time limit", marks=pytest.mark.slow),
        ("crash", "ProcessCrashed: the task's process exited with SIGKILL"),
    ],
)
def test_an_attempt_and_its_subprocesses_end_before_the_retry(app, work, how, error):
    # The GIL is held for longer than the lease, whose expiry would not record this error.
    work("-p2", LEASE_S="5")
    assert error in result(app, submit(app, "limited", how=how))


@pytest.mark.parametrize("event", ["cancel", "outage", "kill"])
def test_a_task_without_a_lease_is_killed(app, work, shared_server, tmp_path, event):
    with Proxy(shared_server.port) as proxy:
        worker = work(CORNDOGS_ADDRESS=proxy.address, LEASE_S="3" if event == "outage" else "600")
        task = submit(app, "unlimited", how="hold the GIL")
        pids = started_pids(tmp_path)
        eventually(lambda: app.client.get(task).progress)
        {"cancel": lambda: app.client.cancel(task), "outage": proxy.close, "kill": worker.kill}[event]()
        eventually(lambda: are_gone(pids))


@pytest.mark.slow
def test_a_requeued_task_waits_for_its_previous_attempt(app, work, tmp_path):
    work("-p2")
    task = submit(app, "unlimited", how="hold the GIL")
    started_pids(tmp_path)
    app.client.fail(app.client.get(task), "requeued")
    assert result(app, task) == "requeued"


@pytest.mark.parametrize(("grace", "state"), [("600", "completed"), ("0", "submitted")])
def test_shutdown_is_graceful_even_if_all_processes_are_signaled(app, work, tmp_path, grace, state):
    worker = work("--grace", grace)
    task = submit(app, "unlimited", how="return when canceled")
    pids = started_pids(tmp_path)
    for pid in (worker.pid, pids[0]):
        os.kill(pid, signal.SIGTERM)
    if state == "completed":
        (tmp_path / "go").touch()
    assert worker.wait(PATIENCE) == 0
    assert are_gone(pids)
    task = app.client.get(task)
    assert (task.current_state, task.failed_attempts) == (state, 0)


@pytest.mark.slow
def test_processes_are_recycled_until_the_app_cannot_be_loaded(app, work, tmp_path):
    worker = work("--max-tasks-per-process", "2", "--max-memory-per-process", "150", "--prefetch", "2")
    pids = [result(app, task) for task in [submit(app, "leak", mib=mib) for mib in (0, 0, 150, 0)]]
    assert pids[0] == pids[1] != pids[2] != pids[3]
    (tmp_path / "broken").touch()
    assert result(app, submit(app, "leak", mib=0)) == pids[3]
    assert worker.wait(PATIENCE) == 2


def test_steps_batches_coroutines_and_usage_work_in_the_main_thread(app, work):
    work("--queue-weight", f"{app.name}=3")
    task = submit(app, "workflow")
    assert result(app, task) == [1, [0, 2, 4]]
    assert app.client.get(task).used == {"tokens": 7}


def test_steps_learn_of_a_cancellation_and_of_a_shutdown(app, work, tmp_path):
    worker = work("--grace", "600")
    (tmp_path / "worker").write_text(str(worker.pid))
    task = submit(app, "saga")
    eventually(lambda: app.client.get(task).progress)
    assert app.cancel(task).is_canceling
    eventually(lambda: (waiting := app.client.tasks.why_waiting(task)) and "confirmed" in waiting.awaited)
    assert (app.value(task, "undone"), app.client.get(task).progress.text) == (True, "undoing")
    app.signal(task, "confirmed")
    assert worker.wait(PATIENCE) == 0
    assert (app.client.get(task).current_state, app.steps(task)[-1].source) == ("submitted", "worker")

"""Whatever a function does to its worker: its lease is kept, others have its worker's tasks, and the worker ends when it should."""

import os
import signal
import subprocess
import sys
import time
from datetime import timedelta
from pathlib import Path

import pytest
import ways_to_block as ways
from driving import address
from servers import PATIENCE

HERE = Path(__file__).resolve().parent
SOON = timedelta(seconds=PATIENCE)


@pytest.fixture
def worker(server, monkeypatch, tmp_path):
    """A worker in a process of its own, and a free one beside it."""
    monkeypatch.setenv("CORNDOGS_ADDRESS", address(server))
    command = [sys.executable, str(HERE / "ways_to_block.py"), address(server)]
    path = {**os.environ, "PYTHONPATH": str(HERE.parents[1])}
    with open(tmp_path / "log", "w", encoding="utf-8") as log:
        process = subprocess.Popen(command, env=path, stderr=log)
    yield process
    print((tmp_path / "log").read_text(encoding="utf-8"))
    process.kill()
    process.wait()


def begin(way):
    """Submits a task, and waits until the worker has it."""
    task = ways.TASKS[way.__name__].submit()
    patience = time.monotonic() + PATIENCE
    while ways.app.client.get(task.uuid).attempt == 0:
        assert time.monotonic() < patience, "nobody has begun"
        time.sleep(0.05)
    time.sleep(0.2)
    return task


def greet_all():
    """More tasks than the blocked worker has slots. Each has one attempt."""
    with ways.app.working("free"):
        tasks = [ways.greet.submit(str(number)) for number in range(20)]
        assert [ways.app.result(task, timeout=SOON) for task in tasks] == [f"hello {number}" for number in range(20)]


@pytest.mark.parametrize("way", ways.ENDING, ids=lambda way: way.__name__)
@pytest.mark.slow
def test_a_lease_is_kept_and_others_go_on(worker, way):
    task = begin(way)
    greet_all()
    assert ways.app.result(task, timeout=SOON) is None
    assert ways.app.client.get(task.uuid).attempt == 1


@pytest.mark.parametrize("way", ways.ENDLESS, ids=lambda way: way.__name__)
@pytest.mark.slow
def test_a_worker_ends_and_gives_back(worker, way):
    task = begin(way)
    greet_all()
    worker.send_signal(signal.SIGTERM)
    worker.wait(PATIENCE)
    back = ways.app.client.get(task.uuid)
    assert (back.current_state, back.attempt, back.last_error) == ("submitted", 1, "")
    assert back.expires_at is None


@pytest.mark.slow
def test_the_command_ends_though_threads_go_on(server, monkeypatch, tmp_path):
    """The event loop would wait for them, and the interpreter, too."""
    monkeypatch.setenv("CORNDOGS_ADDRESS", address(server))
    command = [sys.executable, "-c", "from corndogs_client._command import worker; worker()", "ways_to_block"]
    path = {**os.environ, "PYTHONPATH": str(HERE.parents[1])}
    process = subprocess.Popen([*command, "--grace", "0"], env=path, cwd=HERE)
    task = begin(ways.leave_a_thread)
    process.terminate()
    assert process.wait(PATIENCE) == 0
    assert ways.app.client.get(task.uuid).current_state == "submitted"

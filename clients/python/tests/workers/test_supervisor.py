"""The pipe between a supervisor and its workers."""

import os
import subprocess
import sys

import pytest
from driving import address, eventually, result
from servers import PATIENCE, environment

from corndogs_client import Submit
from corndogs_client._processes.supervisor import own_command

TASKS = """
import os, time
from corndogs_client import App, current_job

app = App(os.environ["QUEUE"])

@app.task(name="finish_during_shutdown")
def finish_during_shutdown() -> int:
    open("began", "w").close()
    while not os.path.exists("finish"):
        time.sleep(0.01)
    return current_job().task.attempt
"""
# As in a virtual environment on Windows, the worker is the child of a launcher, and no signal reaches it.
SUPERVISOR = """
import sys
from corndogs_client._processes import supervisor

supervisor._HAS_SIGNALS = False
launcher = ["sh", "-c", '"$@"; exit', "sh"]
sys.exit(supervisor.supervise([*launcher, sys.executable, "-m", "corndogs_client", "tasks", "--reload"], 1, True))
"""


@pytest.fixture
def supervise(app, shared_server, tmp_path, request):
    def start(code):
        (tmp_path / "tasks.py").write_text(code, encoding="utf-8")
        env = environment(CORNDOGS_ADDRESS=address(shared_server), QUEUE=app.name, PYTHONPATH=os.pathsep.join(sys.path))
        process = subprocess.Popen([sys.executable, "-c", SUPERVISOR], cwd=tmp_path, env=env, stderr=subprocess.PIPE)
        request.addfinalizer(process.kill)
        return process

    return start


@pytest.mark.parametrize("end", ["terminate", "kill"])
def test_worker_stops_gracefully_with_its_supervisor(supervise, app, tmp_path, end):
    supervisor = supervise(TASKS)
    task = app.client.submit(Submit(app.name, {}, metadata={"function": "finish_during_shutdown"}, keep_result=True))
    eventually((tmp_path / "began").exists)
    getattr(supervisor, end)()
    assert any(b"stopping: waiting" in line for line in supervisor.stderr)
    (tmp_path / "finish").touch()
    assert result(app, task) == 1
    # The output ends only when the worker has exited too.
    supervisor.communicate(timeout=PATIENCE)


def test_worker_that_waits_for_valid_code_exits_with_its_supervisor(supervise):
    supervisor = supervise("(")
    assert any(b"waiting for code changes" in line for line in supervisor.stderr)
    supervisor.kill()
    supervisor.communicate(timeout=PATIENCE)


def test_pipe_does_not_block_a_program_that_gevent_has_patched():
    program = """
from gevent import monkey; monkey.patch_all()
import os
from corndogs_client._processes.supervisor import ParentWatcher
ParentWatcher().watch(os.pipe()[0])
"""
    env = environment(PYTHONPATH=os.pathsep.join(sys.path))
    subprocess.run([sys.executable, "-c", program], env=env, check=True, timeout=PATIENCE)


def test_command_without_its_exe_suffix_restarts_as_a_module(monkeypatch, tmp_path):
    monkeypatch.setattr(sys, "argv", [str(tmp_path / "corndogs-worker"), "shop"])
    assert own_command()[1:] == ["-m", "corndogs_client", "shop"]

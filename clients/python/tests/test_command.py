"""`corndogs-worker` and `corndogs-schedules`, as people type them."""

import os
import signal
import subprocess
import sys
import time

import pytest
from driving import address, process_exists
from polling import until
from servers import BINARY, PATIENCE, environment, free_ports

from corndogs_client import SyncClient
from corndogs_client.app import App

TASKS = """
import os, time
from corndogs_client import App

app = App("shop")


@app.task(keep_result=True)
def who(pause: float = 0) -> list:
    open("began", "w").close()
    time.sleep(pause)
    return [os.getpid(), VERSION]


app.every("@daily", who)
VERSION = 1
"""
WORKER = "from corndogs_client._command import worker; worker()"
SCHEDULES = "from corndogs_client._command import schedules; schedules()"


@pytest.fixture
def shop(tmp_path, request):
    """A folder with an app, and a way to run commands there. They have a server if the test uses that fixture."""
    port = request.getfixturevalue("server").port if "server" in request.fixturenames else free_ports(1)[0]
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "tasks.py").write_text(TASKS, encoding="utf-8")
    started = []

    def start(*arguments, command=WORKER):
        variables = environment(CORNDOGS_ADDRESS=f"127.0.0.1:{port}", PYTHONPATH=os.pathsep.join(sys.path))
        with open(tmp_path / "log", "a", encoding="utf-8") as log:
            run = [sys.executable, "-c", command, *arguments]
            started.append(subprocess.Popen(run, cwd=tmp_path, env=variables, stderr=log, stdout=log))
        return started[-1]

    yield start
    for process in started:
        if process.poll() is None:
            process.terminate()
            assert process.wait(PATIENCE) == 0


@pytest.fixture
def app(server):
    app = App("shop", address(server))
    app.who = app.task(keep_result=True)(who)
    return app


def who(pause: float = 0) -> list:
    raise AssertionError("this is for the worker")


@pytest.mark.slow
def test_processes_share_the_work_and_are_replaced(shop, app):
    worker = shop("shop.tasks:app", "--processes", "2", "--concurrency", "2")

    def pids():
        tasks = [app.who.submit(0.2) for _ in range(4)]
        return {app.result(task)[0] for task in tasks}

    first = until(lambda: len(found := pids()) == 2 and found, "two processes")
    os.kill(min(first), signal.SIGKILL)
    # A task that is sent to the dying process would wait for its lease to expire.
    until(lambda: not process_exists(min(first)), "the end of the killed process")
    second = until(lambda: len(found := pids() - {min(first)}) == 2 and found, "another one in its place")
    assert max(first) in second
    # Nobody else would end them.
    worker.kill()
    worker.wait()
    until(lambda: not any(is_running(pid) for pid in second), "the end of processes without a supervisor")


def is_running(pid):
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8") as stat:
            return ") Z " not in stat.read()
    except (FileNotFoundError, ProcessLookupError):
        return False


def test_the_worker_starts_anew_when_the_code_changes(shop, app, tmp_path):
    shop("shop/tasks.py", "--reload")
    assert app.result(app.who.submit())[1] == 1
    code = tmp_path / "shop" / "tasks.py"
    code.write_text(TASKS + "(", encoding="utf-8")
    until(lambda: "SyntaxError" in (tmp_path / "log").read_text(), "a word about the mistake")
    code.write_text(TASKS.replace("VERSION = 1", "VERSION = 2"), encoding="utf-8")
    assert app.result(app.who.submit())[1] == 2


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["shop.nix"], "module shop.nix not found"),
        (["shop.tasks:nix"], "tasks.py): shop.tasks:app"),
        (["json"], 'app = App("shop")'),
        (["shop.tasks", "--processes", "0"], "must be a number from 1 to 10000, got '0'"),
        (["shop.tasks", "--grace", "inf"], "must be a number of seconds"),
        (["shop.tasks", "--queue", ""], "must be a queue name"),
        (["shop.tasks", "--queue-weight", "3"], "must be NAME=N"),
        (["shop.tasks", "--max-tasks-per-process", "3"], "requires --processes N --concurrency 1"),
        (["."], "is not a module name"),
        (["/tasks.py"], "is outside the current directory"),
    ],
)
def test_mistakes_are_named(shop, tmp_path, arguments, said):
    assert shop(*arguments).wait(PATIENCE) == 2
    assert said in (tmp_path / "log").read_text()
    assert "Traceback" not in (tmp_path / "log").read_text()


@pytest.mark.slow
def test_a_function_that_goes_on_does_not_keep_the_worker(shop, app, tmp_path):
    """Threads can't be ended; the process can. Its task is free for others by then."""
    worker = shop("shop.tasks", "--grace", "0")
    task = app.who.submit(3600)
    until((tmp_path / "began").exists, "the function")
    worker.terminate()
    assert worker.wait(PATIENCE) == 0
    assert "terminating functions that are still running" in (tmp_path / "log").read_text()
    assert app.client.get(task.uuid).current_state == "submitted"


def test_a_blocked_event_loop_does_not_keep_the_worker(shop, app, tmp_path):
    (tmp_path / "shop" / "tasks.py").write_text(TASKS.replace("def who", "async def who"), encoding="utf-8")
    worker = shop("shop.tasks")
    app.who.submit(3600)
    until((tmp_path / "began").exists, "the function")
    for message in ("stopping", "is blocking the event loop, so the worker cannot stop"):
        worker.send_signal(signal.SIGINT)
        until(lambda: message in (tmp_path / "log").read_text(), message)
        # Signals within a second of each other would be duplicates.
        time.sleep(1.1)
    worker.send_signal(signal.SIGINT)
    assert worker.wait(PATIENCE) == 128 + signal.SIGINT


def test_another_queue(shop, app, tmp_path):
    worker = shop("shop.tasks", "--queue", "slow")
    assert app.result(app.who.using(queue="slow").submit())[1] == 1
    worker.terminate()
    assert worker.wait(PATIENCE) == 0
    assert "terminating functions that are still running" not in (tmp_path / "log").read_text()
    assert "only tasks submitted with using(queue=" in (tmp_path / "log").read_text()


def test_a_missing_module_is_seen_when_it_comes(shop, app, tmp_path):
    (tmp_path / "shop" / "tasks.py").write_text(f"import helper\n{TASKS}", encoding="utf-8")
    shop("shop.tasks", "--reload")
    until(lambda: "waiting for code changes" in (tmp_path / "log").read_text(), "a word about the missing module")
    (tmp_path / "helper.py").touch()
    assert app.result(app.who.submit())[1] == 1


def test_a_server_that_refuses_is_not_called_silent(start, shop, tmp_path):
    made = subprocess.run(
        [BINARY, "access", "token", "token"], cwd=tmp_path, capture_output=True, text=True, check=True
    )
    caller = f'[[caller]]\nname = "ada"\ntokens = ["{made.stdout.strip()}"]\nmay = [{{ roles = ["work"], queues = ["*"] }}]\n'
    (tmp_path / "access.toml").write_text(caller, encoding="utf-8")
    guarded = start("--access", str(tmp_path / "access.toml"))
    (tmp_path / "shop" / "tasks.py").write_text(
        TASKS.replace('App("shop")', f'App("shop", "{address(guarded)}")'), encoding="utf-8"
    )
    shop("shop.tasks")
    until(lambda: "rejected this client" in (tmp_path / "log").read_text(), "a word about the refusal")
    assert "CORNDOGS_TOKEN_FILE" in (tmp_path / "log").read_text()


def test_a_mistake_ends_all_processes(shop, tmp_path):
    (tmp_path / "shop" / "tasks.py").write_text("import nix\n", encoding="utf-8")
    assert shop("shop.tasks", "--processes", "2").wait(PATIENCE) == 2
    assert "No module named 'nix'" in (tmp_path / "log").read_text()


def test_schedules(shop, server, tmp_path):
    assert shop("shop.tasks", command=SCHEDULES).wait(PATIENCE) == 0
    with SyncClient(address(server)) as client:
        assert [schedule.name for schedule in client.schedules.list()] == ["shop.who"]
    assert "shop.who: @daily UTC, next " in (tmp_path / "log").read_text()

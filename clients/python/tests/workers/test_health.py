"""The health check for liveness probes."""

import asyncio
import os
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from contextlib import contextmanager
from datetime import timedelta

import pytest
from driving import address, eventually, result, running, until
from proxy import Proxy
from servers import PATIENCE, environment, free_ports

from corndogs_client import App, Submit
from corndogs_client._runtime import event_loops
from corndogs_client._worker import link

POOLED_APP = """
import asyncio, os
from contextlib import asynccontextmanager
from corndogs_client import App

@asynccontextmanager
async def pool():
    if "HANGS" in os.environ:
        open("opening", "w").close()
        await asyncio.Future()
    yield os.getpid()
    await asyncio.sleep(float(os.environ.get("FLUSH_S", 0)))
    open(f"closed-{os.getpid()}", "w").close()
    if "FLUSH_S" in os.environ:
        await asyncio.Future()

app = App(os.environ["QUEUE"], lifespan=pool)

@app.task(keep_result=True)
def has_own_pool() -> bool:
    return app.state == os.getpid()
"""


@contextmanager
def in_thread(worker):
    thread = threading.Thread(target=asyncio.run, args=[worker.run(handle_signals=False)])
    thread.start()
    try:
        yield
    finally:
        worker.stop()
        thread.join()


def test_a_blocked_event_loop_is_unhealthy(app, monkeypatch):
    release = threading.Event()

    @app.task
    async def block() -> None:
        release.wait(PATIENCE)

    worker = app.worker(lease=timedelta(seconds=3), grace=timedelta(0))
    assert "not running" in worker.health().problem
    with in_thread(worker):
        monkeypatch.setattr(link, "STUCK_S", 0.2)
        block.submit()
        eventually(lambda: "blocked" in worker.health().problem)
        monkeypatch.undo()
        release.set()
        eventually(worker.health)


def test_a_worker_stays_healthy_during_a_long_outage(app, shared_server, monkeypatch):
    real_now, skipped_s = event_loops.now, 0
    monkeypatch.setattr(event_loops, "now", lambda: real_now() + skipped_s)
    with Proxy(shared_server.port) as proxy:
        app = App(app.name, proxy.address)
        task = app.task(name="work", keep_result=True)(lambda: 7).submit()
        worker = app.worker(lease=timedelta(seconds=3), grace=timedelta(0))
        with in_thread(worker):
            assert result(app, task) == 7
            eventually(lambda: not list(worker._link.leases.held()))
            proxy.close()
            while skipped_s < 2 * link.STUCK_S:
                # A larger jump would look like a stall of the worker's own thread.
                skipped_s += link.STUCK_S / 3
                jumped_to = event_loops.now()
                eventually(lambda at=jumped_to: worker._link.leases.checked_at >= at)
                assert worker.health().problem == ""


@pytest.mark.slow
def test_a_worker_whose_slots_all_hang_is_unhealthy(app):
    release = threading.Event()
    app.task(name="hang", time_limit=timedelta(milliseconds=50))(lambda: release.wait(PATIENCE)).submit()
    worker = app.worker(concurrency=1, max_abandoned=0)

    async def run():
        async with running(worker):
            await until(lambda: "slots" in worker.health().problem, "the slot to hang")
            release.set()
            await until(worker.health, "the worker to recover")

    asyncio.run(run())


@pytest.mark.slow
def test_a_worker_with_as_many_abandoned_handlers_as_slots_is_unhealthy_but_works(app):
    release = threading.Event()
    hang = app.task(name="hang", time_limit=timedelta(milliseconds=50), max_attempts=1)(lambda: release.wait(PATIENCE))
    quick = app.task(name="quick", keep_result=True)(lambda: 7)
    app.queue("own")
    default, tolerant = app.worker(app.name, concurrency=1), app.worker("own", concurrency=1, max_abandoned=1)
    with in_thread(default), in_thread(tolerant):
        tasks = [each.using(queue=queue).submit() for queue in (app.name, "own") for each in (hang, quick)]
        assert [result(app, task) for task in tasks[1::2]] == [7, 7]
        problems = default.health().problem, tolerant.health().problem
        release.set()
        assert ("abandoned" in problems[0], problems[1]) == (True, "")
        eventually(default.health)


def probe(port):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/healthz", timeout=PATIENCE) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code
    except (urllib.error.URLError, ConnectionError):
        return None


@contextmanager
def command(app, server, home, options, **variables):
    """Runs the app with a pool, and yields the port of its health check."""
    (home / "pooled.py").write_text(POOLED_APP)
    [port] = free_ports(1)
    variables |= {"CORNDOGS_ADDRESS": address(server), "PYTHONPATH": os.pathsep.join(sys.path), "QUEUE": app.name}
    words = [sys.executable, "-m", "corndogs_client", "pooled", "--health-port", f"127.0.0.1:{port}", *options]
    worker = subprocess.Popen(words, cwd=home, env=environment(**variables))
    try:
        yield port
        worker.terminate()
        assert worker.wait(PATIENCE) == 0
    finally:
        worker.kill()


@pytest.mark.parametrize(("options", "pools"), [([], 1), (["-p2"], 2), (["-p1", "-c1"], 1)])
def test_the_command_serves_the_check_and_each_process_has_its_lifespan(app, shared_server, tmp_path, options, pools):
    with command(app, shared_server, tmp_path, options) as port:
        eventually(lambda: probe(port) == 200)
        task = Submit(app.name, {}, metadata={"function": "has_own_pool"}, keep_result=True)
        assert result(app, app.client.submit(task)) is True
    assert len(list(tmp_path.glob("closed-*"))) == pools


@pytest.mark.parametrize("options", [[], ["-p1", "-c1"]])
def test_a_worker_whose_lifespan_hangs_is_unhealthy_and_can_be_stopped(app, shared_server, tmp_path, options):
    with command(app, shared_server, tmp_path, options, HANGS="1") as port:
        eventually((tmp_path / "opening").exists)
        assert probe(port) == 503


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["-p1", "-c1"]])
def test_closing_a_lifespan_may_use_the_grace_period_and_its_end_is_logged(app, shared_server, tmp_path, options):
    (tmp_path / "pooled.py").write_text(POOLED_APP)
    variables = {"CORNDOGS_ADDRESS": address(shared_server), "PYTHONPATH": os.pathsep.join(sys.path), "QUEUE": app.name}
    words = [sys.executable, "-m", "corndogs_client", "pooled", "--grace", "600", *options]
    # This exceeds the five seconds that a process has without a grace period.
    variables = environment(**variables, FLUSH_S="6")
    with subprocess.Popen(words, cwd=tmp_path, env=variables, stderr=subprocess.PIPE, text=True) as worker:
        try:
            result(app, app.client.submit(Submit(app.name, {}, keep_result=True)))
            worker.terminate()
            eventually(lambda: list(tmp_path.glob("closed-*")) or worker.poll() is not None)
            worker.terminate()
            log = worker.communicate(timeout=PATIENCE)[1]
        finally:
            worker.kill()
    assert list(tmp_path.glob("closed-*"))
    assert "lifespan" in log
    assert "blocked" not in log

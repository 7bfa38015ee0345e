"""The health check for liveness probes."""

import asyncio
import os
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from datetime import timedelta

import pytest
from driving import address, eventually, result, running, until
from proxy import Proxy
from servers import PATIENCE, environment, free_ports

from corndogs_client import App, Submit
from corndogs_client._worker import link

POOLED_APP = """
import os
from contextlib import asynccontextmanager
from corndogs_client import App

@asynccontextmanager
async def pool():
    yield os.getpid()
    open(f"closed-{os.getpid()}", "w").close()

app = App(os.environ["QUEUE"], lifespan=pool)

@app.task(keep_result=True)
def has_own_pool() -> bool:
    return app.state == os.getpid()
"""


def test_a_blocked_event_loop_is_unhealthy_and_an_outage_is_not(app, shared_server, monkeypatch):
    with Proxy(shared_server.port) as proxy:
        worker = App(app.name, proxy.address).worker(queues=[app.name])
        assert "not running" in worker.health().problem

        async def run():
            async with running(worker):
                await until(worker.health, "the worker to start")
                proxy.close()
                assert worker.health()
                monkeypatch.setattr(link, "STUCK_S", 0.2)
                # This blocks the worker's event loop.
                checker = threading.Thread(target=eventually, args=[lambda: "blocked" in worker.health().problem])
                checker.start()
                checker.join()
                assert "blocked" in worker.health().problem
                await until(worker.health, "the worker to recover")

        asyncio.run(run())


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


def probe(port):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/healthz", timeout=PATIENCE) as response:
            return response.status
    except (urllib.error.URLError, ConnectionError):
        return None


@pytest.mark.parametrize(("options", "pools"), [([], 1), (["-p2"], 2), (["-p2", "-c1"], 2)])
def test_the_command_serves_the_check_and_each_process_has_its_lifespan(app, shared_server, tmp_path, options, pools):
    (tmp_path / "pooled.py").write_text(POOLED_APP)
    [port] = free_ports(1)
    variables = {"CORNDOGS_ADDRESS": address(shared_server), "PYTHONPATH": os.pathsep.join(sys.path), "QUEUE": app.name}
    command = [sys.executable, "-m", "corndogs_client", "pooled", "--health-port", f"127.0.0.1:{port}", *options]
    with subprocess.Popen(command, cwd=tmp_path, env=environment(**variables)) as worker:
        try:
            eventually(lambda: probe(port) == 200)
            task = Submit(app.name, {}, metadata={"function": "has_own_pool"}, keep_result=True)
            assert result(app, app.client.submit(task)) is True
        finally:
            worker.terminate()
    assert len(list(tmp_path.glob("closed-*"))) == pools

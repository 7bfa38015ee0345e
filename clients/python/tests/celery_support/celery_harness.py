"""A producer, and real workers of `celery_shop`."""

import json
import os
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path
from uuid import uuid4

import pytest
from celery import Celery
from polling import until
from servers import PATIENCE, environment, free_ports

import corndogs_client.celery  # noqa: F401
from corndogs_client import SyncClient, TaskFilter

HERE = Path(__file__).parent


def lines(path):
    return path.read_text().split() if path.exists() else []


@pytest.fixture
def redis_url(tmp_path):
    if not shutil.which("redis-server"):
        pytest.skip("needs redis-server")
    [port], log = free_ports(1), tmp_path / "redis.log"
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--logfile", log]
    with subprocess.Popen(command, cwd=tmp_path) as process:
        try:
            until(lambda: "Ready" in lines(log))
            yield f"redis://127.0.0.1:{port}"
        finally:
            process.kill()


class Shop:
    """A producer that doesn't know the workers' tasks or bindings."""

    def __init__(self, server, url=None, **settings):
        self.prefix = uuid4().hex
        self.url = url or f"corndogs://127.0.0.1:{server.port}/{self.prefix}"
        self.app = Celery(broker=self.url, backend=self.url)
        self.app.conf.update(settings)
        self.settings, self.queue = settings, f"{self.prefix}.celery"
        self.client = SyncClient(f"127.0.0.1:{server.port}")

    def signature(self, name, *args):
        return self.app.signature(name, args)

    def send(self, name, *args, **options):
        return self.app.send_task(name, args, **options)

    def task(self, result, state):
        wanted = {"metadata": {"celery_id": result.id}, "state": state, "archived": state in ("completed", "canceled")}
        return until(lambda: list(self.client.tasks.list(TaskFilter(**wanted))))[0].task

    def tasks(self, result):
        """All tasks with this Celery id."""
        filters = (TaskFilter(metadata={"celery_id": result.id}, archived=archived) for archived in (False, True))
        return list(
            {each.task.uuid: each.task for wanted in filters for each in self.client.tasks.list(wanted)}.values()
        )

    @contextmanager
    def worker(self, pool, *flags, proxy=None, name=None):
        """A worker with a name needs neither a result backend nor the queue `eu`."""
        flags += ("-n", name) if name else ()
        command = [sys.executable, "-m", "celery", "-A", "celery_shop", "worker", "-P", pool, "-c2", "--without-mingle"]
        url = f"corndogs://{proxy.address}/{self.prefix}" if proxy else self.url
        variables = environment(
            CORNDOGS_TEST_CELERY_URL=url,
            CORNDOGS_TEST_CELERY_SETTINGS=json.dumps(self.settings),
            PYTHONPATH=str(HERE.parents[1]),
            C_FORCE_ROOT="1",
        )
        with subprocess.Popen([*command, "-E", *flags], cwd=HERE, env=variables, start_new_session=True) as process:
            try:
                if name:
                    until(lambda: self.app.control.ping([name], timeout=0.2))
                else:
                    assert self.send("echo", 1, queue="eu").get(PATIENCE) == 1
                yield process
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

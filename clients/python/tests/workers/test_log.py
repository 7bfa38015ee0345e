"""What a worker logs in a program that has not set up logging."""

import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
import trustme
from driving import address, drive, states, until
from servers import PATIENCE, is_ready

from corndogs_client import Submit

HERE = Path(__file__).resolve().parent
GRACE_S = "600"


class Process:
    """A worker process for the queue `q` that never finishes a task."""

    def __init__(self, server, log):
        self.log = log
        command = [sys.executable, str(HERE / "worker_process.py"), address(server), "q", GRACE_S]
        path = {**os.environ, "PYTHONPATH": str(HERE.parents[1])}
        with open(log, "w", encoding="utf-8") as stderr:
            self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=stderr, env=path)

    def wait_for(self, pattern):
        """Waits until its stderr matches the pattern."""
        patience = time.monotonic() + PATIENCE
        while not re.search(pattern, said := self.log.read_text(encoding="utf-8"), re.MULTILINE):
            assert time.monotonic() < patience, f"it did not say {pattern!r}:\n{said}"
            time.sleep(0.01)


@pytest.fixture
def worker(server, tmp_path):
    started = Process(server, tmp_path / "stderr")
    yield started
    started.process.kill()
    started.process.wait()


@pytest.mark.slow
def test_what_a_worker_says(server, worker):
    async def is_claimed(client):
        return await states(client, "q") == {"submitted-working": 1}

    async def submit(client):
        await client.submit(Submit("q"))
        await until(lambda: is_claimed(client), "the claim")

    worker.wait_for(rf"started: claiming tasks of q from {address(server)}$")
    drive(address(server), submit)
    server.process.kill()
    server.process.wait()
    worker.wait_for(rf"cannot reach a server at {address(server)} \(start one with `corndogs run`\).*[Rr]efused")
    server.process = server._spawn(())
    assert is_ready(server.process, server.http_port)
    worker.wait_for("is reachable again$")
    worker.process.send_signal(signal.SIGINT)
    worker.wait_for(rf"stopping: waiting up to {GRACE_S} s .* tasks: 1; press Ctrl-C to release them$")
    # An earlier signal would be a duplicate of the first.
    time.sleep(1.1)
    worker.process.send_signal(signal.SIGINT)
    worker.wait_for("stopping immediately: .* tasks: 1$")
    assert worker.process.wait(PATIENCE) == 0
    said = worker.log.read_text(encoding="utf-8")
    assert said.count("cannot reach a server") == 1, said


def test_worker_without_the_ca_is_told_about_tls(start, tmp_path):
    pem = tmp_path / "tls.pem"
    trustme.CA().issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    worker = Process(start(f"--tls-cert={pem}", f"--tls-key={pem}"), tmp_path / "stderr")
    try:
        worker.wait_for("cannot reach a server.*CORNDOGS_TLS_CA")
        assert "corndogs run" not in worker.log.read_text(encoding="utf-8")
    finally:
        worker.process.kill()
        worker.process.wait()

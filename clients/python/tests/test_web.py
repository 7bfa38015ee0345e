"""The example web server: each request gets its result, while workers and nodes are killed."""

import os
import random
import subprocess
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from seeds import SEED
from servers import PATIENCE, ROOT, free_ports

WEB = ROOT / "examples" / "web" / "web.py"
REQUESTS = 60


@pytest.fixture
def run(cluster):
    """Starts the example in one of its roles."""
    started = []

    def start(*options):
        command = [sys.executable, str(WEB), *options, *(f"--address={address}" for address in cluster.addresses)]
        started.append(subprocess.Popen(command, env={**os.environ, "PYTHONPATH": str(ROOT / "clients" / "python")}))
        return started[-1]

    yield start
    for process in started:
        process.kill()
        process.wait()


def get(port, name):
    """Asks until the server listens; then once."""
    until = time.monotonic() + PATIENCE
    while True:
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/{name}", timeout=PATIENCE) as answer:
                return answer.read().decode()
        except urllib.error.HTTPError as error:
            return f"{error.code}: {error.read().decode()}"
        except urllib.error.URLError:
            assert time.monotonic() < until
            time.sleep(0.05)


@pytest.mark.slow
def test_every_request_gets_its_result(run, cluster):
    [port] = free_ports(1)
    run("serve", f"--port={port}")
    workers = [run("work") for _ in range(2)]
    assert get(port, "first") == "a small picture of first\n"
    with ThreadPoolExecutor(10) as requests:
        asked = [requests.submit(get, port, f"{number}.jpg") for number in range(REQUESTS)]
        for victim in random.Random(SEED).sample(["worker", "worker", "leader"], 3):
            time.sleep(0.5)
            if victim == "leader":
                node = cluster.leader()
                cluster.kill(node)
                cluster.start(node)
            else:
                workers.pop(0).kill()
                workers.append(run("work"))
        answers = [answer.result() for answer in asked]
    assert answers == [f"a small picture of {number}.jpg\n" for number in range(REQUESTS)]

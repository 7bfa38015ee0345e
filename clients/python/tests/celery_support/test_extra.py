"""Installations without `corndogs-client[celery]`, or with a Celery that it doesn't support."""

import subprocess
import sys
from pathlib import Path

import pytest

CONSUMER = """
import corndogs_client.celery, kombu
queue = kombu.Connection(sys.argv[1]).SimpleQueue("orders")
queue.put("order")
print("submitted")
queue.get(timeout=1)
"""


@pytest.mark.parametrize(("missing", "output"), [("celery", ""), ("h2", "submitted\n")])
def test_error_names_the_extra_and_producers_need_no_h2(shared_server, missing, output):
    script = f"import sys; sys.modules[{missing!r}] = None{CONSUMER}"
    command = [sys.executable, "-c", script, f"corndogs://127.0.0.1:{shared_server.port}"]
    ran = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    assert ran.stdout == output
    assert "corndogs-client[celery]" in ran.stderr.splitlines()[-1]


WORKER = """
import celery.worker.control
del celery.worker.control._revoke
import corndogs_client.celery
celery.Celery(broker=sys.argv[1]).Worker(pool="solo")
print("created")
"""


@pytest.mark.parametrize(("url", "output"), [("corndogs://127.0.0.1:1", ""), ("memory://", "created\n")])
def test_celery_without_a_private_name_is_rejected_only_with_this_broker(url, output):
    command = [sys.executable, "-c", f"import sys{WORKER}", url]
    ran = subprocess.run(command, cwd=Path(__file__).parents[2], capture_output=True, text=True, check=False)
    assert (ran.stdout, ran.returncode) == (output, 0 if output else 1)
    assert ("lacks celery.worker.control._revoke; upgrade corndogs-client" in ran.stderr) == (not output)

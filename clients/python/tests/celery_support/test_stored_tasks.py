"""Today's worker finishes the Celery tasks that earlier releases stored in tests/formats."""

import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from celery import Celery
from servers import PATIENCE, ROOT, Server, ServerClock, environment

import corndogs_client.celery  # noqa: F401

FORMATS = ROOT / "tests" / "formats"
NEWEST_FORMAT = max(int(path.name) for path in FORMATS.glob("[0-9]*"))
RESULTS = {"finished": 3, "waiting": 500, "compressed": 7, "callback": 30}
# From format 7 on. The retry has other arguments than the first attempt, and is due in 2100.
RETRY_RESULTS = {"retrying": [41, 1], "after-retry": 42}


@pytest.mark.parametrize("version", [6, *range(7, NEWEST_FORMAT + 1)])
def test_worker_finishes_stored_tasks_and_chords_years_later(
    start: Callable[..., Server], clock: ServerClock, tmp_path: Path, version: int
) -> None:
    shutil.copytree(FORMATS / str(version) / "data", tmp_path / "data")
    clock.advance(10 * 365 * 86_400)
    url = f"corndogs://127.0.0.1:{start(home=tmp_path, clock=clock).port}"
    app = Celery(broker=url, backend=url, set_as_current=False)
    # Only the stored binding can route this task.
    routed = app.send_task("total", [[5, 6]], exchange="regions", routing_key="eu.de")

    command = [sys.executable, "-m", "celery", "-A", "celery_app", "worker", "-P", "solo", "--without-mingle"]
    variables = environment(FORMATS_CELERY_URL=url, PYTHONPATH=str(ROOT / "clients" / "python"))
    with app, subprocess.Popen(command, cwd=FORMATS, env=variables) as worker:
        try:
            for prefix in ["snapshot", "log"]:
                assert {name: app.AsyncResult(f"{prefix}-{name}").get(PATIENCE) for name in RESULTS} == RESULTS
            assert routed.get(PATIENCE) == 11
            if version >= 7:
                clock.advance(80 * 365 * 86_400)
                for prefix in ["snapshot", "log"]:
                    results = {name: app.AsyncResult(f"{prefix}-{name}").get(PATIENCE) for name in RETRY_RESULTS}
                    assert results == RETRY_RESULTS
        finally:
            worker.kill()

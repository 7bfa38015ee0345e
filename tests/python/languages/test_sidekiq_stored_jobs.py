"""Today's gem finishes the Sidekiq jobs that earlier releases stored in tests/formats."""

import shutil
import subprocess
import time

import pytest
from servers import PATIENCE, ROOT, environment
from sidekiq import needs_ruby, ruby

pytestmark = [pytest.mark.slow, needs_ruby]
FORMATS = ROOT / "tests" / "formats"
NEWEST_FORMAT = max(int(path.name) for path in FORMATS.glob("[0-9]*"))
YEAR_S = 365 * 86_400
# The retry fails again, which exhausts the job's retries only if its stored count is read.
EXPECTED = [f"{prefix}-{job}" for prefix in ("log", "snapshot") for job in ("retrying:1", "scheduled", "waiting")]


@pytest.mark.parametrize("version", [7, *range(8, NEWEST_FORMAT + 1)])
def test_worker_finishes_stored_jobs_and_retries_years_later(start, clock, tmp_path, version):
    shutil.copytree(FORMATS / str(version) / "data", tmp_path / "data")
    clock.advance(10 * YEAR_S)
    variables = environment(CORNDOGS_ADDRESS=f"127.0.0.1:{start(home=tmp_path, clock=clock).port}")
    # The delayed jobs are due in 2100, and downtime doesn't shorten a retry's delay.
    clock.advance(80 * YEAR_S)
    finished = tmp_path / "finished"
    finished.touch()

    command = [ruby(), "-S", "sidekiq", "-r", FORMATS / "sidekiq_app.rb", "-q", "sidekiq", "-q", "sidekiq-later"]
    with subprocess.Popen(command, cwd=tmp_path, env=variables) as worker:
        try:
            deadline = time.monotonic() + PATIENCE
            while len(jobs := finished.read_text(encoding="utf-8").split()) < len(EXPECTED):
                assert worker.poll() is None and time.monotonic() < deadline, jobs
                time.sleep(0.02)
        finally:
            worker.kill()
    assert sorted(jobs) == EXPECTED

"""The plugin that reports where the time went."""

import re
import subprocess
import sys

from cpu_times import LARGE_RUN
from servers import PATIENCE, ROOT, environment

TESTS = f"""
import subprocess, sys, pytest

@pytest.fixture(scope="module")
def child():
    with subprocess.Popen([sys.executable, "-c", "import time\\nwhile time.process_time() < 1: pass"]):
        yield

@pytest.mark.parametrize("number", range({LARGE_RUN}))
def test_nothing(child, number): ...
"""


def test_a_fixtures_child_process_counts_under_xdist(tmp_path):
    (tmp_path / "suite").mkdir()
    (tmp_path / "suite/test_busy.py").write_text(TESTS)
    variables = environment(PYTHONPATH=str(ROOT / "tests/python/support"), PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    command = [sys.executable, "-m", "pytest", "-q", "--color=no", "-p", "cpu_times", "-p", "xdist", "-n1"]
    output = subprocess.check_output(command, cwd=tmp_path, env=variables, text=True, timeout=PATIENCE)
    for name in ("all", "suite", "suite/test_busy.py"):
        assert re.search(rf"^( +[1-9]\d*\.\d){{3}} +{LARGE_RUN}  {name}$", output, re.MULTILINE), output

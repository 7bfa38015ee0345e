"""The plugin that fails skipped tests in CI."""

import subprocess
import sys

import pytest
from servers import PATIENCE, ROOT, environment

TESTS = """
import pytest

@pytest.mark.skipif(True, reason="needs a program")
def test_marked(): ...
def test_missing(): pytest.importorskip("no_such_module")
def test_optional(): pytest.skip("optional: needs root")
def test_known_failure(): pytest.xfail()
"""


@pytest.mark.parametrize(("ci", "summary"), [("true", "1 failed, 1 skipped, 1 xfailed, 2 errors"), ("", "4 skipped, 1 xfailed")])
def test_only_optional_tests_may_be_skipped_in_ci(tmp_path, ci, summary):
    (tmp_path / "test_functions.py").write_text(TESTS)
    (tmp_path / "test_module.py").write_text("import pytest; pytest.importorskip('no_such_module')")
    variables = environment(CI=ci, PYTHONPATH=str(ROOT / "tests/python/support"), PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    command = [sys.executable, "-m", "pytest", "-q", "--color=no", "-p", "skips", "--continue-on-collection-errors"]
    ran = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=PATIENCE)
    assert ran.stdout.splitlines()[-1].startswith(summary), ran.stdout

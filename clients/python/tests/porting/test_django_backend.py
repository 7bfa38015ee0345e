"""Runs the tests in django_project/ in their own process, because Django's settings are global."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from driving import address
from servers import PATIENCE, environment

HERE = Path(__file__).parent


@pytest.mark.slow
def test_django_backend(server):
    variables = environment(
        CORNDOGS_ADDRESS=address(server),
        DJANGO_SETTINGS_MODULE="django_project.settings",
        PYTHONPATH=os.pathsep.join(map(str, [HERE, HERE.parents[1]])),
    )
    command = [sys.executable, "-m", "django", "test", "django_project.cases"]
    ran = subprocess.run(command, env=variables, capture_output=True, text=True, timeout=5 * PATIENCE, check=False)
    assert ran.returncode == 0, ran.stderr

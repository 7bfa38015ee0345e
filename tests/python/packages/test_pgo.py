"""The training run for profile-guided optimization, which only release builds execute."""

import runpy
from pathlib import Path

import pytest
from servers import BINARY, ROOT

pytestmark = pytest.mark.slow


def test_training_load_runs_and_an_uninstrumented_binary_is_reported(tmp_path):
    record = runpy.run_path(str(ROOT / "packaging" / "pgo.py"))["record"]
    with pytest.raises(SystemExit, match="wrote no profile"):
        record(Path(BINARY).resolve(), Path("llvm-profdata"), tmp_path / "profile", seconds=0.05)

"""Support for the tests that run mypy."""

import shutil
import sys
from pathlib import Path

LINTERS_CACHE = Path(sys.prefix).parent / "mypy"


def mypy_cache(home):
    """A private cache directory. It starts as a copy of that of tests/lint.sh, which has analyzed the same libraries."""
    cache = home / "mypy"
    if LINTERS_CACHE.is_dir():
        shutil.copytree(LINTERS_CACHE, cache)
    return str(cache)

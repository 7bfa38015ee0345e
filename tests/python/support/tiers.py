"""A pytest plugin that marks all tests in `FULL_ONLY` as `slow`, so that `pytest -m "not slow"` needs no system packages."""

from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parents[1]
FULL_ONLY = {TESTS / name for name in ("alerts", "backups", "dashboard", "kubernetes", "languages", "packages", "postgres")}


def pytest_itemcollected(item):
    if not FULL_ONLY.isdisjoint(item.path.parents):
        item.add_marker(pytest.mark.slow)

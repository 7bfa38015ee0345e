"""A pytest plugin, for the tests of any release: applies the exclusions, and records the outcomes."""

import importlib
import os
import re
import sys
from pathlib import Path

import pytest
from results import Results

RESULTS = Results(Path(os.environ["COMPATIBILITY_RESULTS"]), os.environ["COMPATIBILITY_COMMIT"])


def name_of(node_id: str) -> str:
    """Removes the group that xdist appends."""
    return re.sub(r"@[\w-]+$", "", node_id)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items[:] = [item for item in items if RESULTS.select(name_of(item.nodeid))]


@pytest.fixture(scope="session", autouse=True)
def clients_under_test(pytestconfig: pytest.Config) -> None:
    imported = Path(str(importlib.import_module("corndogs_client").__file__))
    assert imported.is_relative_to(pytestconfig.rootpath / "clients"), f"another client was imported: {imported}"
    # The contract would take `corndogs work` from the server's binary. That of 0.2.0 has no such adapter.
    if command := getattr(sys.modules.get("harness"), "WORKERS", {}).get("cli"):
        command[command.index(os.environ["CORNDOGS_BIN"])] = os.environ["COMPATIBILITY_WORKER"]


def pytest_collectreport(report: pytest.CollectReport) -> None:
    if not report.passed:
        RESULTS.record(report.nodeid, report.outcome)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.when == "call" or not report.passed:
        RESULTS.record(name_of(report.nodeid), report.outcome)

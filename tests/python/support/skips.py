"""A pytest plugin that fails skipped tests in CI (`CI=true`), where missing software must not go unnoticed.

If no installation could make a test run, as when it needs privileges, the reason for its skip begins with `optional:`.
"""

import os

import pytest

IS_CI = os.environ.get("CI") == "true"


def fail_if_skipped(report):
    if IS_CI and report.skipped and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not reason.startswith("optional:"):
            report.outcome = "failed"
            report.longrepr = f"CI must not skip this test: {reason}\nInstall what it needs in tests/install.sh."
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return fail_if_skipped((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    return fail_if_skipped((yield))

"""A pytest plugin that lists the test files that used the most CPU time, after a large run.

A child process counts when its parent has waited for it. Orphans, such as the pool of a killed worker, are missing.
"""

import os
from collections import Counter

import pytest

LARGE_RUN = 100
LISTED = 25
STARTED_AT = pytest.StashKey[float]()


def cpu_seconds():
    return sum(os.times()[:4])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    item.stash[STARTED_AT] = cpu_seconds()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.when == "teardown":
        # xdist sends a report's attributes to the process that prints the summary.
        report.cpu_seconds = cpu_seconds() - item.stash[STARTED_AT]
    return report


def pytest_terminal_summary(terminalreporter):
    seconds, tests = Counter(), Counter()
    for reports in terminalreporter.stats.values():
        for report in reports:
            if hasattr(report, "cpu_seconds"):
                seconds[report.fspath] += report.cpu_seconds
                tests[report.fspath] += 1
    if tests.total() < LARGE_RUN:
        return
    terminalreporter.section(f"CPU time by test file ({seconds.total():.0f} s in total, without collection)")
    for file, used in seconds.most_common(LISTED):
        terminalreporter.line(f"{used:7.1f} s {tests[file]:4} tests  {file}")

"""A pytest plugin that reports where the time went, after a large run.

A child process counts when its parent has waited for it, so a shared server counts for the module that stops it.
Orphans, such as the pool of a killed worker, are missing.
"""

import os
from collections import defaultdict
from dataclasses import dataclass

import pytest

LARGE_RUN = 100
LISTED_FILES = 40
STARTED_AT = pytest.StashKey[tuple[float, float]]()


@dataclass
class Cost:
    own_s: float = 0
    children_s: float = 0
    elapsed_s: float = 0
    tests: int = 0

    @property
    def cpu_s(self):
        return self.own_s + self.children_s

    def add(self, report):
        self.elapsed_s += report.duration
        if report.when == "teardown":
            self.own_s += report.own_s
            self.children_s += report.children_s
            self.tests += 1


def cpu_seconds():
    """The CPU time of this process, and that of its children."""
    times = os.times()
    return times.user + times.system, times.children_user + times.children_system


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    item.stash[STARTED_AT] = cpu_seconds()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    # xdist sends a report's attributes to the process that prints the summary.
    report.own_s, report.children_s = (now - before for now, before in zip(cpu_seconds(), item.stash[STARTED_AT]))
    return report


def directory(file):
    """A suite of tests/python, or the tests of the contract or of the Python client."""
    return "/".join(file.split("/")[:-1][:3]) or "."


def print_costs(terminal, title, costs, count=None):
    terminal.section(title)
    terminal.line("  CPU s  children  elapsed s  tests")
    for name, cost in sorted(costs.items(), key=lambda entry: -entry[1].cpu_s)[:count]:
        terminal.line(f"{cost.cpu_s:7.1f} {cost.children_s:9.1f} {cost.elapsed_s:10.1f} {cost.tests:6}  {name}")


def pytest_terminal_summary(terminalreporter):
    reports = [report for reports in terminalreporter.stats.values() for report in reports if hasattr(report, "own_s")]
    directories, files, ends = defaultdict(Cost), defaultdict(Cost), defaultdict(float)
    for report in reports:
        for cost in (directories["all"], directories[directory(report.fspath)], files[report.fspath]):
            cost.add(report)
        worker = getattr(report, "worker_id", None)
        ends[worker] = max(ends[worker], report.stop)
    if directories["all"].tests < LARGE_RUN:
        return
    print_costs(terminalreporter, "time by directory, without collection", directories)
    print_costs(terminalreporter, "the most expensive files", files, LISTED_FILES)
    terminalreporter.line(f"The first worker was idle for the last {max(ends.values()) - min(ends.values()):.0f} s.")

"""The application suite's rules for progress, on hand-written ledgers."""

import math
import sys

import pytest
from servers import ROOT

sys.path.append(str(ROOT / "tests" / "applications"))

from ledger import Display, Ledger, Operation, Process, Run, Settings, Slots, Task
from progress import Progress


def probes_every(period_s):
    return [number * period_s for number in range(int(30 / period_s) + 1)]


def ledger_of(*runs, key="", slots=1, **settings):
    """One worker for 30 seconds. Each run is a task, which was submitted at 0, with its start and its end."""
    worker = Process("worker", ready_at=0)
    tasks = {uuid: Task(0, key) for uuid, _, _ in runs}
    started = [Run(uuid, 1, worker, start, stop, stop < math.inf) for uuid, start, stop in runs if start < math.inf]
    return Ledger(Settings(slots, **settings), [worker], tasks, started, probes=probes_every(0.25), closed_at=30)


def broken(ledger):
    return [text.partition(":")[0] for text in Progress(ledger).violations()]


HUNG, UNSTARTED = ("hung", 0, math.inf), ("unstarted", math.inf, math.inf)


def test_serial_runs_leave_a_slot_idle_unless_they_share_a_key():
    runs = ("a", 0, 10), ("b", 10, 20)
    assert broken(ledger_of(*runs, slots=2)) == ["idle slot"]
    assert broken(ledger_of(*runs, slots=2, key="k")) == []


def test_gaps_between_short_runs_are_not_idle():
    assert broken(ledger_of(*((str(at), at, at + 0.001) for at in range(20)), slots=2)) == []


@pytest.mark.parametrize(("end", "expected"), [(10, ["idle slot"]), (18, [])])
def test_disturbance_excuses_only_its_own_period(end, expected):
    ledger = ledger_of(("a", 20, 21))
    ledger.disturbances.append((0, end))
    assert broken(ledger) == expected


@pytest.mark.parametrize(
    ("period_s", "gap_s", "expected"), [(0.25, 4.5, []), (0.25, 5.7, ["idle slot"]), (1.5, 5.7, []), (1.5, 20, ["idle slot"])]
)
def test_slow_machine_prolongs_the_permitted_idle_time_in_proportion(period_s, gap_s, expected):
    ledger = ledger_of(("a", 0, 1), ("b", 1 + gap_s, 2 + gap_s))
    ledger.probes = probes_every(period_s)
    assert broken(ledger) == expected


@pytest.mark.parametrize(("bound", "start", "expected"), [(1, 8, []), (1, 20, ["idle slot"]), (0, math.inf, []), (0, 8, ["capacity"])])
def test_abandoned_handler_frees_its_slot_within_the_bound(bound, start, expected):
    assert broken(ledger_of(HUNG, ("b", start, start + 1), time_limit_s=2, max_abandoned=bound)) == expected


@pytest.mark.parametrize(("start", "expected"), [(10, ["capacity"]), (16, []), (25, ["idle slot"])])
def test_canceled_handler_keeps_its_key_until_forced(start, expected):
    ledger = ledger_of(HUNG, ("b", start, start + 1), key="k")
    ledger.tasks["hung"] = Task(0, "k", canceled_at=1, forced_at=15)
    assert broken(ledger) == expected


@pytest.mark.parametrize(("task", "expected"), [(("a", 0, 2), []), (UNSTARTED, ["idle slot", "displayed status", "backoff"])])
def test_only_started_tasks_back_off_after_a_kill(task, expected):
    ledger = ledger_of(task, backoff_s=600)
    vars(ledger.workers[0]).update(stopped_at=2, exited_at=2, is_killed=True)
    for run in ledger.runs:
        run.finished = False
    ledger.workers.append(Process("next", ready_at=3))
    ledger.displays.append(Display(20, 20, {task[0]: "retrying"}, {"next": Slots(1)}))
    assert broken(ledger) == expected


@pytest.mark.parametrize(
    ("status", "slots", "expected"),
    [
        ("retrying", Slots(1, abandoned=1, occupied=1), []),
        ("retrying", Slots(1, abandoned=1), ["displayed slots"]),
        ("running", Slots(1, running=1, abandoned=1, occupied=1), ["displayed status", "displayed slots"]),
    ],
)
def test_display_shows_a_stuck_worker(status, slots, expected):
    ledger = ledger_of(HUNG, time_limit_s=2, max_abandoned=0)
    ledger.displays.append(Display(20, 20, {"hung": status}, {"worker": slots}))
    assert broken(ledger) == expected


@pytest.mark.parametrize("kind", ["purge", "replace"])
@pytest.mark.parametrize("prefetch", [0, "auto"])
def test_operations_and_attempts_are_exact_without_prefetch(kind, prefetch):
    ledger = ledger_of(("slow", 0, 4), ("b", 4, 4.001), prefetch=prefetch)
    ledger.operations.append(Operation(kind, 1, 2, ["b"]))
    ledger.runs[1].attempt = 2
    assert broken(ledger) == ([] if prefetch else ["first attempt", kind])

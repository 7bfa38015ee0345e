"""Checks that work gets done, and that the server displays it truthfully. README.md states the rules."""

import math
import statistics
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator

from ledger import CLOCK_S, Display, Ledger, Process, Run

# The suite's tolerances.
IDLE_S, DISPLAY_S, STEP_S = 5, 3, 0.25
# A slot's next task needs several round trips, each of which takes longer on a busy machine.
IDLE_PROBES = 10
# The manual's promises.
ABANDON_S, EXIT_S, SAME_WORKER_S = 5, 3, 35
# The ledger identifies a replaced payload by its run time.
REPLACEMENT_S = 0.05
Violations = Iterator[str]


class Progress:
    def __init__(self, ledger: Ledger) -> None:
        self.ledger, self.settings = ledger, ledger.settings
        self.runs_of: dict[str, list[Run]] = defaultdict(list)
        for run in ledger.runs:
            self.runs_of[run.task].append(run)
        self.removals = {uuid: each for each in ledger.operations if each.kind != "replace" for uuid in each.tasks}

    def violations(self) -> list[str]:
        """The first violation of each rule."""
        rules = {
            "idle slot": self.idle_slots(),
            "capacity": self.capacity(),
            "displayed status": self.statuses(),
            "displayed slots": self.slots(),
            "backoff": self.backoffs(),
            "first attempt": self.first_attempts(),
            "scaler": self.scaler(),
        }
        return [f"{name}: {text}" for name, found in rules.items() if (text := next(found, None))] + list(self.operations())

    def attempt_end(self, run: Run) -> float:
        interrupted_at = run.worker.stopped_at + self.settings.grace_s
        return min(run.stop, run.start + self.settings.time_limit_s, self.ledger.tasks[run.task].canceled_at, interrupted_at)

    def returned_by(self, run: Run) -> float:
        """When the server must know that the attempt has ended."""
        ended, worker = self.attempt_end(run), run.worker
        return ended if ended < worker.stopped_at else worker.exited_at + self.settings.lease_s * worker.is_killed

    def abandoned_by(self, run: Run) -> float:
        noticed_at = self.attempt_end(run) + self.ledger.tasks[run.task].cancel_latency_s + self.settings.notice_s
        return min(noticed_at, run.start + self.settings.time_limit_s) + ABANDON_S

    def alive_until(self, run: Run) -> float:
        return self.attempt_end(run) if self.settings.kills_handlers else run.stop

    def key_free_by(self, run: Run) -> float:
        return min(run.stop + EXIT_S * (run.stop == run.worker.exited_at), self.ledger.tasks[run.task].forced_at)

    def has_succeeded(self, run: Run) -> bool:
        return run.finished and run.stop == self.attempt_end(run)

    def first_start(self, uuid: str) -> float:
        return self.runs_of[uuid][0].start if self.runs_of[uuid] else math.inf

    def withdrawn_at(self, uuid: str) -> float:
        return min(self.ledger.tasks[uuid].canceled_at, self.removals[uuid].began if uuid in self.removals else math.inf)

    def is_calm(self, since: float, until: float) -> bool:
        """A killed worker may have received any task, which then waits for its lease."""
        kills = [(each.stopped_at, each.exited_at + self.settings.lease_s) for each in self.ledger.workers if each.is_killed]
        return not any(began < until and since < ended for began, ended in self.ledger.disturbances + kills)

    def serving(self, since: float, until: float) -> list[Process]:
        return [each for each in self.ledger.workers if each.ready_at <= since and until < min(each.stopped_at, each.exited_at)]

    def runs_on(self, worker: Process, since: float, until: float) -> list[Run]:
        return [run for run in self.ledger.runs if run.worker is worker and run.start <= until and since < run.stop]

    def unused_slots(self, worker: Process, since: float, until: float) -> int:
        """The slots that were idle for the whole period, even if each handler had a different one."""
        runs = self.runs_on(worker, since, until)
        abandoned = sum(self.abandoned_by(run) <= since for run in runs)
        return self.settings.slots - len(runs) + min(abandoned, self.settings.max_abandoned)

    def is_due(self, uuid: str, worker: Process, since: float, until: float) -> bool:
        if since < self.ledger.tasks[uuid].submitted_at or self.withdrawn_at(uuid) <= until:
            return False
        if self.settings.has_few_attempts:
            return until < self.first_start(uuid) < math.inf
        for run in (run for run in self.runs_of[uuid] if run.start <= until):
            ended = self.returned_by(run)
            is_copy = run.worker is worker and since < min(run.stop, ended + SAME_WORKER_S)
            if self.has_succeeded(run) or is_copy or since < ended + self.settings.backoff_s:
                return False
        return True

    def runnable(self, worker: Process, since: float, until: float) -> Iterator[str]:
        """The tasks that the worker could have started at any time of the period."""
        tasks = self.ledger.tasks
        used = Counter(tasks[run.task].key for run in self.ledger.runs if run.start <= until and since < self.key_free_by(run))
        for uuid, task in tasks.items():
            if (not task.key or used[task.key] < self.settings.tasks_per_key) and self.is_due(uuid, worker, since, until):
                yield uuid
            if self.settings.is_ordered and since < self.withdrawn_at(uuid):
                used[task.key] += not any(self.has_succeeded(run) and run.stop <= since for run in self.runs_of[uuid])

    def idle_deadline(self, since: float) -> float:
        """When a slot that became idle at this time must have a task."""
        probes = self.ledger.probes
        # The first of the later probes may have begun earlier.
        last = bisect_right(probes, since) + IDLE_PROBES
        return max(since + IDLE_S, probes[last]) if last < len(probes) else math.inf

    def idle_slots(self) -> Violations:
        since = min((task.submitted_at for task in self.ledger.tasks.values()), default=math.inf)
        while (until := self.idle_deadline(since)) <= self.ledger.closed_at:
            longest = None
            while until <= self.ledger.closed_at and (stall := self.stall(since, until)):
                until, longest = until + 1, stall
            if longest:
                yield longest
            since = until if longest else since + STEP_S

    def stall(self, since: float, until: float) -> str | None:
        if not self.is_calm(since, until):
            return None
        unused = {worker: self.unused_slots(worker, since, until) for worker in self.serving(since, until)}
        # A fixed buffer keeps its tasks behind slow handlers.
        if self.settings.prefetch not in (0, "auto") and any(count <= 0 for count in unused.values()):
            return None
        for worker, count in unused.items():
            if count > 0 and (tasks := list(self.runnable(worker, since, until))):
                idle = f"{count} of {self.settings.slots} slots of {worker.name} were idle for {until - since:.0f} s"
                return f"{idle} from {since % 1000:.1f}, while {len(tasks)} tasks could run, such as {tasks[0]}"
        return None

    def capacity(self) -> Violations:
        """Progress must not come from exceeding a limit."""
        tasks, alive = self.ledger.tasks, []
        for run in self.ledger.runs:
            now, key = run.start + CLOCK_S, tasks[run.task].key
            alive = [other for other in alive if now < self.alive_until(other)]
            holders = [other for other in alive if tasks[other.task].key == key and now < tasks[other.task].forced_at]
            if key and len(holders) >= self.settings.tasks_per_key:
                yield f"{run} shared its key or limit with {holders[0]}"
            neighbors = [other for other in alive if other.worker is run.worker]
            abandoned = sum(self.attempt_end(other) < now for other in neighbors)
            if len(neighbors) - min(abandoned, self.settings.max_abandoned) >= self.settings.slots:
                yield f"{run} started beside {len(neighbors)} handlers"
            alive.append(run)

    def calm_displays(self) -> Iterator[tuple[Display, float, float]]:
        """Each comes with the period whose events it may or may not reflect."""
        for display in self.ledger.displays:
            since, until = display.began - DISPLAY_S, display.ended + DISPLAY_S
            if self.is_calm(since, until):
                yield display, since, until

    def possible_statuses(self, uuid: str, since: float, until: float) -> set[str]:
        task, removal = self.ledger.tasks[uuid], self.removals.get(uuid)
        runs = [run for run in self.runs_of[uuid] if run.start <= until]
        possible = {"completed"} if any(run.finished and run.stop <= until for run in runs) else set()
        if any(run.start < since and until < self.attempt_end(run) for run in runs):
            return {"running"}
        if self.withdrawn_at(uuid) <= until:
            possible.add("moved" if removal and removal.kind == "move" else "canceled")
        last = self.runs_of[uuid][-1] if runs else None
        is_done = last and self.has_succeeded(last) and last.stop < since and not last.worker.is_killed
        is_removed = removal and removal.ended < since and not self.runs_of[uuid]
        if is_done or is_removed or task.canceled_at < since:
            return possible
        if self.settings.prefetch or any(since < self.returned_by(run) for run in runs):
            possible.add("running")
        # A task is also listed as retrying while it waits for the handler that holds its key.
        return possible | {"waiting"} | ({"blocked", "retrying"} if task.key else {"retrying"} if runs else set())

    def statuses(self) -> Violations:
        for display, since, until in self.calm_displays():
            for uuid in (uuid for uuid, task in self.ledger.tasks.items() if task.submitted_at < display.began):
                shown, possible = display.statuses.get(uuid, "missing"), self.possible_statuses(uuid, since, until)
                if shown not in possible:
                    yield f"{uuid} was {shown} at {display.began % 1000:.1f}, instead of {' or '.join(sorted(possible))}"

    def possible_slots(self, worker: Process, since: float, until: float) -> dict[str, tuple[float, float]]:
        """The minimum and maximum of each displayed number."""
        runs, bound = self.runs_on(worker, since, until), self.settings.max_abandoned
        running = sum(run.start < since and until < self.attempt_end(run) for run in runs)
        fewest = sum(self.abandoned_by(run) < since and until < self.alive_until(run) for run in runs)
        most = sum(self.attempt_end(run) + ABANDON_S < min(until, run.stop + DISPLAY_S) for run in runs)
        return {
            "total": (self.settings.slots, self.settings.slots),
            "running": (running, math.inf if self.settings.prefetch else sum(since < self.attempt_end(run) for run in runs)),
            "abandoned": (fewest, most),
            "occupied": (max(0, fewest - bound), max(0, most - bound)),
        }

    def slots(self) -> Violations:
        for display, since, until in self.calm_displays():
            for worker in self.serving(since, until):
                where = f"{worker.name} at {display.began % 1000:.1f}"
                if not (shown := display.workers.get(worker.name)):
                    yield f"{where} was not listed"
                    continue
                for name, (low, high) in self.possible_slots(worker, since, until).items():
                    if not low <= getattr(shown, name) <= high:
                        yield f"{where} had {shown}, but {name} was between {low} and {high}"

    def backoffs(self) -> Violations:
        for display in self.ledger.displays:
            retrying = [uuid for uuid, task in self.ledger.tasks.items() if display.statuses.get(uuid) == "retrying" and not task.key]
            if unstarted := [uuid for uuid in retrying if self.first_start(uuid) > display.ended + IDLE_S]:
                yield f"{len(unstarted)} tasks were retrying although they had never started, such as {unstarted[0]}"

    def first_attempts(self) -> Violations:
        """A delivery can cross a worker's shutdown."""
        late = []
        for run in (runs[0] for runs in self.runs_of.values() if runs and runs[0].attempt != 1):
            since = self.ledger.tasks[run.task].submitted_at
            if not any(each.stopped_at < run.start and since < each.exited_at for each in self.ledger.workers):
                late.append(run)
        if late and not self.settings.prefetch:
            yield f"{len(late)} first runs had a later attempt, such as {late[0]}"

    def operations(self) -> Violations:
        for operation in self.ledger.operations:
            began, ended = operation.began, operation.ended
            workers = self.serving(began, ended)
            if workers and self.settings.prefetch:
                continue
            # A task may have been on its way to each slot that was not busy.
            busy = sum(run.start < began and ended < self.attempt_end(run) for run in self.ledger.runs)
            missed = [self.runs_of[uuid][0] for uuid in operation.tasks if ended < self.first_start(uuid) < math.inf]
            if operation.kind == "replace":
                missed = [run for run in missed if run.stop - run.start < REPLACEMENT_S / 2]
            if len(missed) > len(workers) * self.settings.slots - busy:
                yield f"{operation.kind}: {len(missed)} tasks started unchanged after {ended % 1000:.1f}, such as {missed[-1]}"

    def scaler(self) -> Violations:
        """A single response can include tasks whose completions are on their way."""
        if self.ledger.replicas and statistics.median_low(self.ledger.replicas) > 2:
            yield f"it requested {self.ledger.replicas} replicas instead of 2"

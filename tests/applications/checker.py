"""Compares the ledger with the guarantees for handlers, and with the server's statuses and statistics."""

from collections import defaultdict
from collections.abc import Callable, Iterator

from application import Application
from ledger import CLOCK_S, Run
from plan import CONCURRENCY_LIMIT, HARMLESS_FAULTS, SERVER_FAULTS, TIME_LIMIT_S
from progress import Progress

# A run time includes the framework's work, or the start of a program.
OVERHEAD_S, PROGRAM_OVERHEAD_S = 1.0, 4.0
UNRESPONSIVE_S = 6.0
Violations = Iterator[str]


class Checker:
    def __init__(self, app: Application) -> None:
        self.app, self.plan = app, app.plan
        self.tasks, self.runs = app.tasks(), app.runs()
        self.history = {uuid: app.call("GetTaskHistory", uuid=uuid)["transitions"] for uuid in self.tasks}
        self.runs_of = {uuid: [run for run in self.runs if run.task == uuid] for uuid in self.tasks}
        # A start can be committed just before its worker is lost or its task is taken away. No server can tell.
        per_slot = 3 if "batches" in self.plan.features else 1
        victims = sum(worker.is_victim for worker in app.workers)
        self.lost_starts = victims * self.plan.slots * per_slot

    def violations(self) -> list[str]:
        checks = {
            "guarantee 1": [self.unstarted_tasks, self.unresponsive_worker],
            "guarantee 2": [self.single_attempts],
            "guarantee 3": [self.limits, self.order],
            "guarantee 4": [self.copies],
            "guarantee 5": [],
            "guarantee 6": [self.suspects],
            "idle slot": [Progress(self.app.close_ledger()).idle_slots],
            "status": [self.statuses],
            "statistics": [self.statistics],
        }
        checks["guarantee 4" if self.plan.fault in SERVER_FAULTS else "guarantee 5"].append(self.repeats)
        return [f"{name}: {text}" for name, each in checks.items() for check in each for text in check()]

    def count(self, uuid: str, *kinds: str) -> int:
        return sum(each["kind"] in kinds for each in self.history[uuid])

    def unstarted_tasks(self) -> Violations:
        surplus = {uuid: int(task.get("failedAttempts", 0)) - len(self.runs_of[uuid]) for uuid, task in self.tasks.items()}
        charged = {uuid: attempts for uuid, attempts in surplus.items() if attempts > 0}
        killed = self.interrupted_starts("failed") if self.plan.runtime == "cli" else 0
        if sum(charged.values()) > self.lost_starts + killed:
            yield f"attempts were used without a start: {charged}"
        if "rate-limit" in self.plan.features:
            uses = self.app.call("GetLimits", name=f"{self.app.queue}-rate-limit").get("uses", [])
            spent = max((int(each.get("spent", 0)) for each in uses), default=0)
            attempts = len({(run.task, run.attempt) for run in self.runs})
            if not attempts <= spent <= attempts + self.lost_starts + self.interrupted_starts():
                yield f"{attempts} attempts started, but the rate limit counts {spent}"

    def interrupted_starts(self, *kinds: str) -> int:
        """The leases that ended before their handlers wrote to the ledger. A program can be killed while it loads."""
        kinds = kinds or ("canceled", "requeued", *["failed"] * (self.plan.runtime == "cli"))
        started = {(run.task, run.attempt) for run in self.runs}
        return sum(
            each["kind"] in kinds and "worker" in each and (uuid, int(each["attempt"])) not in started
            for uuid, transitions in self.history.items()
            for each in transitions
        )

    def unresponsive_worker(self) -> Violations:
        if self.app.frozen:
            name, until = self.app.frozen
            claims = [each for all_ in self.history.values() for each in all_ if each["kind"] == "claimed"]
            times = [at for each in claims if each.get("worker") == name and (at := int(each["time"]) / 1e9) < until]
            if times and max(times) - min(times) > UNRESPONSIVE_S:
                yield f"a frozen worker received tasks for {max(times) - min(times):.1f} s"

    def single_attempts(self) -> Violations:
        for uuid, runs in self.runs_of.items() if self.plan.features & {"one-attempt", "acks-early"} else ():
            # A graceful shutdown releases the tasks that it interrupts.
            allowed = 1 + self.count(uuid, "requeued", "released" if self.plan.fault == "deploy" else "")
            if len(runs) > allowed:
                yield f"a task with one attempt started again: {'; '.join(map(str, runs))}"
        if self.app.poison and self.tasks[self.app.poison]["status"] != "dead":
            yield "the task that kills its worker is not dead"

    def overlaps(self, runs: list[Run], key: Callable[[Run], object], limit: int) -> Violations:
        earlier = defaultdict(list)
        for run in runs:
            others = [other for other in earlier[key(run)] if other.stop > run.start + CLOCK_S]
            if len(others) >= limit:
                yield f"{run} ran beside {'; '.join(map(str, others))}"
            earlier[key(run)].append(run)

    def connected_runs(self) -> list[Run]:
        """Omits the handlers of a worker that was away for longer than its leases."""
        away = self.app.away
        return [run for run in self.runs if not (run.worker.is_victim and run.start < away[1] and run.stop > away[0])]

    def limits(self) -> Violations:
        features, runs = self.plan.features, self.connected_runs()
        if "concurrency" in features:
            yield from self.overlaps(runs, lambda _: None, CONCURRENCY_LIMIT)
        if features & {"keyed-concurrency", "order"}:
            yield from self.overlaps(runs, lambda run: self.tasks[run.task]["metadata"]["key"], 1)
        if "unique" in features:
            keyed = [run for run in runs if run.task not in self.app.scheduled]
            yield from self.overlaps(keyed, lambda run: self.tasks[run.task]["metadata"]["key"], 1)

    def order(self) -> Violations:
        latest: dict[str, Run] = {}
        position = self.app.submitted.index
        for run in self.connected_runs() if "order" in self.plan.features else ():
            key = self.tasks[run.task]["metadata"]["key"]
            if not self.count(run.task, "requeued"):
                if key in latest and position(latest[key].task) > position(run.task):
                    yield f"{latest[key]} overtook {run}"
                latest[key] = run

    def copies(self) -> Violations:
        return self.overlaps(self.runs, lambda run: (run.task, run.worker.name), 1)

    def repeats(self) -> Violations:
        for uuid, runs in self.runs_of.items() if self.plan.fault in HARMLESS_FAULTS else ():
            if self.count(uuid, "canceled", "requeued"):
                continue
            failures = self.count(uuid, "failed")
            if self.plan.fault not in SERVER_FAULTS and len(runs) > failures + 1:
                yield f"a task ran again without a failure: {'; '.join(map(str, runs))}"
            # A time limit can also end during a pause or an outage.
            is_limited = "time-limit" in self.plan.features
            for run in runs:
                counts = run.finished and not (is_limited and (failures or run.stop - run.start > TIME_LIMIT_S - 0.2))
                if counts and (run is not runs[-1] or self.tasks[uuid]["status"] != "completed"):
                    yield f"{run} finished, but did not complete its task"

    def suspects(self) -> Violations:
        dead = [uuid for uuid, task in self.tasks.items() if task["status"] == "dead" and uuid != self.app.poison]
        if self.app.poison and dead:
            yield f"{len(dead)} tasks died with the one that kills its worker"

    def statuses(self) -> Violations:
        yield from (f"{uuid} is lost" for uuid in self.app.submitted if uuid not in self.tasks)
        for uuid, task in self.tasks.items():
            has_effect = any(run.finished or "acks-early" in self.plan.features for run in self.runs_of[uuid])
            if task["status"] not in ("completed", "dead", "canceled"):
                yield f"{uuid} is still {task['status']}"
            elif task["status"] == "completed" and not has_effect:
                yield f"{uuid} is completed without an effect"
        if "next" in self.plan.features and (count := len(self.app.tasks("-next"))) != len(self.completed()):
            yield f"{len(self.completed())} tasks completed, and submitted {count} next tasks"

    def completed(self) -> list[str]:
        return [uuid for uuid, task in self.tasks.items() if task["status"] == "completed"]

    def statistics(self) -> Violations:
        lines = self.app.call("GetQueueFigures", queue=self.app.queue).get("lines", [])
        counted = sum(int(line.get("events", {}).get("completed", 0)) for line in lines)
        if counted != len(self.completed()):
            yield f"{len(self.completed())} tasks completed, but the server counts {counted}"
        timed = sum(int(line.get("worked", {}).get("count", 0)) for line in lines)
        if timed > len(self.runs) + self.lost_starts + self.interrupted_starts():
            yield f"{len(self.runs)} handlers started, but the server has {timed} run times"
        # A process can be frozen between its own measurement and the ledger's.
        is_exact = "acks-early" not in self.plan.features and self.plan.fault not in ("pause", "long-freeze")
        overhead_s = PROGRAM_OVERHEAD_S if self.plan.runtime == "cli" else OVERHEAD_S
        for uuid in self.completed() if is_exact else ():
            reported = int(self.tasks[uuid].get("runTimeUs", 0)) / 1e6
            if not any(-0.1 < reported - (run.stop - run.start) < overhead_s for run in self.runs_of[uuid]):
                yield f"the run time is {reported:.2f} s for {'; '.join(map(str, self.runs_of[uuid]))}"

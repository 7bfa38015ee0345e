"""Hangs, deploys, kills and bulk operations on a healthy cluster, which `progress.py` judges."""

import math
import random
import struct
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import grpc
from application import Application, Json
from ledger import Display, Operation, Slots
from plan import UNSUPPORTED, Plan
from progress import ABANDON_S, DISPLAY_S, REPLACEMENT_S, Progress
from workers import Worker

SLOTS = 4
SHORT_S, SLOW_S, FOREVER_S = 0.001, 1.5, 1e6
PATIENCE_S = 40
KEYS = ["order", "keyed-concurrency", "concurrency", "unique"]


class Stalled(Exception):
    pass


class SituationPlan(Plan):
    slots = SLOTS
    max_attempts = 25

    @property
    def lease_s(self) -> int:
        """Unless a lease must expire, it is so long that waiting for it counts as a stall."""
        return 5 if "kills" in self.features else 15

    def worker_options(self) -> dict[str, object]:
        return super().worker_options() | ({"grace_s": 60} if "kills" in self.features else {})


class Situation(Application):
    def play(self, all_ready: threading.Barrier) -> list[str]:
        """Returns the violations."""
        self.configure()
        self.start_ready_worker()
        all_ready.wait()
        done, stalls = threading.Event(), []
        with ThreadPoolExecutor(1) as pool:
            watcher = pool.submit(self.watch, done)
            try:
                SITUATIONS[self.plan.fault][0](self)
                time.sleep(DISPLAY_S)
            except Stalled as stall:
                stalls.append(str(stall))
            finally:
                done.set()
            watcher.result()
        self.read_display()
        return Progress(self.close_ledger()).violations() + stalls

    def watch(self, done: threading.Event) -> None:
        # Long lists are expensive.
        while not done.wait(1 + len(self.submitted) / 100):
            self.read_display()

    def read_display(self) -> None:
        began = time.time()
        tasks = self.list_tasks(uuids=list(self.ledger.tasks)) if self.ledger.tasks else {}
        statuses = {uuid: task["status"] if task["queue"] == self.queue else "moved" for uuid, task in tasks.items()}
        fields = "slots", "running", "abandoned", "abandonedSlots"
        listed = {each["name"]: Slots(*(int(each.get(name, 0)) for name in fields)) for each in self.connected()}
        workers = {worker.name: listed[worker.listed_as] for worker in self.workers if worker.listed_as in listed}
        self.ledger.displays.append(Display(began, time.time(), statuses, workers))

    def read_scaler(self, channel: grpc.Channel) -> None:
        def field(number: int, data: bytes) -> bytes:
            return bytes([number << 3 | 2, len(data)]) + data

        trigger = {"queue": self.queue, "jobs": str(SLOTS), "tasksPerWorker": "5000"}
        entries = b"".join(field(3, field(1, name.encode()) + field(2, value.encode())) for name, value in trigger.items())
        get_metrics = channel.unary_unary("/externalscaler.ExternalScaler/GetMetrics")
        response = get_metrics(field(1, entries) + field(2, b"corndogs-workers"), timeout=PATIENCE_S)
        # The last field is the value as a double, unless that is 0.
        self.ledger.replicas.append(round(struct.unpack("<d", response[-8:])[0]) if response[-9:-8] == b"\x19" else 0)

    def wait(self, condition: Callable[[], object], what: str, every_s: float = 0.3) -> None:
        """Continues for as long as new tasks start, however slow the machine is."""
        deadline, started = time.monotonic() + PATIENCE_S, self.started()
        while not condition():
            if (latest := self.started()) != started:
                deadline, started = time.monotonic() + PATIENCE_S, latest
            if time.monotonic() > deadline:
                raise Stalled(f"waited {PATIENCE_S} s for {what}")
            time.sleep(every_s)

    def started(self, *workers: Worker) -> set[str]:
        return {event["task"] for each in workers or self.workers for event in list(each.adapter.events) if event["event"] == "start"}

    def await_starts(self, tasks: list[str], *workers: Worker) -> None:
        self.wait(lambda: self.started(*workers).issuperset(tasks), f"the start of {len(tasks)} tasks", every_s=0.1)

    def await_empty_queue(self) -> None:
        first_page = partial(self.call, "ListTasks", filter={"queue": self.queue}, pageSize=1)
        self.wait(lambda: not {"tasks", "nextPageToken"} & set(first_page()), "an empty queue")

    def add(self, durations: list[float], keys: list[str] | None = None, **step: float) -> list[str]:
        """Submits stubborn tasks, by default each with its own key."""
        keys = keys or [f"k{len(self.submitted) + number}" for number in range(len(durations))]
        steps = [{"s": seconds, "mode": "stubborn", **step} for seconds in durations]
        return self.submit_all([self.task(each, key) for each, key in zip(steps, keys, strict=True)])

    def keys(self, tasks: list[str]) -> list[str]:
        return [self.ledger.tasks[uuid].key for uuid in tasks]

    def cancel(self, tasks: list[str], force: bool = False) -> None:
        for uuid in tasks:
            task, began = self.ledger.tasks[uuid], time.time()
            task.canceled_at, task.forced_at = min(task.canceled_at, began), began if force else math.inf
            self.call("CancelTask", uuid=uuid, force=force)
            task.cancel_latency_s += time.time() - began

    def change(self, kind: str, tasks: list[str]) -> None:
        whole_queue: Json = {"filter": {"queue": self.queue}, "everything": True}
        began = time.time()
        if kind == "purge":
            self.call("CancelTasks", target=whole_queue, force=True)
        elif kind == "cancel":
            self.call("CancelTasks", target={"filter": {"metadata": {"customer": self.queue}}})
        elif kind == "move":
            self.call("UpdateTasks", target=whole_queue, newQueue=f"{self.queue}-moved")
        else:
            self.add([REPLACEMENT_S] * len(tasks), self.keys(tasks))
        self.ledger.operations.append(Operation(kind, began, time.time(), tasks))

    def hang(self, count: int = SLOTS) -> list[str]:
        tasks = self.add([FOREVER_S] * count)
        self.await_starts(tasks)
        return tasks

    def await_abandonment(self) -> None:
        """Lasts until a display must include the handlers whose attempts have just ended."""
        time.sleep(self.ledger.settings.notice_s + ABANDON_S + DISPLAY_S)

    def congest(self) -> tuple[list[str], list[str]]:
        """Returns all tasks of a backlog, and those that wait, just as slow ones take all slots. A buffer is then full."""
        ahead, behind = (4, 8) if "auto-prefetch" in UNSUPPORTED.get(self.plan.runtime, ()) else (40, 55)
        tasks = self.add([SHORT_S] * ahead + [SLOW_S] * SLOTS + [SHORT_S] * behind)
        self.await_starts(tasks[ahead:-behind])
        return tasks, tasks[-behind:]

    def kill_with_unstarted_tasks(self) -> list[str]:
        [worker] = self.workers
        if self.ledger.settings.prefetch:
            tasks, _ = self.congest()
        else:
            worker.stopped_at = time.time()
            worker.freeze()
            tasks = self.add([SHORT_S] * 3 * SLOTS)
            time.sleep(1)
        worker.kill()
        return tasks


def time_limit(app: Situation) -> None:
    """The retries are due before the healthy tasks, but only another worker can run them soon."""
    hung = app.add([SHORT_S] * SLOTS, first_s=FOREVER_S)
    app.await_starts(hung)
    app.await_starts(app.add([0.1] * 2 * SLOTS))
    app.start_ready_worker()
    app.await_empty_queue()


def cancel(app: Situation) -> None:
    hung = app.hang()
    healthy = app.add([0.5] * 2 * SLOTS)
    app.cancel(hung)
    app.await_abandonment()
    app.await_starts(healthy)


def force(app: Situation) -> None:
    """Hung handlers keep their keys after a cancellation, until it is forced."""
    hung = app.hang(2)
    successors = app.add([0.1] * 2, app.keys(hung))
    app.cancel(hung[:1])
    others = app.add([0.1] * SLOTS)
    app.await_abandonment()
    app.cancel(hung, force=True)
    app.await_starts(successors + others)


def orderly_exit(app: Situation) -> None:
    """The worker exits with one canceled handler, and one that it interrupts."""
    canceled, interrupted = app.hang(2)
    app.cancel([canceled])
    [successor] = app.add([0.1], app.keys([canceled]))
    old, new = app.workers[0], app.start_ready_worker()
    old.terminate()
    app.await_starts([successor])
    app.await_starts([interrupted], new)
    app.wait(lambda: old.exited_at < math.inf, "the worker's exit")


def hard_deploys(app: Situation) -> None:
    """Each ends like `docker stop`, with SIGKILL during the grace period."""
    tasks = app.hang()
    for _ in range(2):
        old = app.workers[-1]
        old.terminate()
        deadline = time.monotonic() + DISPLAY_S
        new = app.start_ready_worker()
        time.sleep(max(0, deadline - time.monotonic()))
        old.kill()
        app.await_starts(tasks, new)


def kill(app: Situation) -> None:
    tasks = app.kill_with_unstarted_tasks()
    app.start_ready_worker()
    app.await_starts(tasks)


def kill_and_purge(app: Situation) -> None:
    app.change("purge", app.kill_with_unstarted_tasks())
    app.start_ready_worker()
    app.await_empty_queue()


def operations(app: Situation) -> None:
    with grpc.insecure_channel(app.cluster.addresses[0]) as channel:
        # The cancellation would also match moved tasks.
        for kind in ("purge", "cancel", "replace", "move"):
            tasks, waiting = app.congest()
            app.read_scaler(channel)
            app.change(kind, waiting[: 5 * SLOTS] if kind == "replace" else tasks)
            app.await_empty_queue()


def backlog(app: Situation) -> None:
    """One key's first task hangs, which must not delay the other keys."""
    hung = app.hang(1)
    blocked = app.add([SHORT_S] * 10, app.keys(hung) * 10)
    durations = app.plan.chance.choices([SHORT_S, 0.7], [25, 1], k=60)
    app.await_starts(app.add(durations, [f"shared{number % 6}" for number in range(60)]))
    app.cancel(hung, force=True)
    app.await_starts(blocked)


# The course, the features, and alternatives for one more feature.
SITUATIONS: dict[str, tuple[Callable[[Situation], None], set[str], list[str]]] = {
    "time-limit": (time_limit, {"abandons", "long-time-limit"}, []),
    "cancel": (cancel, {"abandons"}, []),
    "cancel-bounded": (cancel, {"abandons", "max-abandoned"}, []),
    "force": (force, set(), KEYS),
    "exit": (orderly_exit, {"grace-period"}, KEYS),
    "deploys": (hard_deploys, {"kills"}, []),
    "kill": (kill, {"kills", "long-backoff"}, []),
    "kill-auto": (kill, {"kills", "long-backoff", "auto-prefetch"}, []),
    "purge": (kill_and_purge, {"kills"}, []),
    "purge-auto": (kill_and_purge, {"kills", "auto-prefetch"}, []),
    "operations": (operations, {"unique"}, []),
    "operations-auto": (operations, {"unique", "auto-prefetch"}, []),
    "backlog": (backlog, set(), KEYS[:3]),
    "backlog-auto": (backlog, {"auto-prefetch"}, KEYS[:3]),
}


def make_plans(seed: int, names: list[str], runtimes: list[str]) -> list[Plan]:
    """Gives each situation to one of the runtimes that support it, in rotation."""
    plans: list[Plan] = []
    for number, name in enumerate(names):
        _, features, alternatives = SITUATIONS[name]
        if able := [each for each in runtimes if features.isdisjoint(UNSUPPORTED.get(each, ()))]:
            runtime, chance = able[(seed // 2 + number) % len(able)], random.Random(f"{seed} {name}")
            chosen = {chance.choice(alternatives)} if alternatives else set()
            if "auto-prefetch" not in features and chance.random() < 0.25:
                chosen.add("polling")
            plans.append(SituationPlan(runtime, name, (features | chosen) - UNSUPPORTED.get(runtime, set()), chance))
    return plans

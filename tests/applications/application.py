"""One runtime's queue, workers and tasks during a seed."""

import base64
import json
import math
import time
import urllib.error
import urllib.request
from contextlib import ExitStack
from http.client import HTTPException
from pathlib import Path
from typing import Any
from uuid import uuid4

from harness import until
from ledger import Ledger, Run, Task
from plan import CONCURRENCY_LIMIT, Plan
from servers import Cluster
from workers import Worker

Json = dict[str, Any]
SLOW_CALL_S = 2


def call(cluster: Cluster, method: str, **request: Any) -> Json:
    """Retries through any outage, with one idempotency key."""
    headers = {"content-type": "application/json", "idempotency-key": uuid4().hex}

    def try_nodes() -> list[Json]:
        for port in cluster.http_ports:
            url = f"http://127.0.0.1:{port}/corndogs.v1alpha1.CorndogsService/{method}"
            try:
                with urllib.request.urlopen(urllib.request.Request(url, json.dumps(request).encode(), headers), timeout=10) as response:
                    return [json.load(response)]
            except urllib.error.HTTPError as error:
                assert error.code >= 500, f"{method}: {error.read()}"
            except (OSError, HTTPException):
                pass
        return []

    return until(try_nodes, method, 120)[0]


class Application(ExitStack):
    def __init__(self, plan: Plan, cluster: Cluster, home: Path) -> None:
        super().__init__()
        self.plan, self.cluster, self.home = plan, cluster, home
        self.name = f"{plan.runtime}-{plan.fault}"
        self.queue = f"{self.name}-{home.name}"
        self.workers: list[Worker] = []
        self.ledger = Ledger(plan.settings(), self.workers)
        self.submitted: list[str] = []
        self.scheduled: set[str] = set()
        self.slow_calls = 0
        self.poison = ""
        self.away = math.inf, math.inf
        """When the victim of the fault could not know what had happened to its tasks."""
        self.frozen: tuple[str, float] | None = None
        """The name of a worker that was frozen before it had any task, and when it continued."""

    def call(self, method: str, **request: Any) -> Json:
        began = time.time()
        response = call(self.cluster, method, **request)
        # The workers' calls were probably as slow.
        if time.time() - began > SLOW_CALL_S:
            self.slow_calls += 1
            self.ledger.disturbances.append((began, time.time()))
        return response

    def record_fault(self, began: float) -> None:
        """The fault has just ended, but the leases that it has orphaned have not."""
        self.ledger.disturbances.append((began, time.time() + self.plan.lease_s))

    def close_ledger(self) -> Ledger:
        self.ledger.closed_at, self.ledger.runs = time.time(), self.runs()
        return self.ledger

    def configure(self) -> None:
        ordered = {"orderBy": ["key"], "stage": {"stage": "dead", "releasesKey": True}}
        settings = {"concurrency": {"maxInFlight": CONCURRENCY_LIMIT}, "order": ordered}
        limits = {"rate-limit": {"amount": 1000, "per": 3600}, "keyed-concurrency": {"amount": 1, "by": ["key"]}}
        for feature in self.plan.features & set(settings):
            self.call("SetQueue", queue=self.queue, **settings[feature])
        for feature in self.plan.features & set(limits):
            self.call("SetLimit", limit={"name": f"{self.queue}-{feature}", "queues": [self.queue], **limits[feature]})

    def start_worker(self) -> Worker:
        log = self.home / f"{self.name}{len(self.workers)}.log"
        self.workers.append(self.enter_context(Worker(self.plan, self.queue, self.cluster.ports, log)))
        return self.workers[-1]

    def start_ready_worker(self) -> Worker:
        known, worker = {each.listed_as for each in self.workers}, self.start_worker()
        [worker.listed_as] = until(lambda: {each["name"] for each in self.connected()} - known, f"the worker {worker.name}", 60)
        worker.ready_at = time.time()
        return worker

    def connected(self) -> list[Json]:
        """These calls wait for each other, so a slow one excuses no worker."""
        listed = call(self.cluster, "ListConnectedWorkers", queue=self.queue)
        if "missingNodes" in listed:
            self.ledger.disturbances.append((time.time(), time.time()))
        return listed.get("workers", [])

    def submit(self, seconds: float, mode: str, function: str = "", **fields: Any) -> str:
        task = self.task({"s": seconds, "mode": mode}, f"k{len(self.submitted) % 3}", function, **fields)
        return self._record(self.call("SubmitTask", **task)["task"]["uuid"], task)

    def submit_all(self, tasks: list[Json]) -> list[str]:
        accepted = self.call("SubmitTasks", tasks=tasks)["tasks"]
        return [self._record(each["uuid"], task) for each, task in zip(accepted, tasks, strict=True)]

    def _record(self, uuid: str, task: Json) -> str:
        features = self.plan.features
        key = task["metadata"]["key"] if features & {"order", "keyed-concurrency"} else task.get("uniqueKey", "")
        self.ledger.tasks.setdefault(uuid, Task(time.time(), "queue" if "concurrency" in features else key))
        self.submitted.append(uuid)
        return uuid

    def submit_backlog(self, count: int) -> None:
        """Short tasks, which the server prefetches."""
        if "backlog" in self.plan.features:
            self.submit_all([self.task({"s": 0.001, "mode": "stubborn"}, "backlog")] * count)

    def task(self, step: Json, key: str, function: str = "", **fields: Any) -> Json:
        known, payload = self._encode(step)
        if "unique" in self.plan.features and not function and not fields:
            fields = {"uniqueKey": key, "uniqueMode": "UNIQUE_MODE_REPLACE"}
        task = {
            "queue": self.queue,
            "payload": base64.b64encode(json.dumps(payload).encode()).decode(),
            "metadata": {"function": function or known, "key": function or key, "customer": self.queue},
            "maxAttempts": self.plan.max_attempts,
            "retryBackoff": {"initial": self.ledger.settings.backoff_s, "factorPercent": 100},
        }
        return task | fields

    def _encode(self, step: Json) -> tuple[str, Json]:
        """The function's name and the payload."""
        steps = [{"do": "work", **step}]
        if "next" in self.plan.features:
            steps.append({"do": "next", "queue": f"{self.queue}-next"})
        if "batches" in self.plan.features:
            return "bulk", {"n": round(step["s"] * 1000), "mode": "work"}
        if self.plan.runtime == "django":
            return "__main__.act", {"args": [steps]}
        if self.plan.runtime != "celery":
            return "act", {"steps": steps}
        name = str(uuid4())
        return "act", {
            "body": json.dumps([[steps], {}, {}]),
            "content-type": "application/json",
            "content-encoding": "utf-8",
            "headers": {"task": "act", "id": name},
            "properties": {"correlation_id": name, "delivery_info": {"exchange": "", "routing_key": self.queue}},
        }

    def tasks(self, suffix: str = "") -> dict[str, Json]:
        return self.list_tasks(queue=self.queue + suffix)

    def list_tasks(self, **conditions: Any) -> dict[str, Json]:
        tasks, token = {}, ""
        while True:
            page = self.call("ListTasks", filter={**conditions, "orArchived": True}, pageSize=1000, pageToken=token)
            tasks |= {each["task"]["uuid"]: each | each["task"] for each in page.get("tasks", [])}
            if not (token := page.get("nextPageToken")):
                return tasks

    def runs(self) -> list[Run]:
        return sorted((run for worker in self.workers for run in worker.runs()), key=lambda run: run.start)

    def running(self) -> list[Run]:
        return [run for run in self.runs() if run.stop == math.inf]

    def operate(self, action: str) -> None:
        if action == "pause-queue":
            self.call("SetQueue", queue=self.queue, paused=True, pauseFor=1)
            self.ledger.disturbances.append((time.time(), time.time() + 1))
        elif action == "run-now":
            self.scheduled.add(self.submit(*self.plan.work(), notBefore=str(time.time_ns() + 3600 * 10**9)))
            self.call("RequeueTasks", target={"filter": {"queue": self.queue, "statuses": ["scheduled"]}})
        elif running := self.running():
            target = {"filter": {"queue": self.queue, "uuids": [running[0].task]}, "includeInFlight": True}
            self.call(f"{action.title()}Tasks", target=target)

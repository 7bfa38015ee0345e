"""A busy day on which mails are late, and why?"""

import base64
import contextlib
import functools
import json
import random
import subprocess
import time
import urllib.error
import zlib
from datetime import datetime, timezone
from pathlib import Path
from typing import Any, NamedTuple

from dashboard_support import encode
from scenario import Scenario
from servers import BINARY, Cluster, environment

# Mails are in time for so long at least, then late for so long: the dashboard says why after a minute.
CALM_S, LATE_S = 15, 125
TICK_S = 0.5
SLOW_S = 3.5


class Queue(NamedTuple):
    """What comes into a queue, who works on it, and what goes wrong."""

    name: str
    per_s: float
    work_s: float
    workers: str
    payload: str
    # This many of a hundred tasks fail at each attempt.
    broken: int = 0
    error: str = ""


LONG = "customer-data-export-requests-under-article-15-gdpr-eu-central-1-production-v2"
UNKNOWN, TIMEOUT = "550 5.1.1 <{to}>: user unknown", "connect to {database} timed out after 30 s"
QUEUES = [
    Queue("mail", 5, 0.2, "mail-1 mail-2", "to order subject", 2, UNKNOWN),
    Queue("sms", 4, 0.1, "sms-1", "phone order", 1, "the number {phone} is not in service"),
    Queue("webhooks", 10, 0.2, "hooks-1 hooks-2 hooks-3", "url order total", 10, "HTTP 503 from {url}"),
    Queue("thumbnails", 9, 0.15, "images-1 images-2", "image width", 2, "{image}: not a JPEG"),
    Queue("search-index", 2, 0.05, "search-1", "image"),
    Queue("invoices", 3, 0.3, "invoices-1", "order to total", 6, "order {order} has no address"),
    Queue("gpu-inference", 0.5, 4, "gpu-1 gpu-2", "model width", 6, "CUDA out of memory: {width} MiB wanted"),
    Queue("payments", 5, 0.1, "payments-1", "order total", 2, "order {order}: the card was declined"),
    Queue("crm-sync", 3, 0.2, "crm-1", "database order", 12, TIMEOUT),
    Queue("shop/eu-west/stock", 3, 0.1, "shop-1", "order"),
    Queue("50% off 🎉", 1, 0.1, "offers-1", "to", 3, UNKNOWN),
    Queue(LONG, 0.5, 0.6, "export-6f9c7b5d4-x8zkq.eu-central-1.internal", "to"),
    Queue("reminders", 1, 0.1, "batch-1", "to subject"),
    Queue("newsletter", 3, 0.1, "batch-1", "to subject"),
    Queue("cleanup", 0.5, 0.5, "batch-1", "database"),
    Queue("reports", 0.2, 0, "", "database"),
]
LIMITS = {
    "webhooks": {"groupBy": "tenant", "maxInFlightPerGroup": 8},
    "invoices": {"maxWaiting": 5000},
    "payments": {"rateLimit": {"amount": 50, "per": 1}},
    "crm-sync": {"maxInFlight": 4},
}
SHARED = [
    {"name": "inferences", "queues": ["gpu-inference"], "by": ["tenant"], "amount": 8, "per": 3600, "amounts": {"acme": 12}},
    {"name": "search", "queues": ["thumbnails", "search-index"], "amount": 20},
    {"name": "sms-provider", "queues": ["sms"]},
]
FUNCTIONS = {"mail": "send_mail", "webhooks": "call_webhook", "reports": "build_report", "invoices": "render_invoice"}
SCHEDULES = [
    ("nightly-report", "0 3 * * *", "reports"),
    ("clean-up", "* * * * *", "cleanup"),
    ("invoices-of-the-month", "0 6 1 * *", "invoices"),
    ("sync-the-crm", "0 8-18 * * 1-5", "crm-sync"),
]
STATEMENT_LOG = [
    "INFO building the statement of customer 4711",
    "INFO loaded 10 invoices",
    *(f"INFO rendered invoice INV-{number}" for number in range(2041, 2048)),
    "WARNING invoice INV-2048 has the unknown country code XK",
]
STATEMENT_TRACE = """Traceback (most recent call last):
  File "billing/statements.py", line 58, in render_invoice
    rate = VAT_RATES[invoice.country]
KeyError: 'XK'"""


def payload(queue: Queue, chance: random.Random) -> dict[str, Any]:
    """What a task of this queue is about."""
    order = chance.randrange(1000, 9999)
    person = f"{chance.choice(['ann', 'ben', 'chloé', 'dmitri', 'eve', 'farid'])}.{order}"
    known = {
        "order": order,
        "to": f"{person}@{chance.choice(['example.org', 'mail.example', 'example.com'])}",
        "subject": chance.choice(["Your order is on its way", "Your invoice", "New password", "We miss you"]),
        "phone": f"+49 30 {chance.randrange(10**6, 10**7)}",
        "url": f"https://{chance.choice(['shop', 'api', 'hooks'])}.example/orders/{order}",
        "total": chance.randrange(100, 99999) / 100,
        "image": f"uploads/2026/{order}.jpg",
        "width": chance.choice([320, 640, 1280]),
        "model": chance.choice(["upscale-4x", "background-removal"]),
        "database": f"10.0.3.{chance.randrange(2, 20)}:5432",
    }
    return {name: known[name] for name in queue.payload.split()}


class MailBacklog(Scenario):
    """Mails are in time at first."""

    def __init__(self) -> None:
        super().__init__()
        self.is_late = False
        self.refund = ""
        self.statement = ""

    def pass_by(self, cluster: Cluster, home: Path) -> None:
        self.prepare()
        works = [functools.partial(self.work, queue, worker) for queue in QUEUES for worker in queue.workers.split()]
        self.begin([self.submit, *works])
        # Figures are kept by minute: the first slow one shows what changed.
        self.wait(CALM_S + -(time.time() + CALM_S) % 60)
        self.be_late()
        self.suspend_refund()
        self.fail_statement()
        backup = [BINARY, "backup", "--out", str(home / "backup"), "-a", cluster.addresses[0]]
        subprocess.run(backup, env=environment(), check=True, capture_output=True)
        # A trend needs two complete minutes.
        self.wait(LATE_S)

    def screenshots(self) -> dict[str, str]:
        tasks = {"steps": f"task/{self.refund}", "task": f"task/{self.statement}"}
        return {"overview": "", "settings": "queue/webhooks", "tasks": "tasks", **tasks}

    def prepare(self) -> None:
        for queue in QUEUES:
            retries = {"defaultMaxAttempts": 3, "defaultRetryBackoff": {"initial": 1}}
            self.call("SetQueue", {"queue": queue.name, **retries, **LIMITS.get(queue.name, {})}, "deploy")
        for limit in SHARED:
            self.call("SetLimit", {"limit": limit}, "deploy")
        for name, cron, place in SCHEDULES:
            [task] = [self.task(queue) for queue in QUEUES if queue.name == place]
            schedule = {"name": name, "cron": cron, "timeZone": "Europe/Berlin", "task": task}
            self.call("PutSchedule", schedule, "deploy", "v1alpha1.ScheduleService")

    def submit(self) -> None:
        """What comes in a moment."""
        tasks = [self.task(queue) for queue in QUEUES for _ in range(int(queue.per_s * TICK_S + self.chance.random()))]
        self.call("SubmitTasks", {"tasks": tasks})
        time.sleep(TICK_S)

    def task(self, queue: Queue) -> dict[str, Any]:
        text = json.dumps(payload(queue, self.chance), ensure_ascii=False)
        task = {"queue": queue.name, "payload": base64.b64encode(text.encode()).decode()}
        if queue.name == "reminders":
            task["notBefore"] = str(time.time_ns() + self.chance.randrange(24 * 3600) * 10**9)
        metadata = {"tenant": self.tenant()}
        if queue.name in FUNCTIONS:
            metadata["function"] = FUNCTIONS[queue.name]
        return {**task, "metadata": metadata, "priority": self.chance.choice([0] * 9 + [5])}

    def work(self, queue: Queue, worker: str) -> None:
        """A worker takes some tasks, and ends them."""
        is_mail = queue.name == "mail"
        claim = {"queue": queue.name, "worker": worker, "waitMs": 1000}
        tasks = self.call("GetNextTasks", {"next": claim, "maxTasks": 1 if is_mail else 3}).get("tasks", [])
        time.sleep((SLOW_S if is_mail and self.is_late else queue.work_s) * random.uniform(0.8, 1.3) if tasks else 0)
        done = []
        for task in tasks:
            lease = {"uuid": task["uuid"], "attempt": task["attempt"]}
            text = base64.b64decode(task.get("payload", ""))
            # The same tasks fail at each attempt, and as many others only at their first.
            luck = zlib.crc32(text) % 100
            if luck < queue.broken * (2 if task["attempt"] == "1" else 1):
                self.call("FailTask", {**lease, "message": queue.error.format(**json.loads(text))})
            elif queue.name == "thumbnails":
                done.append({**lease, "nextTask": {"queue": "search-index", "payload": task["payload"]}})
            else:
                done.append(lease)
        if done:
            self.call("CompleteTasks", {"tasks": done})

    def suspend_refund(self) -> None:
        """Creates a task with durable steps that waits for an approval."""
        task = {"queue": "refunds", "payload": encode('{"order": 7}'), "metadata": {"function": "refund"}}
        self.refund = self.call("SubmitTask", task)["task"]["uuid"]
        self.call("GetNextTask", {"queue": "refunds", "worker": "agent-1"})
        lease = {"uuid": self.refund, "attempt": 1}
        for name, value in {"assess": {"needs_review": True, "amount": 240}, "notify": "#refunds"}.items():
            self.call("SaveStep", {**lease, "name": name, "value": encode(json.dumps(value))})
        self.call("SuspendTask", {**lease, "waits": [{"name": "approved", "timeout": 3 * 86400}]})

    def fail_statement(self) -> None:
        """Creates a dead task with a stack trace, progress, and a log for each attempt."""
        task = {"queue": "statements", "payload": encode('{"customer": 4711}'), "metadata": {"function": "build_statement"}}
        self.statement = self.call("SubmitTask", {**task, "maxAttempts": 2})["task"]["uuid"]
        details = {"errorType": "KeyError", "location": "billing/statements.py in render_invoice", "stackTrace": STATEMENT_TRACE}
        for attempt in (1, 2):
            self.call("GetNextTask", {"queue": "statements", "worker": "billing-1", "waitMs": 30_000})
            lease = {"uuid": self.statement, "attempt": attempt}
            text = ""
            for line in STATEMENT_LOG:
                text += f"{datetime.now(timezone.utc).isoformat(timespec='milliseconds').replace('+00:00', 'Z')} {line}\n"
                self.call("WriteTaskLogs", {"writes": [{**lease, "text": text}]})
            self.call("ExtendTask", {**lease, "progress": {"done": 7, "total": 10, "text": "invoices"}})
            self.call("FailTask", {**lease, "message": "KeyError: 'XK'", "errorDetails": details, "retryAfter": 1})

    def be_late(self) -> None:
        """The incident, and what people did meanwhile."""
        self.is_late = True
        self.call("Mark", {"text": "Deployed shop 2.4.1"}, "deploy", "cluster.v1alpha1.ClusterService")
        self.call("RunSchedule", {"name": "sync-the-crm"}, "ann", "v1alpha1.ScheduleService")
        self.call("SetQueue", {"queue": "newsletter", "paused": True}, "ann")
        self.call("PauseLimit", {"name": "sms-provider", "pauseFor": 1800, "reason": "answers with 503"}, "ben")
        with contextlib.suppress(urllib.error.HTTPError):
            self.call("SetQueue", {"queue": "mail", "paused": True}, "intern")
        self.call("RequeueTasks", {"target": {"filter": {"queue": "crm-sync", "currentState": "dead"}}}, "ben")
        self.call("SetQueue", {"queue": "webhooks", "maxInFlightPerGroup": 6}, "ben")

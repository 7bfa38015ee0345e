"""A day on which a payment service fails for some minutes, and what else goes wrong meanwhile."""

import base64
import contextlib
import functools
import json
import time
import urllib.error
import zlib
from pathlib import Path
from typing import Any

from scenario import Scenario
from servers import PATIENCE, Cluster, Server, ServerClock

TICK_S = 0.5
# Before the outage, and between a deployment and the outage, which have nothing to do with each other.
CALM_S, DEPLOYED_S = 10, 5
# All of an outage without whole minutes come in so long.
SHORT_S = 15
# The clock advances in steps of this length, so that the work is spread over the skipped minutes.
STEP_S = 3
PAYERS = 24
PAYMENTS = ["charges", "receipts", "refunds"]
# Of a hundred payments, so many were made although the answer was lost, and so many get an answer. Nothing answers the others.
MADE, ANSWERED = 2, 40
# So many of a hundred are tried only once, since the customer waits at the till.
AT_THE_TILL = 11
OLD, NEW = "resize-2.4.0", "resize-2.4.1"
FLOODING = "kiosk-24"
MOST_ORDERS = 100
# Nothing goes wrong there but what always does.
QUIET = """
    addresses avatars bookings cleanup coupons crm-sync customs exports feeds fraud-checks geocoding invoices labels ledger loyalty
    mail parcels previews prices reminders returns search-index sms surveys thumbnails translations vouchers webhooks wishlists
""".split()
USUAL = {
    "mail": "550 5.1.1 <customer.{order}@example.org>: user unknown",
    "webhooks": "POST https://hooks.example/orders/{order}: 504 Gateway Timeout",
}


def error(charge: str) -> str:
    """What the payment service answers during its outage; the same each time."""
    luck = zlib.crc32(charge.encode()) % 100
    if luck < MADE:
        return f"charge {charge} was made at {time.strftime('%FT%TZ', time.gmtime())}: must not run again"
    if luck < ANSWERED:
        return f"POST https://api.paywell.example/v1/charges/{charge}: 503 Service Unavailable"
    return f"connect to 10.4.7.{luck}:443 timed out after {30_000 + luck} ms"


class Outage(Scenario):
    """So many payments fail, within so many minutes; without any, it takes only seconds, and begins in the middle of one."""

    def __init__(self, payments: int = 3000, minutes: int = 2, clock: ServerClock | None = None) -> None:
        super().__init__(clock)
        self.payments, self.minutes = payments, minutes
        self.sold = self.refused = 0
        self.is_down = False
        self.flooded = self.began = self.ended = 0.0
        self.import_due = 0.0
        self.resizer = OLD
        self.runs: list[str] = []
        # The errors of payments by their tasks' uuids: of all that failed, and of those that died of it.
        self.failed: dict[str, str] = {}
        self.dead: dict[str, str] = {}

    def pass_by(self, cluster: Cluster | Server, home: Path) -> None:
        # A short outage must fit into one minute: a few failures in another one would be the new queue's baseline.
        if not self.minutes:
            skip = self.clock.advance if self.clock else time.sleep
            skip(-(self.now() + CALM_S + DEPLOYED_S) % 60)
        self.prepare()
        payers = [functools.partial(self.pay, f"payments-{place}") for place in range(1, PAYERS + 1)]
        resizers = [functools.partial(self.resize, place) for place in "ab"]
        self.import_due = self.now()
        self.begin([self.sell, self.import_, self.do_the_rest, *payers, *resizers])
        # Figures are kept by minute: the outage begins with one.
        calm_s = CALM_S + DEPLOYED_S
        self.wait(CALM_S + (-(self.now() + calm_s) % 60 if self.minutes else 0))
        self.deploy()
        self.wait(DEPLOYED_S)
        self.began, self.is_down = self.now(), True
        self.wait(60 * self.minutes)
        while len(self.failed) < self.payments:
            self.wait(0.1)
        self.ended, self.is_down = self.now(), False

    def advance_until(self, queue: str, field: str, most_s: int) -> None:
        """Advances the clock, by at most `most_s`, until the first incident of the queue has this field."""
        end = self.now() + most_s
        while True:
            incidents = self.call("GetOverview", {"withIncidents": True, "maxQueues": 1}).get("incidents", [])
            if field in next((one for one in incidents if queue in one.get("queues", [])), {}):
                return
            assert self.now() < end, f"not within {most_s} s: {incidents}"
            self.clock.advance(STEP_S)
            advanced, patience = self.now(), time.monotonic() + PATIENCE
            while self.import_due < advanced:
                assert time.monotonic() < patience, "the imports don't catch up"
                self.wait(0.1)

    def screenshots(self) -> dict[str, str]:
        return {"dead": "dead"}

    def prepare(self) -> None:
        # Else those that are tried again would keep others from their first failure.
        backoff = {"initial": max(60, 60 * self.minutes)}
        for queue in PAYMENTS:
            self.call("SetQueue", {"queue": queue, "defaultRetryBackoff": backoff}, "deploy")
        for queue in USUAL:
            retries = {"defaultMaxAttempts": 3, "defaultRetryBackoff": {"initial": 2}}
            self.call("SetQueue", {"queue": queue, **retries}, "deploy")
        self.call("SetQueue", {"queue": "resize", "defaultMaxAttempts": 2, "defaultClaimTimeout": 2}, "deploy")
        self.call("SetQueue", {"queue": "orders", "maxWaiting": MOST_ORDERS}, "deploy")
        export = {"name": "order-export", "cron": "*/10 * * * * *", "task": {"queue": "orders"}}
        self.call("PutSchedule", export, "deploy", "v1alpha1.ScheduleService")
        # Somebody paused it, and forgot it.
        self.call("SetQueue", {"queue": "newsletter", "paused": True}, "ann")
        self.submit([self.task("newsletter") for _ in range(self.payments // 3)])
        self.submit([self.task("orders") for _ in range(MOST_ORDERS)])
        self.flooded = self.now()
        self.submit([{**self.task("imports"), "metadata": {"tenant": FLOODING}} for _ in range(self.payments // 2)])
        # A task of somebody else.
        [self.behind] = self.submit([{**self.task("imports"), "metadata": {"tenant": "oak"}}])
        self.build()
        self.take_stock()

    def build(self) -> None:
        """A run whose last task waits for a dead one."""
        self.run("catalogue", "build", "publish")
        [broken, *others] = self.claim("build-1", ["build"], 12)
        self.fail(broken, "page 7: the picture shoes-7.jpg is missing", retryAfter="-1")
        self.complete(others)

    def take_stock(self) -> None:
        """A run whose worker has vanished with three tasks."""
        self.run("stock", "stock-take", "stock-report")
        self.claim("stock-2", ["stock-take"], 3)
        self.complete(self.claim("stock-1", ["stock-take"], 9))

    def run(self, name: str, queue: str, last: str) -> None:
        """Twelve tasks, and one that waits for them."""
        run = f"{name}-{time.strftime('%F')}"
        self.runs.append(run)
        parts = self.submit([{**self.task(queue), "run": run} for _ in range(12)])
        self.submit([{"queue": last, "run": run, "after": parts, "ifPartFails": "IF_PART_FAILS_WAIT"}])

    def deploy(self) -> None:
        """From now on, each task kills its worker."""
        # Earlier programs have no marks.
        with contextlib.suppress(urllib.error.HTTPError):
            self.call("Mark", {"text": NEW.replace("-", " ")}, "deploy", "cluster.v1alpha1.ClusterService")
        self.resizer = NEW

    def task(self, queue: str) -> dict[str, Any]:
        about = {"charge": f"ch_{self.chance.getrandbits(48):012x}", "total": self.chance.randrange(100, 99999) / 100}
        payload = base64.b64encode(json.dumps(about).encode()).decode()
        order = f"{self.chance.randrange(10**5, 10**6)}"
        return {"queue": queue, "payload": payload, "metadata": {"tenant": self.tenant(), "order": order}}

    def submit(self, tasks: list[dict[str, Any]]) -> list[str]:
        """Returns their uuids."""
        steps = [tasks[first : first + 1000] for first in range(0, len(tasks), 1000)]
        return [task["uuid"] for step in steps for task in self.call("SubmitTasks", {"tasks": step})["tasks"]]

    def claim(self, worker: str, queues: list[str], most: int = 1) -> list[dict[str, Any]]:
        claim = {"queue": queues[0], "queues": queues[1:], "worker": worker, "waitMs": 1000}
        return self.call("GetNextTasks", {"next": claim, "maxTasks": most}).get("tasks", [])

    def complete(self, tasks: list[dict[str, Any]]) -> None:
        leases = [{"uuid": task["uuid"], "attempt": task["attempt"]} for task in tasks]
        if leases:
            self.call("CompleteTasks", {"tasks": leases})

    def fail(self, task: dict[str, Any], message: str, **more: str) -> bool:
        """Returns whether it is dead."""
        lease = {"uuid": task["uuid"], "attempt": task["attempt"]}
        return self.call("FailTask", {**lease, "message": message, **more})["task"]["currentState"] == "dead"

    def pace(self, done_in_s: int, workers: int) -> tuple[int, float]:
        """How many tasks each worker takes at once, and for how long, so that all could do the outage's payments in this time."""
        rate = self.payments / done_in_s / workers
        batch = max(1, round(rate))
        return batch, batch / rate

    def sell(self) -> None:
        """What comes in a moment. During the outage, that are more payments than usual."""
        rate = self.payments / 600
        if self.is_down:
            rate = self.payments / (45 * self.minutes or SHORT_S) if self.sold < self.payments else 0
        sold = [self.task(self.chance.choice(PAYMENTS)) for _ in range(int(rate * TICK_S + self.chance.random()))]
        for task in sold:
            if self.chance.randrange(100) < AT_THE_TILL:
                task["maxAttempts"] = "1"
        self.sold += len(sold) if self.is_down else 0
        others = [self.task(queue) for queue in ["resize", *self.chance.choices(QUIET, k=3)]]
        self.submit([*sold, *others])
        # Nobody works on orders, so their queue is full.
        try:
            self.submit([self.task("orders")])
        except urllib.error.HTTPError:
            self.refused += 1
        self.sleep(TICK_S)

    def pay(self, worker: str) -> None:
        # While a test advances the clock, paced workers would fall behind with the retries, which would be another incident.
        batch, batch_s = (100, 0) if self.clock and self.ended else self.pace(100, PAYERS)
        tasks = self.claim(worker, PAYMENTS, batch)
        if not self.is_down:
            self.sleep(batch_s if tasks else 0)
            return self.complete(tasks)
        for task in tasks:
            message = error(json.loads(base64.b64decode(task["payload"]))["charge"])
            self.failed[task["uuid"]] = message
            if self.fail(task, message, retryAfter="-1" if "must not" in message else "0"):
                self.dead[task["uuid"]] = message

    def resize(self, place: str) -> None:
        tasks = self.claim(f"{self.resizer}-{place}", ["resize"])
        if self.resizer == OLD:
            return self.complete(tasks)
        # It was killed, and is started again.
        self.sleep(1)

    def import_(self) -> None:
        """One customer has submitted so many that all others wait."""
        batch, batch_s = self.pace(600, 1)
        tasks = self.claim("imports-1", ["imports"], batch)
        # A fixed schedule keeps the rate constant when the clock advances.
        self.import_due = (self.import_due if tasks else self.now()) + batch_s
        self.sleep(self.import_due - self.now())
        self.complete(tasks)

    def imports(self) -> tuple[int, int]:
        """How many of them wait, and how many are done."""
        left = int(self.call("GetQueue", {"queue": "imports"})["figures"].get("waiting", 0))
        return left, self.payments // 2 - left

    def do_the_rest(self) -> None:
        """Some mails and webhooks fail on any day."""
        tasks = self.claim("office-1", QUIET, 10)
        done = []
        for task in tasks:
            order = task["metadata"]["order"]
            if task["queue"] in USUAL and zlib.crc32(order.encode()) % 10 == 0:
                self.fail(task, USUAL[task["queue"]].format(order=order))
            else:
                done.append(task)
        self.complete(done)

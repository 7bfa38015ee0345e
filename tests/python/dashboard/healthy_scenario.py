"""A queue whose workers keep up with a varying load, for the manual's screenshot."""

import functools
import math
import time
from pathlib import Path

from scenario import Scenario
from servers import Cluster


class HealthyQueue(Scenario):
    # Fills the charts' shortest time range.
    minutes = 16

    def pass_by(self, cluster: Cluster, home: Path) -> None:
        workers = [functools.partial(self.work, f"mail-{number}") for number in (1, 2, 3)]
        self.begin([functools.partial(self.submit, time.monotonic()), *workers])
        self.wait(60 * self.minutes)

    def screenshots(self) -> dict[str, str]:
        return {"queue-healthy": "queue/mail"}

    def submit(self, start: float) -> None:
        """The rate briefly exceeds the workers' capacity in the seventh minute."""
        minute = (time.monotonic() - start) / 60
        rate = 18 + 3 * math.sin(1.3 * minute) + 15 * math.exp(-(((minute - 6.5) / 2) ** 2))
        tasks = [{"queue": "mail", "metadata": {"tenant": self.tenant()}} for _ in range(round(rate))]
        self.call("SubmitTasks", {"tasks": tasks})
        time.sleep(1)

    def work(self, worker: str) -> None:
        claim = {"queue": "mail", "worker": worker, "waitMs": 2000}
        if tasks := self.call("GetNextTasks", {"next": claim, "maxTasks": 16}).get("tasks"):
            time.sleep(0.1 * len(tasks) * self.chance.uniform(0.8, 1.2))
            self.call("CompleteTasks", {"tasks": [{"uuid": task["uuid"], "attempt": task["attempt"]} for task in tasks]})

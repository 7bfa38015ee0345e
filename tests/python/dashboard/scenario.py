"""The base of the simulated workloads: users, tenants, and threads that run until the scenario ends."""

import json
import random
import threading
import time
import urllib.error
import urllib.request
import uuid
from collections.abc import Callable
from hashlib import sha256
from http.client import HTTPException
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from servers import Cluster, ServerClock

PEOPLE = {"ann": "operate", "ben": "operate", "deploy": "admin", "intern": "look"}
TENANTS = ["acme", "north", "blue-sky", "müller & söhne", "fjord", "kiosk-24", "oak", "zen"]


def access_file(home: Path) -> Path:
    """Lets everybody do everything, and gives some people names for the audit trail."""
    may = 'may = [{{ roles = ["{}"], queues = ["*"] }}]\n'.format
    text = "[anybody]\n" + may("admin")
    for name, role in PEOPLE.items():
        text += f'[[caller]]\nname = "{name}"\ntokens = ["sha256:{sha256(name.encode()).hexdigest()}"]\n' + may(role)
    file = home / "access.toml"
    file.write_text(text, encoding="utf-8")
    return file


class Scenario:
    """Tasks come and are worked on until it is over."""

    minutes = 4

    def __init__(self, clock: ServerClock | None = None) -> None:
        self.clock = clock
        self.node = SimpleNamespace(http_port=0)
        self.is_over = False
        self.chance = random.Random(1)
        self.threads: list[threading.Thread] = []

    def pass_by(self, cluster: Cluster, home: Path) -> None:
        """The day until somebody looks."""
        raise NotImplementedError

    def screenshots(self) -> dict[str, str]:
        """The documentation's screenshots of this day: their names, and what the address says."""
        raise NotImplementedError

    def call(
        self, method: str, body: dict[str, Any], person: str = "", service: str = "v1alpha1.CorndogsService"
    ) -> Any:
        """Made by a program, or by one of the people. As real clients do, it tries again with the same key while there is no leader."""
        headers = {"content-type": "application/json", "idempotency-key": str(uuid.uuid4())}
        if person:
            headers["authorization"] = f"Bearer {person}"
        url = f"http://127.0.0.1:{self.node.http_port}/corndogs.{service}/{method}"
        request = urllib.request.Request(url, json.dumps(body).encode(), headers)
        while True:
            try:
                with urllib.request.urlopen(request, timeout=60) as answer:
                    return json.load(answer)
            except urllib.error.HTTPError as error:
                if error.code < 500 or self.is_over:
                    raise
            time.sleep(0.5)

    def tenant(self) -> str:
        """A few customers have most of the tasks."""
        [tenant] = self.chance.choices(TENANTS, weights=[2**-place for place in range(len(TENANTS))])
        return tenant

    def repeat(self, step: Callable[[], None]) -> None:
        """Goes on after a node didn't answer, or a limit was reached."""
        while not self.is_over:
            try:
                step()
            except (OSError, HTTPException):
                time.sleep(1)

    def begin(self, steps: list[Callable[[], None]]) -> None:
        self.threads = [threading.Thread(target=self.repeat, args=[step]) for step in steps]
        for thread in self.threads:
            thread.start()

    def end(self) -> None:
        self.is_over = True
        for thread in self.threads:
            thread.join()

    def wait(self, seconds: float) -> None:
        """Fails if somebody ended the day."""
        end = time.monotonic() + seconds
        while not self.is_over and time.monotonic() < end:
            time.sleep(0.1)
        if self.is_over:
            raise KeyboardInterrupt

    def now(self) -> float:
        """The servers' time."""
        return self.clock.now() if self.clock else time.time()

    def sleep(self, seconds: float) -> None:
        """Sleeps by the servers' clock, so that workers keep their pace when a test advances it."""
        end = self.now() + seconds
        while not self.is_over and (left := end - self.now()) > 0:
            time.sleep(min(left, 0.1))

"""Random months of settings files, commands, library calls and changes of the access file. Each test checks one promise.

The oracles are the files' own values, the tasks that were submitted, and what the callers have done; never a plan.
"""

import json
import random
import subprocess
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from polling import until
from seeds import case_seeds
from servers import BINARY, PATIENCE, environment
from settings_callers import Company
from test_settings_file import Settings

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("seed", case_seeds(1))]

HOUR = 3600
DEFAULT_RETENTION = 2 * HOUR
TEAMS = {"bill-*": ["bill-eu", "bill-us"], "mail*": ["mail"]}
QUEUES = [queue for own in TEAMS.values() for queue in own]
RETENTIONS = ("retention", "payload-retention")
STEPS = 40

File = dict[str, dict[str, dict[str, Any]]]


@dataclass
class Deployment:
    file: File
    shell: Settings
    pattern: str
    options: list[str]

    def run(self, verb: str, *more: str, shell: Settings | None = None) -> subprocess.CompletedProcess[str]:
        tables = ((kind, name, keys) for kind, objects in self.file.items() for name, keys in objects.items())
        text = "".join(f"[{kind}.{name}]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items()) for kind, name, keys in tables)
        command = [BINARY, "settings", verb, "-", *self.options, *more, *(shell or self.shell).address]
        return subprocess.run(command, input=text, capture_output=True, text=True, timeout=PATIENCE, env=environment(), check=False)

    def apply(self, *more: str) -> subprocess.CompletedProcess[str]:
        return self.run("apply", "--yes", *more)


class Month:
    def __init__(self, start: Any, home: Path, clock: Any, seed: int, teams: bool = False) -> None:
        self.company = Company(start, home, "--archive-retention", f"{DEFAULT_RETENTION}s", clock=clock)
        self.clock, self.random, self.has_teams = clock, random.Random(seed), teams
        self.history: dict[str, list[File]] = {}
        self.of_applications: set[str] = set()
        self.finished: list[str] = []

    def call(self, method: str, **request: Any) -> Any:
        service = "ScheduleService" if "Schedule" in method else "CorndogsService"
        url = f"http://127.0.0.1:{self.company.server.port}/corndogs.v1alpha1.{service}/{method}"
        headers = {"content-type": "application/json", "authorization": "Bearer deploy"}
        with urllib.request.urlopen(urllib.request.Request(url, json.dumps(request).encode(), headers), timeout=PATIENCE) as response:
            return json.load(response)

    def some(self, **keys: list[Any]) -> dict[str, Any]:
        return {key.replace("_", "-"): self.random.choice(values) for key, values in keys.items() if self.random.random() < 0.6}

    def new_file(self, queues: list[str]) -> File:
        file: File = {"queue": {}, "limit": {}, "schedule": {}}
        for queue in self.random.sample(queues, self.random.randint(1, len(queues))):
            periods = ["1h", "1d", "30d"]
            file["queue"][queue] = self.some(max_attempts=[1, 5], max_in_flight=[2, 9], retention=periods, payload_retention=periods)
            if self.random.random() < 0.6:
                file["limit"][f"{queue}-calls"] = {"queue": [queue], "amount": self.random.randint(1, 3)}
            if self.random.random() < 0.8:
                file["schedule"][f"{queue}-tick"] = {"cron": "@hourly", "queue": queue}
        return file

    def deployment(self) -> Deployment:
        """A new file, or a rollback to an earlier one."""
        company, pattern = self.company, self.random.choice(list(TEAMS)) if self.has_teams else "*"
        shell = self.random.choice([company.team, company.blind, company.deploy]) if pattern == "bill-*" else company.deploy
        queues = TEAMS.get(pattern) or QUEUES
        earlier = self.history.setdefault(pattern, [])
        file = self.random.choice(earlier) if earlier and self.random.random() < 0.4 else self.new_file(queues)
        earlier.append(file)
        if shell is not company.deploy:
            file = {**file, "schedule": {}}
        options = ["--only-queues", pattern] if self.has_teams and shell is company.deploy else []
        return Deployment(file, shell, pattern, options + ["--prune"] * (self.random.random() < 0.7))

    def schedules(self) -> dict[str, Any]:
        return {one["name"]: one for one in self.call("ListSchedules").get("schedules", [])}

    def finish_tasks(self) -> None:
        for queue in QUEUES:
            self.finished.append(self.call("SubmitTask", queue=queue, payload="eA==")["task"]["uuid"])
            self.call("CompleteTask", uuid=self.finished[-1])
        self.clock.advance(1.3 * HOUR)

    def interfere(self) -> None:
        """Something that operators, applications, workers or time do between deployments."""
        company, queue = self.company, self.random.choice(QUEUES)
        operator = company.oncall if company.has_oncall else company.deploy
        declared = sorted(set(self.schedules()) - self.of_applications)
        match self.random.choice(["finish", "finish", "command", "library", "pause", "edit", "staff"]):
            case "finish":
                self.finish_tasks()
            case "command":
                operator(f"queue set {queue} --max-waiting 500")
            case "library":
                self.of_applications.add(name := f"customer-{self.random.randrange(3)}")
                self.call("PutSchedule", name=name, cron="@yearly", task={"queue": queue})
            case "pause" if declared:
                operator(f"schedule pause {(name := self.random.choice(declared))}")
                if self.random.random() < 0.7:
                    operator(f"schedule resume {name}")
            case "edit" if declared:
                name = self.random.choice(declared)
                for priority in 1, 0:
                    operator(f"schedule update {name} --priority {priority}")
            case "staff":
                company.set_oncall(not company.has_oncall)

    def live(self, deploy: Callable[[Deployment], None], steps: int = STEPS) -> None:
        for _ in range(steps):
            if self.random.random() < 0.35:
                deploy(self.deployment())
            else:
                self.interfere()

    def stored(self) -> set[str]:
        """The finished tasks and their payloads, once the server has enforced all retentions."""
        self.call("SetQueue", queue="sentinel", retention=1)
        uuid = self.call("SubmitTask", queue="sentinel")["task"]["uuid"]
        self.call("CompleteTask", uuid=uuid)
        self.clock.advance(2)
        until(lambda: "task" not in self.call("GetTask", uuid=uuid))
        self.call("SetQueue", queue="sentinel", retention=0)
        found = {uuid: self.call("GetTask", uuid=uuid) for uuid in self.finished}
        return {uuid for uuid in found if "task" in found[uuid]} | {f"payload of {uuid}" for uuid in found if found[uuid].get("isPayloadKept")}


def assert_works_as_declared(month: Month, deployment: Deployment) -> None:
    exported = month.company.deploy("settings export")
    for kind in "queue", "limit":
        for name, keys in deployment.file[kind].items():
            found = exported.get(kind, {}).get(name, {})
            assert {key: value for key, value in found.items() if key in keys or key not in RETENTIONS} == keys
    before = month.schedules()
    month.clock.advance(HOUR)
    for name in deployment.file["schedule"]:
        # An operator's pause is the documented exception.
        if not before[name].get("paused"):
            ticked = until(lambda: (now := month.schedules()[name])["nextTick"] != before[name]["nextTick"] and now)  # noqa: B023
            assert ticked.get("submitted") != before[name].get("submitted"), ticked


def test_declared_objects_work_after_apply_and_whenever_the_diff_is_empty(start: Any, tmp_path: Path, clock: Any, seed: int) -> None:
    month = Month(start, tmp_path, clock, seed)

    def deploy(deployment: Deployment) -> None:
        if deployment.apply().returncode != 0:
            return
        assert (diff := deployment.run("diff")).returncode == 0, diff.stdout
        assert month.of_applications <= set(month.schedules())
        assert_works_as_declared(month, deployment)
        for _ in range(3):
            month.interfere()
        if deployment.run("diff").returncode == 0:
            assert_works_as_declared(month, deployment)

    month.live(deploy)


def test_apply_deletes_only_what_the_diff_announced_and_reports_it(start: Any, tmp_path: Path, clock: Any, seed: int) -> None:
    month = Month(start, tmp_path, clock, seed)

    def deploy(deployment: Deployment) -> None:
        month.finish_tasks()
        before, diff = month.stored(), deployment.run("diff", "--json", shell=month.company.reader)
        as_json = month.random.random() < 0.5
        if (applied := deployment.apply(*["--json"] * as_json)).returncode != 0:
            return
        changes = json.loads(diff.stdout)["changes"]
        announced = [effect for change in changes for effect in change["effects"] if effect.startswith("would delete")]
        assert announced or month.stored() == before
        assert all(effect.removeprefix("would ") in applied.stdout for effect in announced), applied
        if as_json:
            assert [change["deletes_tasks"] for change in json.loads(applied.stdout)["changes"]] == [change["deletes_tasks"] for change in changes]

    month.live(deploy, STEPS // 3)


def test_every_file_applies_and_a_kept_retention_is_reported(start: Any, tmp_path: Path, clock: Any, seed: int) -> None:
    month = Month(start, tmp_path, clock, seed)

    def deploy(deployment: Deployment) -> None:
        assert (applied := deployment.apply()).returncode == 0, applied
        for name, found in month.company.deploy("settings export").get("queue", {}).items():
            if name in deployment.file["queue"] or "--prune" in deployment.options:
                for key in set(found) - set(deployment.file["queue"].get(name, {})):
                    assert f"[queue.{name}] keeps its {key}," in applied.stdout, (found, applied)

    month.live(deploy)


def test_team_manages_its_own_objects_and_no_others(start: Any, tmp_path: Path, clock: Any, seed: int) -> None:
    month = Month(start, tmp_path, clock, seed, teams=True)

    def of_others(pattern: str) -> Any:
        exported = month.company.deploy("settings export")
        objects = {(kind, name): keys for kind in exported for name, keys in exported[kind].items()}
        return {id: keys for id, keys in objects.items() if not id[1].startswith(pattern.rstrip("*"))}

    def deploy(deployment: Deployment) -> None:
        before = of_others(deployment.pattern)
        assert (applied := deployment.apply()).returncode == 0, applied
        assert of_others(deployment.pattern) == before
        assert_works_as_declared(month, deployment)

    month.live(deploy)

"""Sagas with concurrent branches, which are canceled while workers and nodes fail."""

import itertools
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from application import Json, call
from branch_model.generator import generate
from branch_model.ledger import BranchRun, cancel_points
from branch_model.world import BranchDriver
from harness import Trial
from scenario import disturb_cluster
from servers import Cluster
from step_model.generator import walk

PROGRAMS = 32
MAX_ATTEMPTS = 25
WORKER_FAULTS = 3


class FaultyDriver(BranchDriver):
    """Kills or replaces its worker while effects are running."""

    def __init__(self, trial: Trial, runs: list[BranchRun], cluster: Cluster, busy: threading.Event) -> None:
        super().__init__(trial, runs)
        self._addresses, self._busy = ",".join(f"127.0.0.1:{port}" for port in cluster.ports), busy
        self._prompts = itertools.count()
        self._faults = random.Random(runs[0].program.seed).sample(range(7 * len(runs)), WORKER_FAULTS)

    def start_worker(self) -> None:
        self.worker = self.trial.worker(self._addresses, concurrency=4 * len(self.runs), lease_s=5, functions=sorted(self.functions()))
        self._read[self.worker] = 0

    def on_prompt(self, run: BranchRun, prompt: Json) -> None:
        super().on_prompt(run, prompt)
        self._busy.set()
        if (number := next(self._prompts)) in self._faults:
            self._stop = self.worker.process.terminate if number % 3 == 0 else self.worker.kill

    def read_events(self) -> list[Json]:
        self._stop = None
        events = super().read_events()
        if self._stop:
            self._stop()
            self.start_worker()
        return events

    def on_end(self, run: BranchRun) -> None:
        super().on_end(run)
        history = self.trial.call("GetTaskHistory", uuid=run.uuid)["transitions"]
        run.interrupted = {(run.uuid, int(each["attempt"])) for each in history if each["kind"] in ("timed_out", "released")}


def plan(seed: int, client: str) -> list[BranchRun]:
    chance, runs = random.Random(seed), []
    for program in (generate(seed * PROGRAMS + number, client != "go") for number in range(PROGRAMS)):
        program.max_attempts = MAX_ATTEMPTS
        for child in (step for step in walk(program.steps) if step["do"] == "call"):
            child["max_attempts"] = MAX_ATTEMPTS
        if not program.events:
            point = None if program.state and chance.random() < 0.3 else chance.choice(cancel_points(program))
            runs.append(BranchRun(program, point, bool(point), may_repeat=True))
    return runs


def run_seed(seed: int, clients: list[str], cluster: Cluster, home: Path) -> bool:
    """Returns whether all checks passed."""
    began, busy = time.monotonic(), threading.Event()

    def execute(client: str) -> list[tuple[str, BranchRun]]:
        (folder := home / f"sagas-{client}-{seed}").mkdir()
        with Trial(client, None, folder) as trial:
            trial.call = partial(call, cluster)
            return [(client, run) for run in FaultyDriver(trial, plan(seed, client), cluster, busy).execute()]

    with ThreadPoolExecutor(len(clients)) as pool:
        results = pool.map(execute, clients)
        if busy.wait(60):
            disturb_cluster(cluster, random.Random(seed).choice(["failover", "outage", "no-quorum"]))
        runs = list(itertools.chain.from_iterable(results))
    lines = [f"  {client}: {run.report()}" for client, run in runs if run.violations()]
    verdict = f"FAILED, see {home}" if lines else "ok"
    print(f"seed {seed}: {len(runs)} sagas in {time.monotonic() - began:.0f} s: {verdict}", *lines, sep="\n", flush=True)
    return not lines

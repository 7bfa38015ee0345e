"""The example pipeline, while its workers and nodes are killed at random."""

import json
import os
import random
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from polling import until
from seeds import SEED
from servers import PATIENCE, ROOT

PIPELINE = ROOT / "examples" / "pipeline" / "pipeline.py"
STAGES = ["fetch", "transform", "store"]
WORKERS_PER_STAGE = 2
JOBS = 150
# Killed in random order, each after some more results.
VICTIMS = ["worker", "worker", "leader", "node"]


class Workers:
    """The processes of all stages."""

    def __init__(self, addresses, results):
        self.options = ["--results", str(results), "--lease", "2"]
        for address in addresses:
            self.options += ["--address", address]
        self.stages = STAGES * WORKERS_PER_STAGE
        self.processes = [self._start(stage) for stage in self.stages]

    def command(self, role, *options):
        return [sys.executable, str(PIPELINE), role, *self.options, *options]

    def environment(self):
        return {**os.environ, "PYTHONPATH": str(ROOT / "clients" / "python")}

    def _start(self, stage):
        return subprocess.Popen(self.command(stage), env=self.environment())

    def submit(self, jobs):
        command = self.command("submit", "--jobs", str(jobs))
        return subprocess.Popen(command, env=self.environment(), stdout=subprocess.PIPE, text=True)

    def kill(self, number):
        """Kills a worker with SIGKILL, and starts another one in its place."""
        self.processes[number].kill()
        self.processes[number].wait()
        self.processes[number] = self._start(self.stages[number])

    def stop(self):
        # One that has only just begun would die of the signal.
        until(lambda: all(catches_sigterm(process.pid) for process in self.processes), "all workers to run")
        for process in self.processes:
            process.terminate()
        return [process.wait(PATIENCE) for process in self.processes]


@pytest.fixture
def workers(cluster, tmp_path):
    started = Workers(cluster.addresses, tmp_path / "results")
    yield started
    for process in started.processes:
        if process.poll() is None:
            process.kill()
            process.wait()


def catches_sigterm(pid):
    """Whether a process handles SIGTERM itself, as the system shows it."""
    status = Path(f"/proc/{pid}/status").read_text(encoding="ascii", errors="replace")
    caught = int(re.search(r"^SigCgt:\s*(\w+)", status, re.MULTILINE)[1], 16)
    return bool(caught >> (signal.SIGTERM - 1) & 1)


def outcome(results):
    return sorted(path.stem for path in results.glob("*.json"))


@pytest.mark.slow
def test_each_job_comes_out_once(cluster, workers, tmp_path):
    chance = random.Random(SEED)
    results = tmp_path / "results"

    submitter = workers.submit(JOBS)
    victims = chance.sample(VICTIMS, len(VICTIMS))
    away = None
    for number, victim in enumerate(victims):
        enough = JOBS * number // (len(victims) + 1)
        until(lambda: len(outcome(results)) >= enough, f"{enough} results")
        print(f"{enough} results or more: kill -9 of a {victim}")
        if away is not None and victim != "worker":
            cluster.start(away)
            cluster.wait_ready(away)
            away = None
        if victim == "worker":
            workers.kill(chance.randrange(len(workers.processes)))
            continue
        away = cluster.leader() if victim == "leader" else chance.randrange(3)
        cluster.kill(away)
    names = sorted(submitter.communicate(timeout=2 * PATIENCE)[0].split())
    assert submitter.returncode == 0
    assert len(set(names)) == len(names) == JOBS

    until(lambda: len(outcome(results)) >= JOBS, "all results")
    until(lambda: cluster.metric("corndogs_completed_tasks_total") >= JOBS, "all completions")
    assert workers.stop() == [0] * len(workers.processes)
    assert outcome(results) == names
    # One task and one completion for each job: nothing was duplicated, and nothing is left over.
    assert cluster.metric("corndogs_completed_tasks_total") == cluster.metric("corndogs_tasks_total") == JOBS
    for path in results.glob("*.json"):
        found = json.loads(path.read_text(encoding="utf-8"))
        assert found == {"job": path.stem, "text": f"WHAT {path.stem.upper()} FOUND"}

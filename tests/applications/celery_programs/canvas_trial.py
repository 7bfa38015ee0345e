"""Runs the programs in one setup, and compares their outcomes with the oracle's."""

import gc
import random
import time
from argparse import Namespace
from collections import defaultdict
from dataclasses import dataclass, field

from canvas_deployment import FAULTS, Deployment, Run
from canvas_generator import Generator
from canvas_tasks import app, step, without_nonces
from servers import PATIENCE

PROGRAMS_PER_FAULT = 65
LONG_RUN = 200
PROBE_INTERVAL_S = 0.3
SETTLE_S = 4
LOST_AFTER_S = 40
KINDS = ["wrong", "lost", "repeated runs", "duplicate successors", "retries as new tasks"]


@dataclass
class Outcome:
    """One program's final result, which is None if it has none, and its handler runs."""

    result: str | None
    runs: list[Run] = field(default_factory=list)


Outcomes = dict[int, Outcome]


def calls(runs: list[Run]) -> set[tuple[str, int, str]]:
    return {(run.step, run.retries, run.inputs) for run in runs}


def read_result(task_id: str) -> str | None:
    meta = app.backend.get_task_meta(task_id, cache=False)
    return {"SUCCESS": str(without_nonces(meta.get("result"))), "FAILURE": "FAILURE"}.get(meta["status"])


def run_setup(setup: str, options: Namespace, oracle: Outcomes) -> Outcomes:
    """Needs its own process, because it configures the Celery application."""
    with Deployment(setup, options.home / setup, [options.client, options.old_client or options.client]) as deployment:
        deployment.start()
        # A collected AsyncResult unsubscribes from Redis, which must still be running.
        deployment.callback(gc.collect)
        app.conf.update(deployment.settings(deployment.addresses))
        if setup == "oracle":
            ids = {number: submit(options.seed, number) for number in range(options.programs)}
        else:
            ids = submit_with_faults(deployment, options, oracle)
        await_end(deployment, oracle, ids)
        outcomes = {number: Outcome(read_result(task_id)) for number, task_id in ids.items()}
        for run in deployment.runs:
            if run.step != "probe":
                outcomes[int(run.step.split(".")[0])].runs.append(run)
        return outcomes


def submit(seed: int, number: int) -> str:
    return str(Generator(seed, number).program().apply_async().id)


def submit_with_faults(deployment: Deployment, options: Namespace, oracle: Outcomes) -> dict[int, str]:
    """Alternates batches and faults. No fault interrupts the producer, since Celery submits a group part by part."""
    chance, in_flight = random.Random(options.seed), []
    ids: dict[int, str] = {}
    faults = FAULTS * max(1, options.programs // (PROGRAMS_PER_FAULT * len(FAULTS)))
    faults += ["long-outage"] if options.programs >= LONG_RUN else []
    for index, fault in enumerate(chance.sample(faults, len(faults))):
        slot = chance.randrange(2)
        if fault == "long-outage":
            # New pool processes may have to open their first connection during the outage.
            deployment.inject("deploy", slot)
        await_run(deployment, slot, time.time(), is_held=False)
        leader = deployment.cluster.leader() if deployment.on_corndogs else 0
        hold, since = deployment.home / f"hold-{slot}", time.time()
        hold.touch()
        ids |= {number: submit(options.seed, number) for number in list(oracle)[index :: len(faults)]}
        time.sleep(PROBE_INTERVAL_S)
        pid = await_run(deployment, slot, since, is_held=True)
        hold.unlink()
        with open(deployment.home / "faults", "a", encoding="utf-8") as log:
            print(f"{time.time():.3f} {fault}: worker {slot}, process {pid}", file=log)
        deployment.inject(fault, slot, pid, leader)
        # The ledger was last read just before the fault.
        seen = calls(deployment.runs)
        in_flight.append(f"{fault} {sum(not calls(oracle[number].runs) <= seen for number in ids)}")
    print(f"{deployment.setup}: unfinished programs at each fault: {', '.join(in_flight)}", flush=True)
    return ids


def await_run(deployment: Deployment, slot: int, since: float, is_held: bool) -> int:
    """Returns the process of a run on this worker. While the programs supply none, this submits probes."""
    deadline = time.monotonic() + 2 * PATIENCE
    while not (runs := [run for run in deployment.runs_since(slot, since) if run.is_held == is_held]):
        assert time.monotonic() < deadline, f"worker {slot} runs no tasks; see {deployment.home}"
        for _ in range(8 if deployment.supervise() else 0):
            step.apply_async(kwargs={"name": "probe", "is_target": is_held}, ignore_result=True)
        time.sleep(PROBE_INTERVAL_S)
    return runs[0].pid


def await_end(deployment: Deployment, oracle: Outcomes, ids: dict[int, str]) -> None:
    """Only time without progress counts, so a slow machine doesn't cause losses."""
    missing = calls([run for outcome in oracle.values() for run in outcome.runs]) - calls(deployment.runs)
    pending, progress_at = list(ids.values()), time.monotonic()
    while time.monotonic() < progress_at + LOST_AFTER_S:
        time.sleep(0.2)
        deployment.supervise()
        if new := deployment.read_ledger():
            missing -= calls(new)
            progress_at = time.monotonic()
        if deployment.setup == "oracle":
            has_ended = not deployment.redis.client.exists("celery", "unacked")
        else:
            has_ended = not missing and not (pending := [each for each in pending if read_result(each) is None])
        if has_ended and time.monotonic() > progress_at + SETTLE_S:
            return
    assert deployment.setup != "oracle", f"the oracle's workers have stalled; see {deployment.home}"


def tasks_by_try(outcome: Outcome) -> dict[tuple[str, int], set[str]]:
    tasks = defaultdict(set)
    for run in outcome.runs:
        tasks[run.step, run.retries].add(run.task)
    return tasks


def compare(oracle: Outcomes, outcomes: Outcomes) -> dict[str, list[str]]:
    """Returns the findings of each kind."""
    found: dict[str, list[str]] = {kind: [] for kind in KINDS}
    for number, expected in oracle.items():
        actual = outcomes[number]
        summary = f"program {number}: result {actual.result}, expected {expected.result}"
        unexpected, missing = calls(actual.runs) - calls(expected.runs), calls(expected.runs) - calls(actual.runs)
        if unexpected or actual.result not in (None, expected.result):
            found["wrong"].append(f"{summary}; unexpected {sorted(unexpected)[:2]}; missing {sorted(missing)[:2]}")
        elif missing or actual.result is None:
            found["lost"].append(f"{summary}; missing {sorted(missing)[:2]}")

        # Celery itself calls some error callbacks several times, so the oracle sets the permitted counts.
        tasks, permitted = tasks_by_try(actual), tasks_by_try(expected)
        for (name, retries), uuids in tasks.items():
            ran, planned = (sum(run[:2] == (name, retries) for run in each.runs) for each in (actual, expected))
            found["repeated runs"] += [name] * (ran - max(planned, 1))
            if retries == 0 and len(uuids) > max(len(permitted[name, 0]), 1):
                found["duplicate successors"].append(f"step {name}: {sorted(uuids)}")
            if retries > 0 and (new := uuids - tasks.get((name, 0), uuids)):
                found["retries as new tasks"].append(f"step {name}, retry {retries}: {sorted(new)}")
    return found

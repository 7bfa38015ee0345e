"""The course of a seed: the workload, and the faults during it."""

import math
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from application import Application
from plan import SERVER_FAULTS
from servers import Cluster
from workers import Worker

FAULT_AT_S = 1.5
SHORT_FAULT_S = 4.2
LONG_FAULT_S = 7
FINISH_WITHIN_S = 120


def run(app: Application, all_ready: threading.Barrier) -> None:
    """Returns once all tasks and handlers have ended."""
    app.configure()
    victim = app.start_ready_worker()
    if app.plan.fault != "poison":
        app.start_ready_worker()
    all_ready.wait()
    began = time.time()

    if app.plan.fault == "poison":
        # Suspects run apart, which leaves slots idle.
        app.ledger.disturbances.append((began, math.inf))
        submit_with_poison(app)
    elif app.plan.fault == "freeze-idle":
        victim.freeze()
        submit_and_operate(app, interval_s=0.6)
        app.frozen = victim.listed_as, time.time()
        victim.signal(signal.SIGKILL if app.plan.chance.random() < 0.5 else signal.SIGCONT)
        app.record_fault(began)
    else:
        with ThreadPoolExecutor(1) as pool:
            fault = pool.submit(disturb_worker, app, victim)
            submit_and_operate(app, interval_s=0.2)
            fault.result()
    finish(app)


def submit_and_operate(app: Application, interval_s: float) -> None:
    plan = app.plan
    unknown = [app.submit(0, "stubborn", "unknown") for _ in range(2) if "unknown-function" in plan.features]
    if plan.fault in (*SERVER_FAULTS, "long-cut") and "time-limit" not in plan.features:
        # It outlasts the fault. `corndogs work` would kill a stubborn program, which then writes no end.
        app.submit(LONG_FAULT_S + 5, "cooperative" if plan.runtime == "cli" else "stubborn")
    for _ in range(4):
        app.submit(*plan.work())
    actions = dict(zip(plan.chance.sample(range(14), len(plan.actions)), plan.actions, strict=True))
    for number in range(14):
        time.sleep(interval_s)
        if number % 3 == 0:
            app.submit_backlog(80)
        app.submit(*plan.work())
        if number in actions:
            app.operate(actions[number])
    for uuid in unknown:
        app.call("CancelTask", uuid=uuid)


def submit_with_poison(app: Application) -> None:
    app.call("SetQueue", queue=app.queue, paused=True)
    app.submit_backlog(100)
    for _ in range(7):
        app.submit(0.7, "stubborn")
    app.poison = app.submit(0, "crash")
    app.submit_backlog(20)
    app.call("SetQueue", queue=app.queue, paused=False)


def disturb_worker(app: Application, victim: Worker) -> None:
    fault = app.plan.fault
    duration_s = LONG_FAULT_S if fault.startswith("long") else SHORT_FAULT_S
    time.sleep(FAULT_AT_S)
    victim.is_victim = fault in ("kill", "long-freeze", "long-cut")
    app.away = time.time(), time.time() + duration_s + 1
    if fault == "kill":
        victim.kill()
    elif fault == "deploy":
        victim.terminate()
        app.start_ready_worker()
    elif fault in ("pause", "long-freeze"):
        victim.signal(signal.SIGSTOP)
        time.sleep(duration_s)
        victim.signal(signal.SIGCONT)
    elif fault in ("cut", "long-cut"):
        for proxy in victim.proxies:
            proxy.close()
        # The worker's backoff adds to a disconnection.
        time.sleep(duration_s if victim.is_victim else duration_s / 2)
        for proxy in victim.proxies:
            proxy.reopen()
    if fault in ("pause", "long-freeze", "cut", "long-cut"):
        app.record_fault(app.away[0])


def disturb_cluster(cluster: Cluster, fault: str) -> None:
    leader = cluster.leader()
    time.sleep(FAULT_AT_S)
    nodes = {"failover": {leader}, "no-quorum": {0, 1, 2} - {leader}}.get(fault, {0, 1, 2})
    for node in nodes:
        cluster.kill(node)
    time.sleep(0.5 if fault == "outage" else LONG_FAULT_S)
    for node in nodes:
        cluster.start(node)
    assert cluster.wait_ready(*nodes), "a node did not restart"


def finish(app: Application) -> None:
    """The checker reports the tasks that are unfinished after this."""
    deadline = time.monotonic() + FINISH_WITHIN_S
    while time.monotonic() < deadline:
        if all(task["status"] in ("completed", "dead", "canceled") for task in app.tasks().values()) and not app.running():
            return
        if app.plan.fault == "poison" and app.workers[-1].exited_at < math.inf:
            app.workers[-1].is_victim = True
            app.start_worker()
        time.sleep(0.3)

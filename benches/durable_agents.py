"""Runs agents of five steps while workers and the leader are killed, and counts the calls of a mock LLM.

python benches/durable_agents.py BINARY [AGENTS [SECONDS_BETWEEN_KILLS]]

Fails if a saved step runs again, or if a step is repeated that was not running in a killed worker.
"""

import asyncio
import logging
import multiprocessing
import os
import random
import sys
import tempfile
import time
from collections import Counter
from datetime import timedelta
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path += [str(ROOT / "tests" / "python" / "support"), str(ROOT / "clients" / "python")]

from corndogs_client import App, current_job

STEPS = 5
WORKERS = 3
app = App("agents")


def record(event: str, number: int, step: int) -> None:
    with open(os.environ["AGENT_LOG"], "a", encoding="utf-8") as log:
        log.write(f"{event} {os.getpid()} {number}/{step}\n")


async def ask_llm(number: int, step: int) -> int:
    record("called", number, step)
    await asyncio.sleep(random.uniform(0.1, 0.5))
    return number + step


@app.task(keep_result=True)
async def agent(number: int) -> list[int]:
    job, replies = current_job(), []
    for step in range(STEPS):
        replies.append(await job.astep(f"ask-{step}", ask_llm, number, step))
        record("saved", number, step)
        if step == 2:
            await job.asleep("pause", timedelta(seconds=1))
    return replies


def work() -> None:
    logging.disable()
    asyncio.run(app.worker(lease=timedelta(seconds=15)).run())


def start_worker() -> Any:
    process = multiprocessing.get_context("spawn").Process(target=work)
    process.start()
    return process


def run_with_kills(cluster: Any, interval_s: float) -> tuple[set[str], int]:
    """Returns the pids of the killed workers, and how often the leader was killed."""
    workers = [start_worker() for _ in range(WORKERS)]
    killed, leaders = set(), 0
    try:
        while set(app.client.queue_counts("agents").states) - {"dead"}:
            time.sleep(random.uniform(0.5, 1.5) * interval_s)
            if random.random() < 0.3:
                cluster.kill(leader := cluster.leader())
                cluster.start(leader)
                assert cluster.wait_ready(leader)
                leaders += 1
            else:
                victim = workers.pop(random.randrange(WORKERS))
                victim.kill()
                killed.add(str(victim.pid))
                workers.append(start_worker())
    finally:
        for worker in workers:
            worker.kill()
    return killed, leaders


def report(log: Path, killed: set[str]) -> None:
    calls: Counter[str] = Counter()
    saved, running = set(), set()
    for event, pid, step in map(str.split, log.read_text(encoding="utf-8").splitlines()):
        if event == "called":
            assert step not in saved, f"the saved step {step} ran again"
            calls[step] += 1
            running.add((pid, step))
        else:
            saved.add(step)
            running.discard((pid, step))
    interrupted = Counter(step for pid, step in running if pid in killed)
    print(f"{calls.total()} calls for {len(saved)} steps; {interrupted.total()} steps were running in a killed worker")
    unexplained = calls - Counter(saved) - interrupted
    assert not unexplained, f"repeated although their worker was not killed: {unexplained}"


def main(binary: str, agents: str = "1000", interval_s: str = "3") -> None:
    os.environ["CORNDOGS_BIN"] = binary
    # The module reads that variable when it is imported.
    from servers import Cluster

    with tempfile.TemporaryDirectory() as home:
        cluster, log = Cluster(Path(home)), Path(home) / "calls"
        try:
            while not any("raising the cluster version" in cluster.stderr(node) for node in range(3)):
                time.sleep(0.1)
            os.environ.update(CORNDOGS_ADDRESS=",".join(cluster.addresses), AGENT_LOG=str(log))
            tasks = [agent.submit(number) for number in range(int(agents))]
            killed, leaders = run_with_kills(cluster, float(interval_s))
            for number, task in enumerate(tasks):
                assert app.result(task) == list(range(number, number + STEPS))
            print(f"{agents} agents finished with correct results; killed {len(killed)} workers and {leaders} leaders")
            report(log, killed)
        finally:
            app.client.close()
            cluster.stop()


if __name__ == "__main__":
    main(*sys.argv[1:]) if sys.argv[1:] else sys.exit(__doc__)

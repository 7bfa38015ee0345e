"""Runs agents of five steps while workers and the leader are killed, and counts the calls of a mock LLM.

python benches/durable_agents.py BINARY [AGENTS [SECONDS_BETWEEN_KILLS]]

Fails if a saved step runs again, or if a step is repeated that was not running in a killed worker.
"""

import asyncio
import logging
import os
import random
import sys
import time
from collections import Counter
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from typing import Any

from local_cluster import kill_leader, spawn, three_nodes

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


def run_with_kills(cluster: Any, interval_s: float) -> tuple[set[str], int]:
    """Returns the pids of the killed workers, and how often the leader was killed."""
    workers = [spawn(work) for _ in range(WORKERS)]
    killed, leaders = set(), 0
    try:
        while set(app.client.queue_counts("agents").states) - {"dead"}:
            time.sleep(random.uniform(0.5, 1.5) * interval_s)
            if random.random() < 0.3:
                kill_leader(cluster)
                leaders += 1
            else:
                victim = workers.pop(random.randrange(WORKERS))
                victim.kill()
                killed.add(str(victim.pid))
                workers.append(spawn(work))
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
    with three_nodes(binary) as cluster, closing(app.client):
        log = cluster.home / "calls"
        os.environ["AGENT_LOG"] = str(log)
        tasks = [agent.submit(number) for number in range(int(agents))]
        killed, leaders = run_with_kills(cluster, float(interval_s))
        for number, task in enumerate(tasks):
            assert app.result(task) == list(range(number, number + STEPS))
        print(f"{agents} agents finished with correct results; killed {len(killed)} workers and {leaders} leaders")
        report(log, killed)


if __name__ == "__main__":
    main(*sys.argv[1:]) if sys.argv[1:] else sys.exit(__doc__)

"""Counts the Celery tasks that are lost or repeated while workers and leaders are killed, on Corndogs and on Redis.

    CORNDOGS_BIN=target/release/corndogs python benches/celery_crashes.py --tasks 20000

It also needs `redis-server` and `pip install redis`. Redis syncs each write, and is never killed.
"""

import argparse
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from celery import Celery, group

HERE = Path(__file__).resolve().parent
sys.path[:0] = [str(HERE.parent / "clients/python"), str(HERE.parent / "tests/python/support")]

import corndogs_client.celery  # noqa: E402

WORKERS = 2
LOG = "CORNDOGS_TEST_RUN_LOG"

app = Celery("celery_crashes")
if os.environ.get("CORNDOGS_TEST_ACKS_LATE"):
    app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)


@app.task(name="job")
def job(number: int) -> None:
    time.sleep(0.01)
    with open(os.environ[LOG], "a") as log:
        log.write(f"{number}\n")


def kill(worker: "subprocess.Popen[bytes]") -> None:
    os.killpg(worker.pid, signal.SIGKILL)
    worker.wait()


def trial(url: str, home: Path, options: argparse.Namespace, kill_leader: Callable[[], None], acks_late: bool) -> str:
    """Kills a worker at even intervals of progress, and the leader with every second one."""
    log = home / "runs"
    log.touch()
    variables = {**os.environ, LOG: str(log), "CORNDOGS_TEST_ACKS_LATE": "1" * acks_late, "C_FORCE_ROOT": "1"}
    command = [sys.executable, "-m", "celery", "-A", "celery_crashes", "-b", url, "--result-backend", url, "worker", "-c4"]

    def start(number: int) -> "subprocess.Popen[bytes]":
        with (home / "workers.log").open("a") as out:
            named = [*command, "-n", f"worker{number}@localhost"]
            return subprocess.Popen(named, cwd=HERE, env=variables, stdout=out, stderr=out, start_new_session=True)

    producer = Celery(broker=url)
    group([producer.signature("job", [number]) for number in range(options.tasks)], app=producer).delay()
    workers = [start(number) for number in range(WORKERS)]
    kills = done = 0
    began = progressed = time.monotonic()
    try:
        while done < options.tasks and time.monotonic() - progressed < options.wait:
            time.sleep(0.2)
            if (count := len(set(log.read_text().split()))) > done:
                done, progressed = count, time.monotonic()
            if kills < options.kills and done > options.tasks * (kills + 1) / (options.kills + 1):
                kill(workers.pop(0))
                workers.append(start(WORKERS + kills))
                kills += 1
                if kills % 2:
                    kill_leader()
    finally:
        for worker in workers:
            kill(worker)
    runs = log.read_text().split()
    return f"{kills} | {options.tasks - len(set(runs))} | {len(runs) - len(set(runs))} | {progressed - began:.0f}"


def on_corndogs(home: Path, options: argparse.Namespace, stack: ExitStack) -> str:
    from servers import Cluster

    cluster = Cluster(home)
    stack.callback(cluster.stop)

    def kill_leader() -> None:
        cluster.kill(leader := cluster.leader())
        cluster.start(leader)

    url = ";".join(f"corndogs://{address}" for address in cluster.addresses)
    row = trial(url, home, options, kill_leader, acks_late=False)
    with corndogs_client.SyncClient(cluster.addresses) as client:
        live = [client.get(each.task) for each in client.tasks.list(corndogs_client.TaskFilter())]
    return f"{row} | {count_lost(home, options, [task.payload for task in live if task])}"


def on_redis(home: Path, options: argparse.Namespace, stack: ExitStack, acks_late: bool) -> str:
    import redis
    from servers import free_ports

    [port] = free_ports(1)
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--appendonly", "yes", "--appendfsync", "always"]
    stack.callback(stack.enter_context(subprocess.Popen(command, cwd=home, stdout=subprocess.DEVNULL)).kill)
    time.sleep(1)
    row = trial(f"redis://127.0.0.1:{port}", home, options, lambda: None, acks_late)
    client = redis.Redis("127.0.0.1", port)
    return f"{row} | {count_lost(home, options, client.hvals('unacked') + client.lrange('celery', 0, -1))}"


def count_lost(home: Path, options: argparse.Namespace, messages: list[bytes]) -> int:
    """Counts the unfinished tasks that the broker no longer has. Redis redelivers the others after an hour."""
    kept = re.findall(r'"argsrepr": "\D(\d+)', b"".join(messages).decode())
    return options.tasks - len({*(home / "runs").read_text().split(), *kept})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=20_000)
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--wait", type=float, default=60, help="seconds without progress that end a trial")
    parser.add_argument("--only", metavar="BROKER", help="the name of one row")
    options = parser.parse_args()
    print("| Broker | Worker kills | Unfinished | Repeated | Seconds | Lost |\n|---|--:|--:|--:|--:|--:|")
    for name, run in [
        ("Corndogs", on_corndogs),
        ("Redis", partial(on_redis, acks_late=False)),
        ("Redis, `acks_late`", partial(on_redis, acks_late=True)),
    ]:
        if options.only not in (None, name):
            continue
        with tempfile.TemporaryDirectory() as home, ExitStack() as stack:
            print(f"| {name} | {run(Path(home), options, stack)} |", flush=True)


if __name__ == "__main__":
    main()

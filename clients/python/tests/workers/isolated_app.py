"""The app of test_processes.py. Its functions write the ids of their processes to the file `pids`."""

import asyncio
import ctypes
import fcntl
import functools
import os
import signal
import subprocess
import sys
import time
from datetime import timedelta
from pathlib import Path

from corndogs_client import App, Canceled, current_job

SECOND = timedelta(seconds=1)
app = App(os.environ.get("QUEUE", "isolated"))
app.worker = functools.partial(app.worker, lease=int(os.environ.get("LEASE_S", 30)) * SECOND)
leaked = []
assert not os.path.exists("broken"), "the deployment is broken"


def start_daemon():
    """Fails if the process of an earlier attempt, or its daemon, is still alive."""
    lock = os.open("lock", os.O_CREAT | os.O_RDWR)
    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    # Only on Linux does the worker reach processes that have left their group.
    daemon = subprocess.check_output(
        "sleep 600 >/dev/null & echo $!", shell=True, start_new_session=sys.platform == "linux", pass_fds=[lock]
    )
    Path("pids").write_text(f"{os.getpid()} {int(daemon)}")


def misbehave(how: str) -> str:
    job = current_job()
    start_daemon()
    job.report(1, 2)
    if job.task.attempt > 1:
        return job.task.last_error
    if how == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    while how == "hold the GIL":
        ctypes.PyDLL(None).sleep(600)
    while not job.cancelled and not os.path.exists("go"):
        time.sleep(0.01)
    return "finished"


app.task(name="unlimited")(misbehave)
app.task(name="limited", time_limit=2 * SECOND)(misbehave)


@app.task
def leak(mib: int) -> int:
    leaked.append(b"x" * (mib << 20))
    return os.getpid()


@app.task
def workflow() -> list:
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    asyncio.run(asyncio.sleep(0))
    if os.fork() == 0:
        sys.exit()
    os.wait()
    job = current_job()
    first_attempt = job.step("first", lambda: job.task.attempt)
    doubled = job.call_all("double", [double.task(number) for number in range(3)])
    job.used(tokens=7)
    return [first_attempt, doubled]


@app.task(handles_cancel="strict")
def saga() -> None:
    job = current_job()

    def copy() -> None:
        while not job.cancel_requested:
            job.report(text="copying")
            time.sleep(0.01)
        raise Canceled

    try:
        job.step("copy", copy)
    except Canceled:
        job.report(text="undoing")
        is_told = not job.cancel_requested
        with job.uncancelable():
            job.publish("undone", is_told)
            job.wait("confirmed")
            job.step("deploy", lambda: os.kill(int(Path("worker").read_text()), signal.SIGTERM))
        for number in range(900):
            job.step(f"row-{number}", time.sleep, 0.1)


@app.batch(size=3, linger=600 * SECOND)
async def double(numbers: list[int]) -> list[int]:
    await app.aclient.counts()
    return [2 * number for number in numbers]

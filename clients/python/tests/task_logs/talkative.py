"""Runs workers of `talkative_app`, and reads what the server knows about their tasks."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

from driving import address
from harness import Trial
from servers import Server, environment

PROCESSES = ("-p1", "-c1")


def command(server: Server, queue: str, *options: str, **variables: str) -> dict[str, Any]:
    path = os.pathsep.join([str(Path(__file__).parent), *sys.path])
    variables = environment(CORNDOGS_ADDRESS=address(server), PYTHONPATH=path, QUEUE=queue, **variables)
    return {"args": [sys.executable, "-m", "corndogs_client", "talkative_app", *options], "env": variables}


@contextmanager
def worker(server: Server, *options: str, **variables: str) -> Iterator[Trial]:
    trial = Trial("python", server, Path(uuid4().hex))
    with subprocess.Popen(**command(server, trial.queue, *options, **variables)) as process:
        try:
            yield trial
        finally:
            process.kill()


def run_until_dead(trial: Trial, function: str, **arguments: Any) -> tuple[str, dict[str, Any]]:
    uuid = trial.submit(function=function, arguments=arguments, maxAttempts=1)
    return uuid, trial.ends(uuid, "dead")


def functions_in(stack_trace: str) -> list[str]:
    return re.findall(r'talkative_app.py", line \d+,? in (\w+)', stack_trace)


def wait_for_log(trial: Trial, uuid: str, wanted: str) -> list[str]:
    """Returns the lines, without their timestamps."""
    return [re.sub(r"^\S+Z ", "", line) for line in trial.await_log(uuid, wanted).splitlines()]

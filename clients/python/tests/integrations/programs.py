"""Runs the programs in this directory. Their libraries patch a process permanently, so each gets its own."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from servers import PATIENCE, environment

HERE = Path(__file__).parent


def start_python(*arguments: str, **variables: str) -> subprocess.Popen[bytes]:
    path = os.pathsep.join(map(str, [HERE, HERE.parents[1]]))
    return subprocess.Popen([sys.executable, *arguments], cwd=HERE, env=environment(PYTHONPATH=path, **variables))


@contextmanager
def worker(command: str, address: str, queue: str, **variables: str) -> Iterator[None]:
    """Runs a module during the block, and shuts it down gracefully."""
    process = start_python("-m", *command.split(), CORNDOGS_ADDRESS=address, QUEUE=queue, **variables)
    try:
        yield
        process.terminate()
        assert process.wait(PATIENCE) == 0
    finally:
        process.terminate()

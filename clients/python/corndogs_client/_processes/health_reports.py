"""Passes the health of worker processes to their supervisor, through a file for each."""

import os
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from .._worker.health import STUCK_S, Health

_INTERVAL_S = 1.0


def write_periodically(path: str, health: Callable[[], Health]) -> None:
    def write() -> None:
        while True:
            with suppress(OSError):
                Path(f"{path}.new").write_text(health().problem, encoding="utf-8")
                os.replace(f"{path}.new", path)
            time.sleep(_INTERVAL_S)

    threading.Thread(target=write, name="corndogs-health", daemon=True).start()


def read(paths: Iterable[Path]) -> Health:
    """Returns the first problem of any process."""
    for path in paths:
        try:
            problem, age_s = path.read_text(encoding="utf-8"), time.time() - path.stat().st_mtime
        except OSError:
            return Health("a worker process has not started")
        if problem or age_s > STUCK_S:
            return Health(problem or f"a worker process has not responded for {age_s:.0f} s")
    return Health()

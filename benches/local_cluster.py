"""Three local nodes and worker processes, for the trials of durable steps. Import it before the client."""

import multiprocessing
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
sys.path += [str(ROOT / "tests" / "python" / "support"), str(ROOT / "clients" / "python")]


@contextmanager
def three_nodes(binary: str) -> Iterator[Any]:
    """Yields a cluster that CORNDOGS_ADDRESS names. Afterwards, kills the processes that `spawn` has started."""
    os.environ["CORNDOGS_BIN"] = binary
    # The module reads that variable when it is imported.
    from servers import Cluster

    with tempfile.TemporaryDirectory() as home:
        cluster = Cluster(Path(home))
        try:
            while not any("raising the cluster version" in cluster.stderr(node) for node in range(3)):
                time.sleep(0.1)
            os.environ["CORNDOGS_ADDRESS"] = ",".join(cluster.addresses)
            yield cluster
        finally:
            for process in multiprocessing.active_children():
                process.kill()
            cluster.stop()


def spawn(function: Callable[[], None]) -> BaseProcess:
    process = multiprocessing.get_context("spawn").Process(target=function)
    process.start()
    return process


def kill_leader(cluster: Any) -> None:
    """Kills the leader, and starts it again."""
    cluster.kill(leader := cluster.leader())
    cluster.start(leader)
    assert cluster.wait_ready(leader)

"""Runs the rows of the contract at the same time: they mostly wait."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
# After the others, so that PYTHONPATH may name another version of the client.
sys.path.append(str(HERE.parents[1] / "clients" / "python"))

pytest.register_assert_rewrite("harness", "step_model", "branch_model", *(path.stem for path in HERE.glob("rows_*.py")))

from harness import Trial  # noqa: E402
from servers import Server  # noqa: E402

AT_ONCE = 8
# Each row leaves a queue behind, which the incident check examines. New servers keep that work from slowing the later rows.
ROWS_PER_SERVER = 100


class SharedServer:
    """A server that starts with the first of its rows, and stops after the last."""

    def __init__(self, home, row_count):
        self._home, self._remaining = home, row_count
        self._lock = threading.Lock()
        self._server = None

    @contextmanager
    def use(self):
        with self._lock:
            self._server = self._server or Server(self._home)
        try:
            yield self._server
        finally:
            with self._lock:
                self._remaining -= 1
                if not self._remaining:
                    self._server.stop()

    def stop(self):
        """Returns the exit code, which is 0 for a server that never started."""
        return self._server.stop() if self._server else 0


@pytest.fixture(scope="module")
def outcomes(request, tmp_path_factory):
    """All rows that were asked for, each as a future. They share servers, in queues of their own."""
    items = [item for item in request.session.items if item.path == request.path]
    wanted = [item.callspec.params for item in items if not item.get_closest_marker("skip")]
    groups = [wanted[start : start + ROWS_PER_SERVER] for start in range(0, len(wanted), ROWS_PER_SERVER)]
    servers = [SharedServer(tmp_path_factory.mktemp("server"), len(group)) for group in groups]

    def run(shared, row, client, polls):
        home = tmp_path_factory.mktemp(f"{row.__name__}-{client}")
        with shared.use() as server, Trial(client, server, home, polls) as trial:
            row(trial)

    with ThreadPoolExecutor(AT_ONCE, "row") as pool:
        rows = [(shared, one) for shared, group in zip(servers, groups) for one in group]
        yield {(one["row"], one["client"], one["polls"]): pool.submit(run, shared, **one) for shared, one in rows}
        pool.shutdown(cancel_futures=True)
    assert [shared.stop() for shared in servers] == [0] * len(servers)

"""Runs the rows of the contract at the same time: they mostly wait."""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
# After the others, so that PYTHONPATH may name another version of the client.
sys.path.append(str(HERE.parents[1] / "clients" / "python"))

pytest.register_assert_rewrite("harness", "step_model", "branch_model", *(path.stem for path in HERE.glob("rows_*.py")))

from harness import Trial  # noqa: E402
from servers import Server  # noqa: E402

AT_ONCE = 8


@pytest.fixture(scope="module")
def outcomes(request, tmp_path_factory):
    """All rows that were asked for, each as a future. They share one server, in queues of their own."""
    items = [item for item in request.session.items if item.path == request.path]
    wanted = [item.callspec.params for item in items if not item.get_closest_marker("skip")]
    server = Server(tmp_path_factory.mktemp("server"))

    def run(row, client, polls):
        home = tmp_path_factory.mktemp(f"{row.__name__}-{client}")
        with Trial(client, server, home, polls) as trial:
            row(trial)

    with ThreadPoolExecutor(AT_ONCE, "row") as pool:
        yield {(one["row"], one["client"], one["polls"]): pool.submit(run, **one) for one in wanted}
        pool.shutdown(cancel_futures=True)
    assert server.stop() == 0

"""A real server, or three, for each test."""

import sys
import uuid
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
TESTS = HERE.parents[2] / "tests"
sys.path[:0] = [str(HERE.parent), str(TESTS / "python" / "support"), str(TESTS / "clients")]

from servers import Server, clock, cluster, server, start  # noqa: E402

from corndogs_client import App  # noqa: E402
from corndogs_client._transport.http_node import close_idle  # noqa: E402

__all__ = ["clock", "cluster", "server", "start"]


@pytest.fixture(scope="module")
def shared_server(tmp_path_factory):
    started = Server(tmp_path_factory.mktemp("server"))
    yield started
    close_idle()
    assert started.stop() == 0


@pytest.fixture
def app(shared_server):
    """An app with its own queue, on a server that the module's tests share."""
    return App(uuid.uuid4().hex, f"127.0.0.1:{shared_server.port}")

"""Fixtures for a real PostgreSQL, and for the relays and importers that use it."""

import subprocess

import pytest
from databases import database, postgres, sql
from relays import launch, queue, shared
from servers import BINARY, environment

pytest.register_assert_rewrite("relay_support")

__all__ = ["database", "launch", "postgres", "queue", "shared"]


@pytest.fixture(scope="session")
def migration():
    return subprocess.check_output([BINARY, "relay", "--create-table"], text=True, env=environment())


@pytest.fixture
def outbox(database, migration):
    """The URL of a database with the table."""
    sql(database, migration)
    return database


@pytest.fixture
def relay(launch, outbox, shared):
    """Starts a relay from the outbox to the shared server."""
    return lambda: launch("relay", outbox, shared.port)

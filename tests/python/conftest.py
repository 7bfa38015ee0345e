"""Starts a real server, or three, for each test."""

from databases import database, postgres
from relays import launch, queue, shared
from servers import cluster, server, start

__all__ = ["cluster", "database", "launch", "postgres", "queue", "server", "shared", "start"]

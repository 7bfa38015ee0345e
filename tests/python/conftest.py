"""Starts a real server, or three, for each test."""

from databases import database, postgres
from servers import cluster, server, start

__all__ = ["cluster", "database", "postgres", "server", "start"]

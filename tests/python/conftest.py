"""Starts a real server, or three, for each test."""

from servers import clock, cluster, server, start

__all__ = ["clock", "cluster", "server", "start"]

"""Runs a worker, or its tasks, in several processes."""

"""Which rows apply to which adapter. README.md describes the features."""

import os
from collections.abc import Callable

from sidekiq import HAS_RUBY

FEATURES = {"hooks", "library", "lifecycle", "polling", "stream", "throttle", "time_limit", "usage", "weights"}
FEATURES |= {"last_progress", "log_records", "moves", "progress_bars", "stacks", "task_logs"}
# The Python client has all features.
_WORKER_FEATURES = {
    "go": FEATURES - {"progress_bars"},
    "typescript": FEATURES - {"progress_bars", "stacks"},
    "rust": FEATURES - {"hooks", "moves", "progress_bars", "stacks"},
    "cli": FEATURES - {"hooks", "library", "last_progress", "log_records", "moves", "progress_bars", "stacks", "task_logs"},
    "sidekiq": {"lifecycle", "log_records", "polling", "stacks", "task_logs", "weights"},
    "external": set(os.environ.get("CORNDOGS_TEST_FEATURES", "stream").split()),
}
_SIDEKIQ_DIFFERS = {
    "row_18_a_lease_counts_from_before_the_request": "a disconnection interrupts no job",
    "row_23_a_failure_says_why": "Sidekiq computes the retry delay",
    "row_25_a_second_signal_ends_the_wait": "Sidekiq handles the signals",
    "row_61_the_default_backoff_counts_only_failures": "Sidekiq computes the retry delay",
    "row_89_a_slot_is_reused_whatever_ends_the_attempt": "a job that ignores its interruption keeps its thread",
    "row_104_a_handler_logs_after_its_attempt_has_ended": "a lost lease interrupts no job",
}
assert _WORKER_FEATURES["external"] <= FEATURES, f"CORNDOGS_TEST_FEATURES may contain only {sorted(FEATURES)}"


def needs(*names: str) -> Callable:
    """Declares the features that a row needs beyond a basic worker. Other rows need `library`."""
    assert set(names) <= FEATURES, names

    def declare(row: Callable) -> Callable:
        row.needs = set(names)
        return row

    return declare


def server_rule(*others: str) -> Callable:
    """Declares that only the server enforces a row's rule. It runs with one library, an external worker, and `others`."""

    def declare(row: Callable) -> Callable:
        row.clients = {"rust", "external", *others}
        return row

    return declare


def applies(row: Callable, client: str, polls: bool) -> bool:
    if client not in getattr(row, "clients", {client}):
        return False
    # It always polls. test_sidekiq.py reports a missing Ruby.
    if client == "sidekiq" and (not HAS_RUBY or polls or row.__name__ in _SIDEKIQ_DIFFERS):
        return False
    wanted = getattr(row, "needs", {"library"}) | ({"polling"} if polls else set())
    return wanted <= _WORKER_FEATURES.get(client, FEATURES)

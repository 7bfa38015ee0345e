"""The contract that all clients keep, row by row; README.md says how."""

from pathlib import Path

import pytest
import rows_batches
import rows_calls
import rows_faults
import rows_limits
import rows_prefetch
import rows_shared_submits
import rows_steps
import rows_streams
import rows_tasks
from harness import ADAPTERS

MODULES = [
    rows_streams,
    rows_calls,
    rows_tasks,
    rows_limits,
    rows_faults,
    rows_steps,
    rows_batches,
    rows_prefetch,
    rows_shared_submits,
]
ROWS = [row for module in MODULES for name, row in vars(module).items() if name.startswith("row_")]
# The quick tier has neither Go nor Node.js.
QUICK_CLIENTS = {"python", "rust"}
SLOW_ROWS = {
    # It needs all four clients.
    rows_calls.row_09_each_works_on_the_others_tasks,
    # These wait for 5 s or more.
    rows_batches.row_50_a_partial_batch_keeps_its_leases_and_starts_after_linger,
    rows_faults.row_35_a_hung_handler_fails_at_its_time_limit_and_frees_its_slot,
    rows_faults.row_37_a_gateways_retry_after_is_honoured,
    rows_faults.row_40_a_result_after_an_unconfirmed_lease_is_sent,
    rows_calls.row_02_the_next_node_is_asked,
    rows_calls.row_27_an_unreachable_server_is_logged,
    rows_limits.row_28_no_time_of_that_length_has_more,
    rows_streams.row_03_a_silent_link_is_left,
    rows_streams.row_14_a_silent_node_is_left,
    rows_streams.row_15_without_streams_it_goes_on_with_calls,
    rows_streams.row_16_a_later_refusal_is_said_and_passes,
    rows_tasks.row_11_blocked_worker_releases_tasks_in_transit,
    rows_tasks.row_18_a_handler_that_blocks_keeps_its_lease,
    rows_tasks.row_18_a_lease_counts_from_before_the_request,
    rows_tasks.row_24_what_comes_next_waits_for_room,
    rows_tasks.row_25_a_handler_that_blocks_is_left_behind,
    rows_tasks.row_25_what_runs_on_is_given_back,
}


def known_failures():
    """What known_failures.txt says: the reason by client and row."""
    lines = (Path(__file__).parent / "known_failures.txt").read_text(encoding="utf-8").splitlines()
    said = [line.split(maxsplit=2) for line in lines if line and not line.startswith("#")]
    return {(client, row): reason for client, row, reason in said}


KNOWN = known_failures()


def marks(client, row):
    """A known failure that passes fails the suite: its line has to go."""
    reason = KNOWN.pop((client, row.__name__), None)
    is_slow = client not in QUICK_CLIENTS or row in SLOW_ROWS
    tier = [pytest.mark.slow] if is_slow else []
    return tier if reason is None else [*tier, pytest.mark.xfail(reason=reason, strict=True)]


PARAMETERS = [
    pytest.param(row, client, id=f"{row.__name__}-{client}", marks=marks(client, row))
    for row in ROWS
    for client in ADAPTERS
]
assert not KNOWN, f"known_failures.txt names rows or clients that there aren't: {list(KNOWN)}"


@pytest.mark.parametrize(("row", "client"), PARAMETERS)
def test_contract(outcomes, row, client):
    outcomes[row, client].result()

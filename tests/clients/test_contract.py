"""The contract that all clients keep, row by row; README.md says how."""

from pathlib import Path

import pytest
import rows_batches
import rows_calls
import rows_cancellation
import rows_faults
import rows_handlers
import rows_hooks
import rows_joins
import rows_limits
import rows_lookups
import rows_moves
import rows_options
import rows_policy
import rows_prefetch
import rows_rejections
import rows_shared_submits
import rows_step_order
import rows_step_recovery
import rows_steps
import rows_streams
import rows_task_logs
import rows_tasks
import rows_time_limits
from features import applies
from harness import WORKERS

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
    rows_rejections,
    rows_policy,
    rows_step_recovery,
    rows_lookups,
    rows_handlers,
    rows_step_order,
    rows_cancellation,
    rows_options,
    rows_hooks,
    rows_time_limits,
    rows_task_logs,
    rows_moves,
    rows_joins,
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
    rows_faults.row_35_an_abandoned_attempt_is_not_delivered_again,
    rows_faults.row_37_a_gateways_retry_after_is_honoured,
    rows_faults.row_40_a_result_after_an_unconfirmed_lease_is_sent,
    rows_calls.row_02_the_next_node_is_asked,
    rows_calls.row_27_an_unreachable_server_is_logged,
    rows_handlers.row_89_a_slot_is_reused_whatever_ends_the_attempt,
    rows_handlers.row_89_a_batch_is_abandoned_once_all_of_its_attempts_have_ended,
    rows_handlers.row_90_a_retry_after_the_default_time_limit_occupies_no_slot,
    rows_handlers.row_90_a_retry_after_a_lost_lease_waits_only_for_the_functions_time_limit,
    rows_handlers.row_91_abandoned_handlers_are_bounded_and_shown,
    rows_handlers.row_91_a_worker_that_an_abandoned_handler_blocks_shows_no_free_slots,
    rows_handlers.row_91_a_kept_slot_is_reported_in_the_header_of_the_next_stream,
    rows_handlers.row_92_holds_end_when_their_worker_exits,
    rows_handlers.row_93_a_kill_during_a_shutdown_makes_no_suspects,
    rows_handlers.row_94_a_frozen_worker_does_not_start_a_task_whose_key_has_moved_on,
    rows_handlers.row_94_a_task_whose_delivery_outlasts_its_lease_does_not_start,
    rows_hooks.row_101_a_hook_may_use_the_grace_period,
    rows_hooks.row_101_a_shutdown_names_the_hook_that_it_cuts_short,
    rows_hooks.row_101_a_shutdown_names_the_tasks_that_it_cuts_short,
    rows_limits.row_28_no_time_of_that_length_has_more,
    rows_rejections.row_68_a_running_worker_survives_any_status,
    rows_streams.row_03_a_silent_link_is_left,
    rows_streams.row_14_a_silent_node_is_left,
    rows_streams.row_15_a_worker_polls_behind_a_proxy_that_buffers_requests,
    rows_streams.row_16_a_later_refusal_is_said_and_passes,
    rows_task_logs.row_103_the_last_progress_outlasts_a_failover_without_a_stream,
    rows_tasks.row_11_blocked_worker_releases_tasks_in_transit,
    rows_tasks.row_18_a_handler_that_blocks_keeps_its_lease,
    rows_tasks.row_18_a_lease_counts_from_before_the_request,
    rows_tasks.row_18_heartbeats_keep_a_lease,
    rows_tasks.row_24_what_comes_next_waits_for_room,
    rows_tasks.row_25_a_handler_that_blocks_is_left_behind,
    rows_tasks.row_25_what_runs_on_is_given_back,
}
# These run a second time without a stream: one for each operation and capability.
POLLING_ROWS = [
    rows_tasks.row_11_no_more_tasks_than_free_slots,
    rows_tasks.row_18_heartbeats_keep_a_lease,
    rows_tasks.row_24_what_comes_next_waits_for_room,
    rows_limits.row_29_a_stopped_worker_says_what_was_used,
    rows_limits.row_30_a_refusal_pauses_one_key_and_no_other,
    rows_faults.row_39_a_permanently_rejected_completion_is_not_retried,
    rows_faults.row_42_a_failure_has_its_type_and_stack_trace,
    rows_steps.row_46_children_return_their_results_or_errors,
    rows_batches.row_50_a_batch_does_not_linger_on_an_ordered_queue,
    rows_batches.row_51_each_task_has_its_own_outcome,
    rows_policy.row_61_the_default_backoff_counts_only_failures,
    rows_policy.row_62_declared_max_attempts_apply_to_a_task_without_any,
    rows_policy.row_63_a_release_keeps_an_operators_priority_and_uses_no_attempt,
    rows_policy.row_64_a_task_that_one_worker_cannot_run_goes_to_another,
    rows_policy.row_65_queues_are_served_in_proportion_to_their_weights,
    rows_handlers.row_89_a_slot_is_reused_whatever_ends_the_attempt,
    rows_handlers.row_91_abandoned_handlers_are_bounded_and_shown,
    rows_handlers.row_92_holds_end_when_their_worker_exits,
    rows_handlers.row_93_a_kill_during_a_shutdown_makes_no_suspects,
    rows_handlers.row_94_a_task_whose_delivery_outlasts_its_lease_does_not_start,
    rows_cancellation.row_95_only_uncancelable_starts_steps_after_a_cancellation,
    rows_task_logs.row_103_a_failure_carries_the_last_progress,
    rows_moves.row_109_a_move_whose_response_is_lost_is_applied_once,
    rows_time_limits.row_116_the_retry_after_a_queues_time_limit_waits_for_the_handlers_end,
]


def known_failures():
    """What known_failures.txt says: the reason by client and row."""
    lines = (Path(__file__).parent / "known_failures.txt").read_text(encoding="utf-8").splitlines()
    said = [line.split(maxsplit=2) for line in lines if line and not line.startswith("#")]
    return {(client, row): reason for client, row, reason in said}


KNOWN = known_failures()


def parameter(row, client, polls):
    name = f"{row.__name__}-polling" if polls else row.__name__
    marks = []
    if polls or client not in QUICK_CLIENTS or row in SLOW_ROWS:
        marks.append(pytest.mark.slow)
    # A known failure that passes fails the suite: its line has to go.
    if reason := KNOWN.pop((client, name), None):
        marks.append(pytest.mark.xfail(reason=reason, strict=True))
    return pytest.param(row, client, polls, id=f"{name}-{client}", marks=marks)


PARAMETERS = [
    parameter(row, client, polls)
    for polls, rows in ((False, ROWS), (True, POLLING_ROWS))
    for row in rows
    for client in WORKERS
    if applies(row, client, polls)
]
assert not KNOWN, f"known_failures.txt names rows or clients that there aren't: {list(KNOWN)}"


@pytest.mark.parametrize(("row", "client", "polls"), PARAMETERS)
def test_contract(outcomes, row, client, polls):
    outcomes[row, client, polls].result()

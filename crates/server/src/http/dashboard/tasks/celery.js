// What differs when Celery tasks are canceled.

export const RUNNING_WARNING = " A running Celery task is interrupted only in the prefork pool; in other pools, its function continues.";

/** The warning for canceling the listed tasks. */
export const cancellationWarning = listed => (listed.some(({ task, isInFlight }) => isInFlight && task.metadata?.celery_id) ? RUNNING_WARNING : "");

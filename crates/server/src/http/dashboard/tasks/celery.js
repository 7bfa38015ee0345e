// What differs when Celery tasks are canceled.
import { call } from "../core/api.js";

/** The most tasks that are canceled with one call each. */
const MAX_SINGLE_CANCELS = 100;
export const RUNNING_WARNING = " A running Celery task is interrupted only in the prefork pool; in other pools, its function continues.";
const BULK_WARNING = ` As after celery purge, the results of Celery tasks stay PENDING, and their chords keep waiting. To revoke tasks instead, select up to ${MAX_SINGLE_CANCELS} in the list.`;

/** The warning for canceling the listed tasks. For a small selection, `send` replaces the bulk call, which does not notify Celery. */
export function planCancellation(listed, isSelection) {
  const pending = listed.filter(({ task, status }) => task.metadata?.celery_id && status !== "dead");
  if (!pending.length) return {};
  const warning = pending.some(one => one.isInFlight) ? RUNNING_WARNING : "";
  if (!isSelection || listed.length > MAX_SINGLE_CANCELS) return { warning: warning + BULK_WARNING };
  const send = async () => {
    const responses = await Promise.all(listed.map(({ task: { uuid, queue, currentState } }) => call("CancelTask", { uuid, queue, currentState })));
    return { changed: responses.filter(({ task }) => task).length };
  };
  return { warning, send };
}

// The status and the labels of a task.
import { number } from "../core/format.js";

/** Metadata that is shown separately, or that only programs read. */
const NOT_LABELS = new Set(["function", "traceparent", "tracestate", "corndogs.tick"]);

export const labelsOf = ({ metadata = {} }) => Object.entries(metadata).filter(([key]) => !NOT_LABELS.has(key)).sort();

/** The status of a task from a list or from GetTask. */
export function statusOf({ task, isArchived, isInFlight, isSuspended, isDelayed }) {
  if (isArchived) return ["completed", "canceled", "expired"].includes(task.currentState) ? task.currentState : "archived";
  if (isInFlight) return "in flight";
  if (task.currentState === "dead") return "dead";
  if (isSuspended) return "suspended";
  if (!isDelayed) return "waiting";
  return task.join?.isHeldBack || !number(task.notBefore) ? "blocked" : "delayed";
}

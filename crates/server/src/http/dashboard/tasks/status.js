// The statuses that the server assigns to tasks, and their counts.
import { link } from "../core/components.js";
import { count, number } from "../core/format.js";
import { html } from "../core/html.js";

export const LIVE = ["scheduled", "blocked", "waiting", "running", "retrying", "suspended", "dead"];
export const FINISHED = ["completed", "canceled", "expired"];

export const statusTitle = status => status[0].toUpperCase() + status.slice(1);

/** Only workflows have blocked and suspended tasks, so those statuses are omitted while they have none. */
export const shownStatuses = (counts = {}) => LIVE.filter(status => number(counts[status]) || !["blocked", "suspended"].includes(status));

/** The entries of `Totals` for a queue or for all queues, each linked to its tasks. */
export const statusTotals = ({ queue, statuses = {} }) => shownStatuses(statuses).map(status => {
  const tasks = number(statuses[status]);
  return [statusTitle(status), tasks ? html`<a href=${link("tasks", "", { queue, stands: status })}>${count(tasks)}</a>` : "0", status === "dead" && tasks];
});

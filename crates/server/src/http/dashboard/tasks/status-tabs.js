// The statuses above the task list, each with its number of tasks.
import { call, usePolled } from "../core/api.js";
import { link } from "../core/components.js";
import { count, number } from "../core/format.js";
import { html } from "../core/html.js";
import { GROUPS, applyFilters, isNarrowed, statusOf } from "./filter.js";
import { FINISHED, LIVE, shownStatuses, statusTitle } from "./status.js";

/** The server counts live tasks by status, but finished ones only as events of the last hour. */
function countsOf({ statuses = {}, events = {} }) {
  const total = (names, counts) => names.reduce((sum, name) => sum + number(counts[name]), 0);
  const each = (names, counts) => Object.fromEntries(names.map(name => [name, number(counts[name])]));
  return { live: total(LIVE, statuses), ...each(LIVE, statuses), archived: total(FINISHED, events), ...each(FINISHED, events) };
}

/** `revision` changes after a bulk operation. `isTyped` means that the filter form has unapplied values. */
export function StatusTabs({ query, revision, isTyped }) {
  const [queue, stands] = [query.queue ?? "", statusOf(query)];
  // The counts cover a whole queue, so they would contradict a list of search results.
  const hasCounts = !isNarrowed(query);
  const overview = usePolled(async () => (hasCounts ? call("GetOverview", { queue, maxQueues: 1 }) : {}), [queue, hasCounts, revision], 5000);
  const counts = hasCounts && overview.data ? countsOf(overview.data) : {};
  const title = status => GROUPS.get(status)?.[0] ?? statusTitle(status);
  const keepTyped = status => event => { event.preventDefault(); applyFilters(event.target.closest("main"), status); };
  const tab = status => html`<a key=${status} href=${link("tasks", "", { ...query, stands: status })} onClick=${isTyped ? keepTyped(status) : undefined} aria-current=${status === stands ? "true" : null}>
    ${title(status)}${Object.hasOwn(counts, status) && html` <b class=${status === "dead" && counts.dead ? "hot" : ""}>${count(counts[status])}</b>`}</a>`;
  const live = LIVE.filter(status => !hasCounts || status === stands || shownStatuses(counts).includes(status));
  const [first, finished] = [["live and archived", "live", ...live], ["archived", ...FINISHED]];
  // The URL may have another group, or a synonym that the server resolves.
  const other = [...first, ...finished].includes(stands) ? [] : [stands];
  return html`<div class="statuses" role="group" aria-label="Status"><span class="pick">${[...first, ...other].map(tab)}</span>
    <span class="pick">${finished.map(tab)}${"archived" in counts && html`<span class="soft">in the last hour</span>`}</span></div>`;
}

// The page for a time range: the queues that had activity or failures, with links to their tasks.
import { call, usePolled } from "../core/api.js";
import { ErrorBanner, Table, link } from "../core/components.js";
import { count, countOrDash, failed, isoTimestamp, micros, number, sumOf, timestamp } from "../core/format.js";
import { html } from "../core/html.js";

/** Sorts by failures first, then by activity. */
const weight = ({ events = {} }) => 1e9 * number(events.dead) + 1e6 * failed(events) + ["claimed", "submitted", "completed", "moved", "canceled"].reduce((sum, name) => sum + number(events[name]), 0);

/** Merges the built-in states of each queue. Tasks wait in one of them, and run in another. */
const mergeStates = lines => [...Map.groupBy(lines, line => JSON.stringify([line.queue, line.isCustomState && line.state])).values()].map(group => {
  const events = group.map(line => line.events ?? {});
  const largest = field => group.map(line => line[field] ?? {}).sort((a, b) => number(b.count) - number(a.count))[0];
  return { ...group[0], waited: largest("waited"), worked: largest("worked"), events: Object.fromEntries(events.flatMap(Object.keys).map(name => [name, sumOf(events, name)])) };
});

export function TimeRange({ query: { since, until } }) {
  const stats = usePolled(() => call("GetQueueFigures", { since, until, maxLines: 1000 }), [since, until], 30000);
  const { lines = [], windowStart, windowEnd, hasMore, isComplete } = stats.data ?? {};
  const happened = mergeStates(lines).filter(line => weight(line)).sort((a, b) => weight(b) - weight(a));
  const hasMoves = happened.some(line => line.events.moved);
  const range = { from: isoTimestamp(since), before: isoTimestamp(until) };
  return html`<h2>${timestamp(windowStart ?? since)} to ${timestamp(windowEnd ?? until)}</h2><${ErrorBanner} error=${stats.error} />
    <div class="row"><a href=${link("tasks", "", { ...range, stands: "live and archived" })}>Tasks updated in this period</a><a href=${link("tasks", "", { ...range, stands: "dead" })}>Dead tasks from this period</a></div>
    <${Table} label="Queues" titles=${["Queue", "Tasks", "#Submitted", "#Claimed", "#Completed", ...(hasMoves ? ["#Moved"] : []), "#Failed", "#Dead", "#Wait p50 / p99", "#Run p50 / p99"]}>${happened.map(({ queue, state, isCustomState, events = {}, waited = {}, worked = {} }) => html`<tr key=${JSON.stringify([queue, state])}>
      <td><a href=${link("queue", queue)}>${queue}</a></td><td><a class=${isCustomState ? null : "optional"} href=${link("tasks", "", { ...range, queue, stands: "live and archived" })}>${isCustomState ? state : "Show tasks"}</a></td><td class="n">${countOrDash(events.submitted)}</td><td class="n">${countOrDash(events.claimed)}</td><td class="n">${countOrDash(events.completed)}</td>${hasMoves && html`<td class="n">${countOrDash(events.moved)}</td>`}
      <td class=${`n ${failed(events) ? "hot" : ""}`}>${countOrDash(failed(events))}</td><td class=${`n ${number(events.dead) ? "hot" : ""}`}>${countOrDash(events.dead)}</td><td class="n">${micros(waited.p50Us)} / ${micros(waited.p99Us)}</td><td class="n">${micros(worked.p50Us)} / ${micros(worked.p99Us)}</td></tr>`)}</${Table}>
    ${stats.data && !happened.length && html`<p class="soft">No activity in this period.</p>`}
    ${hasMore && html`<p class="soft">Only the first ${count(lines.length)} combinations of queue and state were loaded.</p>`}
    ${stats.data && !isComplete && html`<p class="soft">Some statistics for this period are no longer retained.</p>`}`;
}

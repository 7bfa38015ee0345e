// The list of queues, which has its own page and is part of the overview.
import { useState } from "../vendor/preact-htm.js";
import { call, usePolled } from "../core/api.js";
import { ErrorBanner, Sparkline, Table, link } from "../core/components.js";
import { count, countOrDash, counted, duration, failureRate, micros, number, shortTime } from "../core/format.js";
import { html } from "../core/html.js";
import { describeQueueLimits, nextRefill } from "../limits/throttling.js";
import { shownStatuses, statusTitle } from "../tasks/status.js";

/** Whether a backlog is growing or shrinking, and when it will be gone. */
const Trend = ({ trend: { direction, text, doneAt } }) => html`<span class=${`trend ${direction}`}>Backlog ${text}${number(doneAt) > 0 && ` (${shortTime(doneAt)})`}</span>`;

/** The longest current wait of a queue's tasks. */
export const oldestAge = ({ longestWaitMs, mayBeOlder }) => `${mayBeOlder ? "≥ " : ""}${duration(number(longestWaitMs))}`;

function Row({ queue, statuses }) {
  const { throttledBy: held, settings: { pausedFunctions, pausedStates } = {} } = queue;
  const [events, waited, worked] = [queue.events ?? {}, queue.waited ?? {}, queue.worked ?? {}];
  // The current minute is incomplete.
  const [submitted, finished] = [queue.submitted, queue.ended].map(line => (line ?? []).slice(0, -1).map(number));
  const isFailing = (queue.needs ?? []).includes("failing");
  const isStuck = number(queue.longestWaitMs) > 60000 && !held;
  return html`<tr>
    <td><a href=${link("queue", queue.queue)}>${queue.queue}</a>${queue.settings?.paused && html`<span class="chip hot">paused</span>`}${pausedFunctions && html`<span class="chip hot">${counted(pausedFunctions.length, "function")} paused</span>`}${pausedStates && html`<span class="chip hot">${counted(pausedStates.length, "stage")} paused</span>`}${queue.settings && describeQueueLimits(queue.settings).map(chip => html`<span class="chip">${chip}</span>`)}${held && html`<div><a class="soft" href=${link("limits", held.limit)}>Throttled by the limit ${held.limit}${nextRefill(held) && ` (${number(held.pausedUntil) ? "" : "next refill: "}${nextRefill(held)})`}</a></div>`}${queue.trend && html`<div><${Trend} trend=${queue.trend} /></div>`}</td>
    ${statuses.map(status => html`<td class=${`n ${status === "dead" && number(queue.dead) ? "hot" : ""}`}>${countOrDash(queue.statuses?.[status])}</td>`)}<td class=${`n ${isStuck ? "hot" : ""}`}>${oldestAge(queue)}</td>
    <td class=${`n ${queue.workers === "0" && number(queue.waiting) ? "hot" : ""}`}>${queue.workers === undefined ? "–" : count(queue.workers)}</td>
    <td>${submitted.length > 1 && html`<${Sparkline} submitted=${submitted} finished=${finished} label=${`${count(submitted.reduce((a, b) => a + b, 0))} submitted, ${count(finished.reduce((a, b) => a + b, 0))} finished in the last 20 minutes`} />`}</td>
    <td class=${`n ${isFailing ? "hot" : ""}`}>${failureRate(events)}</td>
    <td class="n">${micros(waited.p50Us)} / ${micros(waited.p99Us)}</td><td class="n">${micros(worked.p50Us)} / ${micros(worked.p99Us)}</td></tr>`;
}

/** Polls the overview, and returns the properties of `QueueList`. */
export function useOverview() {
  const [search, setSearch] = useState("");
  const [after, setAfter] = useState(null);
  const overview = usePolled(() => call("GetOverview", { search, ...(after !== null && { byName: true, afterQueue: after }) }), [search, after]);
  return { ...overview, search, setSearch, after, setAfter };
}

export function QueueList({ data, of, search, setSearch, after, setAfter }) {
  const [queues, statuses] = [data.queues ?? [], shownStatuses(data.statuses)];
  return html`
    <div class="row"><label>Name<input type="search" value=${search} onInput=${event => { setSearch(event.target.value); setAfter(null); }} placeholder="Contains…" /></label>
      <label>Sort by<select onChange=${event => setAfter(event.target.value === "name" ? "" : null)}><option value="need">Needs attention</option><option value="name" selected=${after !== null}>Name</option></select></label>
      <span class="soft">${count(data.queueCount)} ${number(data.queueCount) === 1 ? "queue" : "queues"}</span></div>
    <${Table} label="Queues" of=${of} titles=${["Queue", ...statuses.map(status => `#${statusTitle(status)}`), "#Oldest waiting", "#Workers", "In / out, 20 min", "#Failure rate", "#Wait p50 / p99", "#Run p50 / p99"]}>
      ${queues.map(queue => html`<${Row} key=${queue.queue} queue=${queue} statuses=${statuses} />`)}</${Table}>
    ${queues.length === 0 && search && html`<p class="soft">No queue name contains “${search}”.</p>`}
    ${queues.length === 0 && !search && html`<p class="soft">No queues yet. Submit a task to create one: corndogs task submit -q mail --payload hello</p>`}
    ${data.hasMore && html`<div class="row"><button type="button" onClick=${() => setAfter(after === null ? "" : queues.at(-1).queue)}>${after === null ? "Show all by name" : "Next page"}</button></div>`}`;
}

export function Queues() {
  const overview = useOverview();
  return html`<h2>Queues</h2><${ErrorBanner} error=${overview.error} />${overview.data && html`<${QueueList} ...${overview} />`}`;
}

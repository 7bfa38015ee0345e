// The overview page: incidents, cluster health, and all queues.
import { useState } from "../vendor/preact-htm.js";
import { call, usePolled } from "../core/api.js";
import { ErrorBanner, Sparkline, Table, Totals, link } from "../core/components.js";
import { count, countOrDash, duration, failed, failureRate, micros, number, shortTime, size } from "../core/format.js";
import { html } from "../core/html.js";
import { History } from "../charts/chart.js";
import { Nodes, hasQuorum, isHealthy } from "../cluster/cluster.js";
import { describeQueueLimits, fetchOverview, nextRefill } from "../limits/throttling.js";
import { shownStatuses, statusTitle, statusTotals } from "../tasks/status.js";
import { Incidents, useIncidents } from "./incidents.js";
import { LargestQueues } from "./storage.js";

/** The size of the archive, and the period that it covers. */
function Archive({ archive: { tasks, bytes, maxBytes, reachS, isTrimmed } = {} }) {
  return number(tasks) > 0 && html`<p class="soft" data-archive>The archive covers the last ${duration(Math.max(1, number(reachS)) * 1000)}${isTrimmed && ", limited by --max-archive"}: ${count(tasks)} finished ${number(tasks) === 1 ? "task" : "tasks"}, ${size(bytes)}${number(maxBytes) > 0 && ` of ${size(maxBytes)}`}.</p>`;
}

/** The current failure rate, or the time of the last failure. */
function failing({ lately, lastFailure, events }) {
  if (!lately) return [failureRate(events), "Failure rate, last hour"];
  const fails = failed(lately);
  if (fails) return [failureRate(lately), "Failure rate, last 5 min", true];
  return ["0", number(lastFailure) ? `Failures since ${shortTime(lastFailure)}` : "Failures, last hour"];
}

/** Whether a backlog is growing or shrinking, and when it will be gone. */
const Trend = ({ trend: { direction, text, doneAt } }) => html`<span class=${`trend ${direction}`}>Backlog ${text}${number(doneAt) > 0 && ` (${shortTime(doneAt)})`}</span>`;

/** The age of a queue's oldest waiting task. */
export const oldestAge = ({ oldestAgeMs, mayBeOlder }) => `${mayBeOlder ? "≥ " : ""}${duration(number(oldestAgeMs))}`;

function Row({ queue, held, statuses }) {
  const [events, waited, worked] = [queue.events ?? {}, queue.waited ?? {}, queue.worked ?? {}];
  // The current minute is incomplete.
  const [submitted, finished] = [queue.submitted, queue.ended].map(line => (line ?? []).slice(0, -1).map(number));
  const isFailing = (queue.needs ?? []).includes("failing");
  const isStuck = number(queue.oldestAgeMs) > 60000 && !held;
  return html`<tr>
    <td><a href=${link("queue", queue.queue)}>${queue.queue}</a>${queue.settings?.paused && html`<span class="chip hot">paused</span>`}${queue.settings && describeQueueLimits(queue.settings).map(chip => html`<span class="chip">${chip}</span>`)}${held && html`<div><a class="soft" href=${link("limits", held.limit)}>Throttled by the limit ${held.limit}${nextRefill(held) && ` (${number(held.pausedUntil) ? "" : "next refill: "}${nextRefill(held)})`}</a></div>`}${queue.trend && html`<div><${Trend} trend=${queue.trend} /></div>`}</td>
    ${statuses.map(status => html`<td class=${`n ${status === "dead" && number(queue.dead) ? "hot" : ""}`}>${countOrDash(queue.statuses?.[status])}</td>`)}<td class=${`n ${isStuck ? "hot" : ""}`}>${oldestAge(queue)}</td>
    <td class=${`n ${queue.workers === "0" && number(queue.waiting) ? "hot" : ""}`}>${queue.workers === undefined ? "–" : count(queue.workers)}</td>
    <td>${submitted.length > 1 && html`<${Sparkline} submitted=${submitted} finished=${finished} label=${`${count(submitted.reduce((a, b) => a + b, 0))} submitted, ${count(finished.reduce((a, b) => a + b, 0))} finished in the last 20 minutes`} />`}</td>
    <td class=${`n ${isFailing ? "hot" : ""}`}>${failureRate(events)}</td>
    <td class="n">${micros(waited.p50Us)} / ${micros(waited.p99Us)}</td><td class="n">${micros(worked.p50Us)} / ${micros(worked.p99Us)}</td></tr>`;
}

/** Opens the time range of the selected chart step. */
const show = ({ start }, stepLengthS) => { location.hash = link("then", "", { since: start, until: BigInt(start) + BigInt(stepLengthS) * 1000000000n }); };

export function Overview({ may }) {
  const [search, setSearch] = useState("");
  const [after, setAfter] = useState(null);
  const [hasHistory, setHistory] = useState(false);
  const overview = usePolled(() => fetchOverview({ search, ...(after !== null && { byName: true, afterQueue: after }) }), [search, after]);
  const cluster = usePolled(() => call("Status"), [], 5000);
  const incidents = useIncidents();
  const { data = {}, error } = overview;
  const [queues, events] = [data.queues ?? [], data.events ?? {}];
  const [failRate, failText, isFailing] = failing(data);
  const ends = new Map(queues.map(({ queue, settings }) => [queue, number(settings?.pausedUntil)]));
  // Cluster problems are the most severe, so they are shown first.
  const nodes = cluster.data && html`<${Nodes} status=${cluster.data} />`;
  const isClusterHealthy = cluster.data && isHealthy(cluster.data);
  const statuses = shownStatuses(data.statuses);
  const isUnavailable = cluster.data && !hasQuorum(cluster.data) && !incidents.data;
  const sums = [...statusTotals(data), ["Completed, last hour", count(events.completed)], [failText, failRate, isFailing]];
  return html`
    ${!isClusterHealthy && nodes}
    ${isUnavailable ? html`<p class="card">Queues and incidents are unavailable until a majority of the nodes is reachable and has elected a leader. This page then updates automatically. <a href=${link("cluster")}>Show nodes</a></p>` : html`<${ErrorBanner} error=${error ?? incidents.error} />
      <${Incidents} found=${incidents} ends=${ends} may=${may} done=${overview.again} />`}
    ${overview.data && html`
      <${Totals} totals=${sums} />${isClusterHealthy && html`<div class="health">${nodes}</div>`}
      <details class="card" onToggle=${event => setHistory(event.target.open)}><summary><b>History</b> <span class="soft">Throughput, backlog and recent changes</span></summary>${hasHistory && html`<${History} onPick=${show} /><p class="soft">Click a point in the chart to see its queues and tasks.</p>`}</details>
      <h2>Queues</h2>
      <div class="row"><label>Name<input type="search" value=${search} onInput=${event => { setSearch(event.target.value); setAfter(null); }} placeholder="Contains…" /></label>
        <label>Sort by<select onChange=${event => setAfter(event.target.value === "name" ? "" : null)}><option value="need">Needs attention</option><option value="name" selected=${after !== null}>Name</option></select></label>
        <span class="soft">${count(data.queueCount)} ${number(data.queueCount) === 1 ? "queue" : "queues"}</span></div>
      <${Table} label="Queues" of=${overview.of} titles=${["Queue", ...statuses.map(status => `#${statusTitle(status)}`), "#Oldest waiting", "#Workers", "In / out, 20 min", "#Failure rate", "#Wait p50 / p99", "#Run p50 / p99"]}>
        ${queues.map(queue => html`<${Row} key=${queue.queue} queue=${queue} statuses=${statuses} held=${data.held.get(queue.queue)} />`)}</${Table}>
      ${queues.length === 0 && search && html`<p class="soft">No queue name contains “${search}”.</p>`}
      ${queues.length === 0 && !search && html`<p class="soft">No queues yet. Submit a task to create one: corndogs task submit -q mail --payload hello</p>`}
      ${data.hasMore && html`<div class="row"><button type="button" onClick=${() => setAfter(after === null ? "" : queues.at(-1).queue)}>${after === null ? "Show all by name" : "Next page"}</button></div>`}
      <${LargestQueues} ...${data} />
      <${Archive} archive=${data.archive} />`}`;
}

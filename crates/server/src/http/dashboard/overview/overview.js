// The overview page: incidents, cluster health, and all queues.
import { useState } from "../vendor/preact-htm.js";
import { call, usePolled } from "../core/api.js";
import { ErrorBanner, Totals, link } from "../core/components.js";
import { count, duration, failed, failureRate, number, shortTime, size } from "../core/format.js";
import { html } from "../core/html.js";
import { History } from "../charts/chart.js";
import { Nodes, hasQuorum, isHealthy } from "../cluster/cluster.js";
import { QueueList, useOverview } from "../queues/queues.js";
import { statusTotals } from "../tasks/status.js";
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

/** Opens the time range of the selected chart step. */
const show = ({ start }, stepLengthS) => { location.hash = link("then", "", { since: start, until: BigInt(start) + BigInt(stepLengthS) * 1000000000n }); };

export function Overview({ query, may }) {
  const [hasHistory, setHistory] = useState(false);
  const overview = useOverview();
  const cluster = usePolled(() => call("Status"), [], 5000);
  const incidents = useIncidents();
  const { data = {}, error } = overview;
  const [queues, events] = [data.queues ?? [], data.events ?? {}];
  const [failRate, failText, isFailing] = failing(data);
  const ends = new Map(queues.map(({ queue, settings }) => [queue, number(settings?.pausedUntil)]));
  // Cluster problems are the most severe, so they are shown first.
  const nodes = cluster.data && html`<${Nodes} status=${cluster.data} />`;
  const isClusterHealthy = cluster.data && isHealthy(cluster.data);
  const isUnavailable = cluster.data && !hasQuorum(cluster.data) && !incidents.data;
  const sums = [...statusTotals(data), ["Completed, last hour", count(events.completed)], [failText, failRate, isFailing]];
  // Without the div, Preact would move the elements below when the incidents arrive, and the search field would lose its focus.
  return html`
    <div>${!isClusterHealthy && nodes}
    ${isUnavailable ? html`<p class="card">Queues and incidents are unavailable until a majority of the nodes is reachable and has elected a leader. This page then updates automatically. <a href=${link("cluster")}>Show nodes</a></p>` : html`<${ErrorBanner} error=${error ?? incidents.error} />
      <${Incidents} found=${incidents} linkedId=${query.incident} ends=${ends} may=${may} done=${overview.again} />`}</div>
    ${overview.data && html`
      <${Totals} totals=${sums} />${isClusterHealthy && html`<div class="health">${nodes}</div>`}
      <details class="card" onToggle=${event => setHistory(event.target.open)}><summary><b>History</b> <span class="soft">Throughput, backlog and recent changes</span></summary>${hasHistory && html`<${History} onPick=${show} /><p class="soft">Click a point in the chart to see its queues and tasks.</p>`}</details>
      <h2>Queues</h2>
      <${QueueList} ...${overview} />
      <${LargestQueues} ...${data} />
      <${Archive} archive=${data.archive} />`}`;
}

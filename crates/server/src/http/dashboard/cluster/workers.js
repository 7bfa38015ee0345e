// Connected workers with their running tasks, and the activity of the last hour.
import { call, usePolled } from "../core/api.js";
import { Badge, ErrorBanner, QueueLinks, Table, Totals, link } from "../core/components.js";
import { ago, count, countOrDash, duration, micros, ms, number, sumOf } from "../core/format.js";
import { html } from "../core/html.js";
import { usePages } from "../core/navigation.js";
import { AutocompleteField } from "../core/suggest.js";
import { WorkerStages } from "../tasks/stages.js";

const REFRESH_MS = 5000;
const [MAX_TASKS, MAX_QUEUES] = [4, 12];

/** Durations use the server's clock (`readAt`), so that clock skew does not affect them. */
function RunningTask({ task, readAt }) {
  const length = duration(Math.max(1, ms(readAt) - ms(task.claimTime)));
  return html`<li><a href=${task.uuid && link("task", task.uuid)}>${task.function || (task.uuid ? `${task.queue} …${task.uuid.slice(-4)}` : task.queue)}</a>${" "}
    <span class=${task.isOverdue ? "hot" : ""}>for ${length}</span>${number(task.usualUs) > 0 && html`<span class="soft">; usually ${micros(task.usualUs)}</span>`}</li>`;
}

function workerStatus({ status, running, abandonedSlots, tasks = [] }) {
  if (status !== "connected") return status;
  if (tasks.some(task => task.isOverdue)) return "overdue";
  return number(running) + number(abandonedSlots) ? "busy" : "idle";
}

function Worker({ worker, readAt }) {
  const { name, client, address, nodeId, queues = [], slots, running, abandoned, abandonedSlots, tasks = [], status, since, lastSeen } = worker;
  const more = number(running) - Math.min(tasks.length, MAX_TASKS);
  return html`<tr><td class="name">${name ? html`<a href=${link("tasks", "", { worker: name })}>${name}</a>` : "Unnamed"}
      <div class="soft">${[client, address, number(nodeId) && `node ${nodeId}`].filter(Boolean).join(" · ")}</div></td>
    <td><${Badge} status=${workerStatus(worker)} /></td><td class="name"><${QueueLinks} queues=${queues} most=${MAX_QUEUES} /><${WorkerStages} states=${worker.states} /></td>
    <td class="n">${count(number(running) + number(abandonedSlots))}${number(slots) > 0 && ` of ${count(slots)}`}${number(abandoned) > 0 &&
      html`<div class="hot" title="Handlers that are still running after their attempts ended">${count(abandoned)} abandoned</div>`}</td>
    <td class="text">${tasks.length ? html`<ul class="plain">${tasks.slice(0, MAX_TASKS).map(task => html`<${RunningTask} key=${task.uuid} ...${{ task, readAt }} />`)}
      ${more > 0 && html`<li><a href=${link("tasks", "", { worker: name, stands: "running" })}>${count(more)} more</a></li>`}</ul>` : "–"}</td>
    <td>${status === "disconnected" ? `until ${ago(lastSeen)}` : ago(since)}</td></tr>`;
}

const TITLES = ["Worker", "Status", "Queues", "#Slots used", "Running tasks", "Connected"];

/** `found` is a polled list of connected workers. */
function WorkerTable({ found: { data, error, of }, none }) {
  const { workers = [], missingNodes = [], isTruncated, readAt } = data ?? {};
  const isGone = worker => worker.status === "disconnected";
  const rows = workers.toSorted((a, b) => isGone(a) - isGone(b));
  return html`<${ErrorBanner} error=${error} />
    ${data && !number(data.connected) && html`<p class="soft">${none}</p>`}
    ${rows.length > 0 && html`<${Table} label="Worker processes" of=${of} titles=${TITLES}>${rows.map(worker => html`<${Worker} key=${JSON.stringify([worker.name, worker.instance, worker.address])} ...${{ worker, readAt }} />`)}</${Table}>`}
    ${missingNodes.length > 0 && html`<p class="soft">Workers that are connected to node ${missingNodes.join(" or ")} could not be listed.</p>`}
    ${isTruncated && html`<p class="soft">There are too many workers or running tasks to list all of them.</p>`}`;
}

/** The first few workers of a queue. */
export function QueueWorkers({ queue }) {
  const found = usePolled(() => call("ListConnectedWorkers", { queue, pageSize: 5 }), [queue], REFRESH_MS);
  return html`<h3>Connected workers</h3><${WorkerTable} found=${found} none="None." />
    ${found.data?.nextPageToken && html`<p><a href=${link("workers", "", { queue })}>Show all workers</a></p>`}`;
}

function Activity({ queue, search }) {
  const found = usePolled(() => call("GetWorkers", { queue, maxWorkers: 1000 }), [queue], REFRESH_MS);
  // The server has one row for each state.
  const merge = states => ({ ...states.sort((a, b) => number(b.lastSeen) - number(a.lastSeen))[0], ...Object.fromEntries(["claimed", "completed", "moved", "failed", "timedOut"].map(name => [name, sumOf(states, name)])) });
  const rows = [...Map.groupBy(found.data?.workers ?? [], row => JSON.stringify([row.worker, row.queue])).values()].map(merge).filter(row => row.worker.includes(search)).sort((a, b) => a.worker.localeCompare(b.worker));
  const hasMoves = rows.some(row => row.moved);
  return html`<h3>Activity in the last hour</h3><${ErrorBanner} error=${found.error} />
    <${Table} label="Activity" of=${found.of} titles=${["Worker", "Queue", "Last seen", "#Claimed", "#Completed", ...(hasMoves ? ["#Moved"] : []), "#Failed", "#Timed out"]}>${rows.map(row => html`<tr key=${JSON.stringify([row.worker, row.queue])}>
      <td><a href=${link("tasks", "", { worker: row.worker })}>${row.worker}</a></td><td><a href=${link("queue", row.queue)}>${row.queue}</a></td><td>${ago(row.lastSeen)}</td>
      <td class="n">${countOrDash(row.claimed)}</td><td class="n">${countOrDash(row.completed)}</td>${hasMoves && html`<td class="n">${countOrDash(row.moved)}</td>`}<td class=${`n ${number(row.failed) ? "hot" : ""}`}>${countOrDash(row.failed)}</td><td class=${`n ${number(row.timedOut) ? "hot" : ""}`}>${countOrDash(row.timedOut)}</td></tr>`)}</${Table}>
    <p class="soft">Activity is recorded only for workers that send a name with their claims.</p>`;
}

export function Workers({ query: { queue = "", find: search = "" } }) {
  const [pageToken, pages] = usePages();
  const found = usePolled(() => call("ListConnectedWorkers", { queue, search, withDisconnected: true, pageToken }), [queue, search, pageToken], REFRESH_MS);
  const { connected, slots, running, nextPageToken } = found.data ?? {};
  const show = event => { event.preventDefault(); location.hash = link("workers", "", Object.fromEntries(new FormData(event.target))); };
  return html`<h2>Workers${queue && `: ${queue}`}</h2>
    ${found.data && html`<${Totals} totals=${[["Connected", count(connected)], ["Slots", countOrDash(slots)], ["Running tasks", count(running)]]} />`}
    <form class="row" onSubmit=${show}><label>Name<input name="find" type="search" autocapitalize="none" defaultValue=${search} placeholder="Contains…" /></label>
      <${AutocompleteField} name="queue" label="Queue" value=${queue} tasks=${[]} /><button class="primary">Search</button></form>
    <${WorkerTable} found=${found} none=${queue || search ? "No matching worker is connected." : "No worker is connected."} />${pages(nextPageToken)}
    <${Activity} queue=${queue} search=${search} />`;
}

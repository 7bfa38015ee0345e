// The backlog, throughput, failures and run time of each function.
import { call, usePolled } from "../core/api.js";
import { ErrorBanner, Table, link } from "../core/components.js";
import { count, countOrDash, failed, failureRate, micros, number } from "../core/format.js";
import { html } from "../core/html.js";
import { seesTasks } from "../core/monitor-role.js";
import { AutocompleteField } from "../core/suggest.js";
import { History } from "../charts/chart.js";
import { fetchBacklog } from "./function-backlog.js";
import { FunctionPause } from "./function-pauses.js";

const PERIODS = { 1: "Last hour", 24: "Last day", 168: "Last week" };
const [MAX_ROWS, MAX_PAUSE_CONTROLS] = [200, 5];

const useFunctions = (request, hours = 1) => usePolled(() => call("GetFunctions", { ...request, since: `${Date.now() - hours * 3600000}000000` }), [JSON.stringify(request), hours], 5000);

const keyOf = row => JSON.stringify([row.queue, row.function]);

/** Adds each function's backlog, and the functions that have only a backlog. */
function withBacklog(stats, backlog) {
  const rows = new Map(stats.map(row => [keyOf(row), row]));
  for (const row of backlog.filter((row, at) => at < MAX_ROWS || rows.has(keyOf(row)))) rows.set(keyOf(row), { ...rows.get(keyOf(row)), ...row });
  return [...rows.values()];
}

function Row({ queue, function: name, events = {}, runTime = {}, earlierP50Us, recentP50Us, backlog, hasMoves, ...counts }) {
  const tasks = stands => {
    if (!counts[stands]) return backlog.isPartial || !name || !seesTasks(queue) ? "?" : "–";
    return html`<a href=${link("tasks", "", { queue, function: name, stands })}>${backlog.isPartial && "≥ "}${count(counts[stands])}</a>`;
  };
  const isSlower = number(recentP50Us) > number(earlierP50Us);
  return html`<tr><td class="name">${name ? html`<a href=${link("functions", name, { queue })}>${name}</a>` : "No function"}</td><td><a href=${link("queue", queue)}>${queue}</a></td>
    ${backlog && html`<td class="n">${tasks("waiting")}</td><td class="n">${tasks("retrying")}</td>`}
    <td class="n">${countOrDash(events.completed)}</td>${hasMoves && html`<td class="n">${countOrDash(events.moved)}</td>`}<td class="n">${countOrDash(failed(events))}</td><td class=${`n ${failed(events) ? "hot" : ""}`}>${failureRate(events)}</td>
    <td class="n">${countOrDash(events.dead)}</td><td class="n">${micros(runTime.p50Us)} / ${micros(runTime.p99Us)}</td>
    <td class=${isSlower ? "hot" : ""}>${number(recentP50Us) ? `${isSlower ? "slower" : "faster"}: from ${micros(earlierP50Us)} to ${micros(recentP50Us)}` : "–"}</td></tr>`;
}

const FunctionTable = ({ rows, of, backlog, hasMoves = rows.some(row => row.events?.moved) }) => html`<${Table} label="Functions" of=${of} titles=${["Function", "Queue", ...(backlog ? ["#Waiting now", "#Retrying now"] : []), "#Completed", ...(hasMoves ? ["#Moved"] : []), "#Failed", "#Failure rate", "#Became dead", "#Run time p50 / p99", "Change of the median"]}>
  ${rows.map(row => html`<${Row} key=${keyOf(row)} backlog=${backlog} hasMoves=${hasMoves} ...${row} />`)}</${Table}>`;

/** The busiest functions of a queue. */
export function QueueFunctions({ queue }) {
  const { data, of } = useFunctions({ queue, maxFunctions: 10 });
  return data?.functions && html`<h3>Functions in the last hour</h3><${FunctionTable} rows=${data.functions} of=${of} />
    ${data.hasMore && html`<p><a href=${link("functions", "", { queue })}>Show all functions</a></p>`}`;
}

/** All functions, or the one named in the URL. */
export function Functions({ name, may, query: { queue = "", find = "", hours = "1" } }) {
  const { data, error, of } = useFunctions({ queue, search: name || find, maxFunctions: name ? 1000 : MAX_ROWS }, hours);
  const backlog = usePolled(async () => (seesTasks(queue) ? fetchBacklog(queue, name) : {}), [queue, name], 10000);
  const rows = withBacklog(data?.functions ?? [], (backlog.data?.rows ?? []).filter(row => row.function.includes(find))).filter(row => !name || row.function === name);
  const queues = queue ? [queue] : rows.map(row => row.queue).sort();
  const show = event => { event.preventDefault(); location.hash = link("functions", "", { ...Object.fromEntries(new FormData(event.target)), hours }); };
  const tasks = (text, stands) => html`<a href=${link("tasks", "", { queue, function: name, stands })}>${text}</a>`;
  return html`<h2>${name ? `Function ${name}` : "Functions"}</h2>
    ${name ? html`<div class="row">${tasks("Live tasks")}${tasks("Dead tasks", "dead")}${tasks("Completed tasks", "completed")}</div>
      ${queues.length > MAX_PAUSE_CONTROLS ? html`<p class="soft">To pause this function in a queue, click its name in that queue's row.</p>` : queues.map(queue => html`<${FunctionPause} key=${queue} ...${{ queue, name, may }} />`)}` : html`
      <form class="row" onSubmit=${show}><label>Name<input name="find" type="search" autocapitalize="none" defaultValue=${find} placeholder="Contains…" /></label>
        <${AutocompleteField} name="queue" label="Queue" value=${queue} tasks=${[]} /><button class="primary">Search</button></form>`}
    <p class="pick" role="group" aria-label="Period">${Object.entries(PERIODS).map(([one, text]) => html`<a href=${link("functions", name, { queue, find, hours: one })} aria-current=${one === hours ? "true" : null}>${text}</a>`)}</p>
    <${ErrorBanner} error=${error ?? backlog.error} /><${FunctionTable} rows=${rows} of=${[of, backlog.of].join()} backlog=${seesTasks(queue) && (backlog.data ?? { isPartial: true })} />
    ${backlog.data?.isPartial && html`<p class="soft">The backlog is too large to count completely.${!name && " Open a function to count only its tasks."}</p>`}
    ${data && !rows.length && html`<p class="soft">No matching attempt has ended in this period. A task's function is its metadata entry “function”.</p>`}
    ${data?.hasMore && !name && html`<p class="soft">Only the busiest functions are shown. Search by name to find others.</p>`}
    ${data && !data.isComplete && html`<p class="soft">The statistics for this period are incomplete.</p>`}
    ${name && html`<div class="card"><${History} queue=${queue} handler=${name} /></div>`}`;
}

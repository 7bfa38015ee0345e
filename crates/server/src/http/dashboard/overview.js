// The first page: what goes wrong, how the cluster is, and all queues.
import { html, useState } from "./preact-htm.js";
import { call, usePolled } from "./api.js";
import { History } from "./chart.js";
import { count, failed, micros, number, share, size, some, span } from "./format.js";
import { goesOn, lookOver, minute } from "./held.js";
import { Incidents, useIncidents } from "./incidents.js";
import { Sparkline, Table, Trouble, link } from "./parts.js";

/** Whether each node does its part. */
const isCalm = ({ leader, nodes = [], isRestartSafe }) => number(leader) > 0 && nodes.every(node => node.role !== "unreachable" && !node.refusesWrites)
  && (isRestartSafe || nodes.filter(node => node.role !== "learner").length < 3);

/** The size of the archive, and how far back it reaches. */
function Archive({ archive: { tasks, bytes, maxBytes, reachS, isTrimmed } = {} }) {
  return number(tasks) > 0 && html`<p class="soft" data-archive>The archive reaches back ${span(Math.max(1, number(reachS)) * 1000)}${isTrimmed && ", limited by --max-archive"}: ${count(tasks)} finished ${number(tasks) === 1 ? "task" : "tasks"}, ${size(bytes)}${number(maxBytes) > 0 && ` of ${size(maxBytes)}`}.</p>`;
}

export function Nodes({ status }) {
  const nodes = status.nodes ?? [];
  return html`<ul class="nodes" aria-label="Nodes">${nodes.map(node => html`
      <li class=${node.role === "unreachable" || node.refusesWrites ? "away" : ""}><b>${node.id}</b> ${node.role}${node.role !== "unreachable" && `${node.role === "leader" ? "" : ` · lag ${count(node.lag)}`} · ${size(node.diskBytes)}`}</li>`)}</ul>
    ${status.outlook && (isCalm(status) ? html`<p class="soft">${status.outlook}</p>` : html`<p class="bar" role="alert">${status.outlook}</p>`)}
    ${nodes.filter(node => node.refusesWrites).map(node => html`<p class="bar">Node ${node.id} takes no writes: ${node.refusesWrites}</p>`)}`;
}

const chips = settings => [
  [settings.maxInFlight, value => `≤ ${count(value)} in flight`],
  [settings.maxInFlightPerGroup, value => `≤ ${count(value)} a ${settings.groupBy || "group"}`],
  [settings.maxClaimsPerS, value => `≤ ${count(value)}/s`],
  [settings.maxWaiting, value => `≤ ${count(value)} waiting`],
].filter(([value]) => number(value)).map(([value, say]) => say(value));

/** How many attempts fail now, or since when none has. */
function failing({ lately, lastFailure, events }) {
  if (!lately) return [share(failed(events), events?.claimed), "of the last hour's attempts failed"];
  const fails = failed(lately);
  if (fails) return [share(fails, fails + number(lately.completed)), "of attempts fail, last 5 min", true];
  return ["none", number(lastFailure) ? `failed since ${minute(lastFailure)}` : "failed in the last hour"];
}

function Row({ queue, held }) {
  const [events, waited, worked] = [queue.events ?? {}, queue.waited ?? {}, queue.worked ?? {}];
  // The last minute isn't over.
  const [came, went] = [queue.submitted, queue.ended].map(line => (line ?? []).slice(0, -1).map(number));
  const isFailing = (queue.needs ?? []).includes("failing");
  const isStuck = number(queue.oldestAgeMs) > 60000 && !held;
  return html`<tr>
    <td><a href=${link("queue", queue.queue)}>${queue.queue}</a>${queue.settings?.paused && html`<span class="chip hot">paused</span>`}${queue.settings && chips(queue.settings).map(chip => html`<span class="chip">${chip}</span>`)}${held && html`<div><a class="soft" href=${link("limits", held.limit)}>only waits for the limit ${held.limit}${goesOn(held) && `: ${goesOn(held)}`}</a></div>`}</td>
    <td class="n">${some(queue.waiting)}</td><td class=${`n ${isStuck ? "hot" : ""}`}>${span(number(queue.oldestAgeMs))}</td>
    <td class="n">${some(queue.inFlight)}</td><td class="n">${some(queue.delayed)}</td><td class=${`n ${number(queue.dead) ? "hot" : ""}`}>${some(queue.dead)}</td>
    <td>${came.length > 1 && html`<${Sparkline} came=${came} went=${went} label=${`${count(came.reduce((a, b) => a + b, 0))} came, ${count(went.reduce((a, b) => a + b, 0))} went in 20 minutes`} />`}</td>
    <td class=${`n ${isFailing ? "hot" : ""}`}>${share(failed(events), events.claimed)}</td>
    <td class="n">${micros(waited.p50Us)} / ${micros(waited.p99Us)}</td><td class="n">${micros(worked.p50Us)} / ${micros(worked.p99Us)}</td></tr>`;
}

/** Whoever picks a step of the chart sees what happened then. */
const show = ({ start }, stepLengthS) => { location.hash = link("then", "", { since: start, until: BigInt(start) + BigInt(stepLengthS) * 1000000000n }); };

export function Overview({ may }) {
  const [search, setSearch] = useState("");
  const [after, setAfter] = useState(null);
  const [hasHistory, setHistory] = useState(false);
  const overview = usePolled(() => lookOver({ search, ...(after !== null && { byName: true, afterQueue: after }) }), [search, after]);
  const cluster = usePolled(() => call("Status"), [], 5000);
  const incidents = useIncidents();
  const { data = {}, error } = overview;
  const [queues, events] = [data.queues ?? [], data.events ?? {}];
  const [failRate, failText, isFailing] = failing(data);
  const ends = new Map(queues.map(({ queue, settings }) => [queue, number(settings?.pausedUntil)]));
  // Trouble of the cluster itself is the largest.
  const nodes = cluster.data && html`<${Nodes} status=${cluster.data} />`;
  const isWell = cluster.data && isCalm(cluster.data);
  const sums = [["waiting", count(data.waiting)], ["in flight", count(data.inFlight)], ["delayed", count(data.delayed)], ["completed, last hour", count(events.completed)],
    [failText, failRate, isFailing], ["dead", count(data.dead), number(data.dead)]];
  return html`
    ${!isWell && nodes}<${Trouble} error=${error} />
    <${Incidents} found=${incidents} ends=${ends} may=${may} done=${overview.again} />
    ${overview.data && html`
      <dl class="sums">${sums.map(([name, value, isHot]) => html`<div><dt>${name}</dt><dd class=${isHot ? "hot" : ""}>${value}</dd></div>`)}</dl>
      ${isWell && nodes}<${Archive} archive=${data.archive} />
      <details onToggle=${event => setHistory(event.target.open)}><summary>What happened over time</summary>${hasHistory && html`<${History} onPick=${show} /><p class="soft">Click on a time to see its queues and tasks.</p>`}</details>
      <h2>Queues</h2>
      <div class="row"><label>Name<input type="search" value=${search} onInput=${event => { setSearch(event.target.value); setAfter(null); }} placeholder="a part of it" /></label>
        <label>Order<select onChange=${event => setAfter(event.target.value === "name" ? "" : null)}><option value="need">what needs you first</option><option value="name" selected=${after !== null}>by name</option></select></label>
        <span class="soft">${count(data.queueCount)} ${number(data.queueCount) === 1 ? "queue" : "queues"}</span></div>
      <${Table} label="Queues" of=${overview.of} titles=${["queue", "#waiting", "#oldest", "#in flight", "#delayed", "#dead", "in · out, 20 min", "#fail", "#wait p50 / p99", "#work p50 / p99"]}>
        ${queues.map(queue => html`<${Row} key=${queue.queue} queue=${queue} held=${data.held.get(queue.queue)} />`)}</${Table}>
      ${queues.length === 0 && search && html`<p class="soft">No queue has “${search}” in its name.</p>`}
      ${queues.length === 0 && !search && html`<p class="soft">No queue here yet. The first task makes one: corndogs submit-task -q mail --payload hello</p>`}
      ${data.hasMore && html`<div class="row"><button type="button" onClick=${() => setAfter(after === null ? "" : queues.at(-1).queue)}>${after === null ? "All by name" : "Further queues"}</button></div>`}`}`;
}

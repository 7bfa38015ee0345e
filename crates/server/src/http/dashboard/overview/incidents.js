// Current and resolved incidents, each as a sentence with links and a suggested action.
import { call, usePolled } from "../core/api.js";
import { ActionButton, Badge, link, splitByNames, useStableRows } from "../core/components.js";
import { count, failureRate, number, shortTime } from "../core/format.js";
import { html } from "../core/html.js";
import { confirmResume, fetchOverview, pausedUntil } from "../limits/throttling.js";
import { CountingNotice, LastError, causeLink } from "../tasks/dead-letter.js";

/** Incidents are more expensive to compute than statistics. */
const INCIDENTS_MS = 10000;
/** Few resolved incidents are shown, to leave space for the queues. */
const [MAX_ACTIVE, MAX_RESOLVED, MAX_CAUSES, MAX_NAMED] = [10, 3, 3, 3];
const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;

/** The fallback for older nodes: derives incidents from the queues that need attention. */
function deriveIncidents({ queues = [], held }) {
  const say = {
    late: one => one.late,
    paused: one => `${one.queue} is paused${pausedUntil(one.settings ?? {})}; ${count(one.waiting)} waiting`,
    dead: one => `${one.queue}: ${count(one.dead)} dead`,
    failing: one => `${one.queue}: ${failureRate(one.events)} of attempts failed in the last hour`,
  };
  return queues.flatMap(one => {
    const isLate = one.late && !held.has(one.queue) && !one.settings?.paused;
    const kinds = [...(isLate ? ["late"] : []), ...(one.needs ?? []).filter(need => need in say)];
    return kinds.map(kind => ({ kind, text: say[kind](one), queues: [one.queue], tasks: one.waiting }));
  });
}

async function fetchIncidents() {
  const found = await call("GetOverview", { withIncidents: true, maxQueues: 1 }).catch(error => { if (error.code !== "invalid_argument") throw error; return {}; });
  return found.lately ? found : { incidents: deriveIncidents(await fetchOverview()), countedPercent: 100 };
}

export const useIncidents = () => usePolled(fetchIncidents, [], INCIDENTS_MS);

/** The page for an incident's subject, if that is not a queue. */
function subjectPage({ kind, subject, text, queues = [] }) {
  // A run's name can also be a UUID.
  const stuck = UUID.test(subject) && !text.startsWith("the run ") ? "task" : "run";
  const pages = {
    failing: ["tasks", link("tasks", "", { worker: subject })], vanished: ["tasks", link("tasks", "", { worker: subject, stands: "running" })],
    slower: ["function", link("functions", subject, { queue: queues[0] })],
    hung: ["worker", link("workers", "", { find: subject })], poison: ["task", link("task", subject)],
    paused: ["limit", link("limits", subject)], skipped: ["schedule", link("schedules", subject)], stuck: [stuck, link(stuck, subject)],
  };
  // A trailing asterisk stands for several workers with a common prefix, which have no page.
  return subject && !(kind === "failing" && subject.endsWith("*")) ? pages[kind] : undefined;
}

const nameOf = ({ kind, subject, queues = [] }) => (kind !== "failing" && subject) || queues.slice(0, MAX_NAMED).join(", ");

/** The suggested first action for an incident. */
function SuggestedAction({ incident, may, again }) {
  const { kind, queues = [], tasks } = incident;
  const show = (what, to) => html`<a href=${to} aria-label=${`Show ${what} for ${nameOf(incident)}`}>Show ${what}</a>`;
  if (["failing", "dead"].includes(kind)) return show("errors", link("dead", "", { queue: queues.length === 1 ? queues[0] : "" }));
  // Tasks that run beside a poison task lose their leases too, so the user must compare them.
  if (kind === "poison") return show("suspects", link("tasks", "", { queue: queues[0], error: "lease expired", order: "oldest first" }));
  if (kind === "paused" && !incident.subject && queues.length) {
    const resume = async () => { for (const queue of queues) await call("SetQueue", { queue, paused: false }); };
    return html`<${ActionButton} run=${resume} ask=${confirmResume(queues.join(", "), () => tasks)} dismiss="Keep paused" done=${again} disabled=${!may("operate")}>Resume</${ActionButton}>`;
  }
  const page = subjectPage(incident);
  if (page) return show(...page);
  return ["full", "late", "vanished", "hung"].includes(kind) && queues.length > 0 && show("queue", link("queue", queues[0]));
}

/** A sentence in which names are links. The first few names that it does not mention are appended. */
function Sentence({ text, places }) {
  const [first, ...others] = splitByNames(text, [...places.keys()]);
  // A name at the start is not capitalized.
  const fragments = [first && first[0].toUpperCase() + first.slice(1), ...others];
  // The label distinguishes these links from others with the same text.
  const lead = name => html`<a href=${places.get(name)[1]} aria-label=${`${places.get(name)[0]} ${name}`}>${name}</a>`;
  const missing = [...places.keys()].filter(name => !fragments.includes(name));
  return html`${fragments.map((piece, at) => (at % 2 ? lead(piece) : piece))}${missing.length > 0 && html` (${missing.slice(0, MAX_NAMED).map((name, at) => html`${at > 0 && ", "}${lead(name)}`)}${missing.length > MAX_NAMED && " …"})`}`;
}

function Line({ incident, ends, may, again }) {
  const { kind, text, since, until, doneAt, subject, queues = [], causes = [], causeCount } = incident;
  const page = subjectPage(incident);
  // A single cause is quoted in the sentence, unless it is too long.
  const quoted = causes.length === 1 && text.includes(`“${causes[0].cause}”`) && causes[0].cause;
  const onlyQueue = queues.length === 1 ? queues[0] : "";
  const places = new Map([...(quoted ? [[quoted, ["errors", causeLink(quoted, onlyQueue)]]] : []), ...queues.map(queue => [queue, ["queue", link("queue", queue)]]), ...(page ? [[subject, page]] : [])]);
  const end = kind === "paused" && ends.get(queues[0]);
  const then = [end && pausedUntil({ pausedUntil: end }).trim(), number(until) && `resolved at ${shortTime(until)}`, number(doneAt) && `expected to clear at ${shortTime(doneAt)}`].filter(Boolean);
  const more = number(causeCount) - Math.min(causes.length, MAX_CAUSES);
  return html`<span class="since"><${Badge} status=${number(until) ? "resolved" : kind} /> ${number(since) > 0 && `Since ${shortTime(since)}`}</span>
    <div><p><${Sentence} text=${text} places=${places} />${then.length > 0 && html`<span class="then">; ${then.join(", ")}</span>`}</p>
      ${quoted && html`<${LastError} ...${causes[0]} />`}
      ${causes.length > 0 && !quoted && html`<ul class="causes">${causes.slice(0, MAX_CAUSES).map(one => html`<li><a href=${causeLink(one.cause, onlyQueue)}><span class="n">${count(number(one.failures) || number(one.dead) + number(one.retried))}</span> ${one.cause || "No error message"}</a></li>`)}
        ${more > 0 && html`<li><a href=${link("dead", "", { queue: onlyQueue })}>${count(more)} more</a></li>`}</ul>`}</div>
    <span><${SuggestedAction} ...${{ incident, may, again }} /></span>`;
}

/** A list of incidents in a stable order. Those beyond `most` are collapsed under "n more". */
function Lines({ all, most, name, ...props }) {
  const lines = all.map(incident => {
    const about = nameOf(incident);
    return html`<li key=${[incident.kind, about, incident.queues?.[0], incident.causes?.[0]?.cause, number(incident.until) > 0 && incident.since].join()} class=${incident.kind} data-about=${about}><${Line} incident=${incident} ...${props} /></li>`;
  });
  const [rows, hold] = useStableRows(lines, (key, text) => html`<li key=${key} class="soft"><span /><p>${text}</p></li>`);
  const rest = rows.slice(most);
  return rows.length > 0 && html`<div ...${hold}><ul class=${name}>${rows.slice(0, most)}</ul>
    ${rest.length > 0 && html`<details><summary>${rest.length} more</summary><ul class=${name}>${rest}</ul></details>`}</div>`;
}

/** `ends` maps each queue to the end of its pause. */
export function Incidents({ found: { data, error, again }, ends, may, done }) {
  if (!data) return !error && html`<p class="soft">Loading…</p>`;
  const all = data.incidents ?? [];
  const [active, over] = [all.filter(one => !number(one.until)), all.filter(one => number(one.until))];
  const props = { ends, may, again: () => { again(); done(); } };
  return html`<section class="card" aria-label="Incidents">
    ${!active.length && html`<p class="calm">No active incidents.</p>`}
    <${Lines} all=${active} most=${MAX_ACTIVE} name="incidents needs" ...${props} />
    <${Lines} all=${over} most=${MAX_RESOLVED} name="incidents over" ...${props} />
    <${CountingNotice} percent=${data.countedPercent} /></section>`;
}

/** A queue's active incidents, except for delays, pauses and dead tasks, which its page reports separately. */
export function QueueIncidents({ queue, isLate, may }) {
  const reported = ["late", "paused", "dead", isLate && "hung"];
  const { data, again } = useIncidents();
  const all = (data?.incidents ?? []).filter(one => one.queues?.includes(queue) && !number(one.until) && !reported.includes(one.kind));
  return all.length > 0 && html`<section class="card" aria-label="Incidents"><${Lines} all=${all} most=${MAX_ACTIVE} name="incidents" may=${may} again=${again} /></section>`;
}

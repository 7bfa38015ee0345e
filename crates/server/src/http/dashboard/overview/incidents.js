// Current and resolved incidents, each as a sentence with links and a suggested action.
import { SLOW_POLL_MS, call, usePolled } from "../core/api.js";
import { ActionButton, Badge, link, splitByNames, useStableRows } from "../core/components.js";
import { count, counted, datedTime, ms, number, shortTime } from "../core/format.js";
import { escapeControls, html } from "../core/html.js";
import { confirmResume, pausedUntil } from "../limits/throttling.js";
import { CountingNotice, LastError, causeLink } from "../tasks/dead-letter.js";

/** Incidents are more expensive to compute than statistics. */
const INCIDENTS_MS = 10000;
/** Few resolved incidents are shown, to leave space for the queues. */
const [MAX_ACTIVE, MAX_RESOLVED, MAX_CAUSES, MAX_NAMED] = [10, 3, 3, 3];
/** Incidents that were resolved longer ago are always collapsed. */
const RECENT_MS = 86400000;
const NOT_KEPT = "The linked incident is no longer kept, or concerns queues that you may not read. Resolved incidents are kept for up to a week.";
const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;

export const useIncidents = () => usePolled(() => call("GetOverview", { withIncidents: true, maxQueues: 1 }), [], INCIDENTS_MS);

/** The page for an incident's subject, if that is not a queue. */
function subjectPage({ kind, subject, text, queues = [] }) {
  // A run's name can also be a UUID.
  const stuck = UUID.test(subject) && !text.startsWith("the run ") ? "task" : "run";
  const pages = {
    failing: ["tasks", link("tasks", "", { worker: subject })], vanished: ["tasks", link("tasks", "", { worker: subject, stands: "running" })],
    slower: ["function", link("functions", subject, { queue: queues[0] })],
    hung: ["worker", link("workers", "", { find: subject })], poison: ["task", link("task", subject)], schedule: ["schedule", link("schedules", subject)],
    paused: ["limit", link("limits", subject)], skipped: ["schedule", link("schedules", subject)], stuck: [stuck, link(stuck, subject)],
  };
  // A trailing asterisk stands for several workers with a common prefix, which have no page.
  return subject && pages[kind]?.[1] && !(kind === "failing" && subject.endsWith("*")) ? pages[kind] : undefined;
}

const nameOf = ({ kind, subject, queues = [] }) => (kind !== "failing" && subject) || queues.slice(0, MAX_NAMED).join(", ");

/** Ends the pause of a queue, or of the stage that the incident names. Only its text identifies the stage. */
async function resumeIncident({ queues, text }) {
  const isAboutStage = (queue, rest = "") => text.startsWith(escapeControls(`${queue}: the stage ${rest}`));
  for (const queue of queues) {
    if (!isAboutStage(queue)) {
      await call("SetQueue", { queue, paused: false });
      continue;
    }
    const { pausedStates = [] } = (await call("GetQueue", { queue })).settings;
    const pause = pausedStates.findLast(({ state }) => isAboutStage(queue, `${state} is paused`));
    if (!pause) throw new Error("the stage is no longer paused");
    await call("SetQueue", { queue, pauseState: { state: pause.state, paused: false } });
  }
}

/** The suggested first action for an incident. */
function SuggestedAction({ incident, may, again }) {
  const { kind, queues = [], tasks } = incident;
  const show = (what, to) => to && html`<a href=${to} aria-label=${`Show ${what} for ${nameOf(incident)}`}>Show ${what}</a>`;
  if (["failing", "dead"].includes(kind)) return show("errors", link("dead", "", { queue: queues.length === 1 ? queues[0] : "" }));
  // Tasks that run beside a poison task lose their leases too, so the user must compare them.
  if (kind === "poison") return show("suspects", link("tasks", "", { queue: queues[0], error: "lease expired", order: "oldest first" }));
  if (kind === "expired") return show("tasks", link("tasks", "", { queue: queues[0], stands: "expired" }));
  if (kind === "paused" && !incident.subject && queues.length) {
    const resume = () => resumeIncident(incident);
    return html`<${ActionButton} run=${resume} ask=${confirmResume(queues.join(", "), () => tasks)} dismiss="Keep paused" done=${again} disabled=${!may("operate")}>Resume</${ActionButton}>`;
  }
  if (["node", "quorum", "disk", "memory", "backup", "certificate", "config", "issuer"].includes(kind)) return html`<a href=${link("cluster")}>Show nodes</a>`;
  if (kind === "denied") return show("denials", link("audit", "", { find: incident.subject }));
  const page = subjectPage(incident);
  if (page) return show(...page);
  return ["full", "late", "vanished", "hung", "stuck", "webhook", "paused_function"].includes(kind) && queues.length > 0 && show("queue", link("queue", queues[0]));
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

/** The largest causes. Those of a resolved incident have no links, because the dead-letter queue shows only current tasks. */
function Causes({ causes, causeCount, queue, isResolved }) {
  const item = (page, text) => html`<li>${isResolved ? text : html`<a href=${page}>${text}</a>`}</li>`;
  const amount = ({ failures, dead, retried }) => (number(failures) ? counted(failures, "failed attempt") : counted(number(dead) + number(retried), "task"));
  const more = number(causeCount) - Math.min(causes.length, MAX_CAUSES);
  return html`<ul class="causes">${causes.slice(0, MAX_CAUSES).map(one => item(causeLink(one.cause, queue), `${amount(one)}: ${one.cause || "No error message"}`))}
    ${more > 0 && item(link("dead", "", { queue }), counted(more, "more cause"))}</ul>`;
}

function Line({ incident, ends, may, again }) {
  const { kind, text, since, until, doneAt, subject, queues = [], causes = [], causeCount } = incident;
  const isResolved = number(until) > 0;
  const page = subjectPage(incident);
  // A single cause is quoted in the sentence, unless it is too long.
  const quoted = causes.length === 1 && text.includes(`“${causes[0].cause}”`) && causes[0].cause;
  const onlyQueue = queues.length === 1 ? queues[0] : "";
  const places = new Map([...(quoted && !isResolved ? [[quoted, ["errors", causeLink(quoted, onlyQueue)]]] : []), ...queues.map(queue => [queue, ["queue", link("queue", queue)]]), ...(page ? [[subject, page]] : [])]);
  const end = kind === "paused" && ends.get(queues[0]);
  const then = isResolved ? [`resolved at ${datedTime(until)}`] : [end && pausedUntil({ pausedUntil: end }).trim(), number(doneAt) && `expected to clear at ${shortTime(doneAt)}`, incident.isMinor && "minor: not yet serious enough for a notification"].filter(Boolean);
  return html`<span class="since"><${Badge} status=${isResolved ? "resolved" : kind.replace("paused_function", "paused")} /> ${number(since) > 0 && html`<span>${isResolved ? "From" : "Since"} ${datedTime(since)}</span>`}</span>
    <div><p><${Sentence} text=${text} places=${places} />${then.length > 0 && html`<span class="then">; ${then.join(", ")}</span>`}</p>
      ${quoted && html`<${LastError} ...${causes[0]} />`}
      ${causes.length > 0 && !quoted && html`<${Causes} queue=${onlyQueue} ...${{ causes, causeCount, isResolved }} />`}</div>
    <span>${isResolved ? number(incident.dead) > 0 && html`<a class="optional" href=${link("dead", "", { queue: onlyQueue })}>Check for dead tasks</a>` : html`<${SuggestedAction} ...${{ incident, may, again }} />`}</span>`;
}

/** A list of incidents in a stable order. Those beyond `most` are collapsed under "n more". */
function Lines({ all, most, name, more = "more", ...props }) {
  const lines = all.map(incident => {
    const about = nameOf(incident);
    return html`<li key=${incident.id || [incident.kind, about, incident.queues?.[0], incident.causes?.[0]?.cause, number(incident.until) > 0 && incident.since].join()} class=${incident.kind} data-about=${about}><${Line} incident=${incident} ...${props} /></li>`;
  });
  const [rows, hold] = useStableRows(lines, (key, text) => html`<li key=${key} class="soft"><span /><p>${text}</p></li>`);
  const rest = rows.slice(most);
  return rows.length > 0 && html`<div ...${hold}><ul class=${name}>${rows.slice(0, most)}</ul>
    ${rest.length > 0 && html`<details><summary>${count(rest.length)} ${more}</summary><ul class=${name}>${rest}</ul></details>`}</div>`;
}

/** `ends` maps each queue to the end of its pause. `linkedId` comes from a notification's link; that incident is shown first. */
export function Incidents({ found: { data, error, again }, linkedId, ends, may, done }) {
  // The whole week is a large response, which rarely changes.
  const week = usePolled(() => call("GetOverview", { withIncidents: true, withHistory: true, maxQueues: 1 }), [], SLOW_POLL_MS);
  if (!data) return !error && html`<p class="soft">Loading…</p>`;
  const ids = new Set(data.incidents?.map(one => one.id));
  const all = [...data.incidents ?? [], ...(week.data?.incidents ?? []).filter(one => number(one.until) && !ids.has(one.id))];
  const { linked, active = [], resolved = [] } = Object.groupBy(all, one => (linkedId && one.id === linkedId ? "linked" : number(one.until) ? "resolved" : "active"));
  resolved.sort((a, b) => number(b.until) - number(a.until));
  const recent = resolved.slice(0, MAX_RESOLVED).filter(one => Date.now() - ms(one.until) < RECENT_MS).length;
  const props = { ends, may, again: () => { again(); done(); } };
  return html`${linkedId && html`<section class="card linked" aria-label="Linked incident">${linked ? html`<${Lines} all=${linked} most=${1} name="incidents" ...${props} />` : html`<p>${week.data ? NOT_KEPT : week.error?.message ?? "Loading…"}</p>`}</section>`}
    <section class="card" aria-label="Incidents">
    ${!active.length && (all.every(one => number(one.until)) ? html`<p class="calm">No active incidents.</p>` : html`<p class="soft">No other active incidents.</p>`)}
    <${Lines} all=${active} most=${MAX_ACTIVE} name="incidents needs" ...${props} />
    <${Lines} all=${resolved} most=${recent} more=${`${recent ? "more " : ""}resolved in the last week`} name="incidents over" ...${props} />
    <${CountingNotice} percent=${data.countedPercent} /></section>`;
}

/** A queue's active incidents, except for delays, pauses and dead tasks, which its page reports separately. */
export function QueueIncidents({ queue, isLate, may }) {
  const reported = ["late", "paused", "paused_function", "dead", isLate && "hung"];
  const { data, again } = useIncidents();
  const all = (data?.incidents ?? []).filter(one => one.queues?.includes(queue) && !number(one.until) && !reported.includes(one.kind));
  return all.length > 0 && html`<section class="card" aria-label="Incidents"><${Lines} all=${all} most=${MAX_ACTIVE} name="incidents" may=${may} again=${again} /></section>`;
}

// The page of one queue: its states, history, settings and groups.
import { useState } from "../vendor/preact-htm.js";
import { SLOW_POLL_MS, call, usePolled } from "../core/api.js";
import { ErrorBanner, Table, Totals, link } from "../core/components.js";
import { count, countOrDash, failed, micros, number, shortTime, timestamp } from "../core/format.js";
import { html } from "../core/html.js";
import { mayOpen } from "../core/monitor-role.js";
import { SimilarNames } from "../core/suggest.js";
import { History } from "../charts/chart.js";
import { QueueWorkers } from "../cluster/workers.js";
import { LimitTable } from "../limits/limits.js";
import { Pause, confirmResume, pausedUntil } from "../limits/throttling.js";
import { QueueIncidents } from "../overview/incidents.js";
import { Storage, totalBytes } from "../overview/storage.js";
import { SubmitTask } from "../tasks/forms.js";
import { DeleteLogs } from "../tasks/log.js";
import { statusTotals } from "../tasks/status.js";
import { PausedFunctions } from "./function-pauses.js";
import { PausedStages } from "./stage-pauses.js";
import { QueueFunctions } from "./functions.js";
import { Groups } from "./groups.js";
import { Pipeline } from "./pipeline.js";
import { oldestAge } from "./queues.js";
import { SettingsForm } from "./settings-form.js";
import { StageDialog, StageList } from "./stage-settings.js";

const EVENT_TITLES = ["#Submitted", "#Claimed", "#Completed", "#Failed", "#Became dead", "#Expired", "#Wait p50 / p99", "#Run p50 / p99"];

const EventCells = ({ events = {}, waited = {}, worked = {}, hasMoves }) => html`
  ${[events.submitted, events.claimed, events.completed, ...(hasMoves ? [events.moved] : [])].map(tasks => html`<td class="n">${countOrDash(tasks)}</td>`)}
  ${[failed(events), events.dead].map(tasks => html`<td class=${`n ${number(tasks) ? "hot" : ""}`}>${countOrDash(tasks)}</td>`)}<td class="n">${countOrDash(events.expired)}</td>
  ${[waited, worked].map(({ p50Us, p99Us }) => html`<td class="n">${micros(p50Us)} / ${micros(p99Us)}</td>`)}`;

/** The recent events of a queue without custom states. */
function Activity({ summary, lines = [] }) {
  const next = lines.flatMap(line => line.flows ?? []).filter(flow => flow.queue && flow.queue !== summary.queue);
  return html`<h3>Activity in the last hour</h3><${Table} label="Activity" titles=${EVENT_TITLES}><tr key="all"><${EventCells} ...${summary} /></tr></${Table}>
    ${next.length > 0 && html`<p>Next tasks: ${next.map((flow, at) => html`${at > 0 && ", "}${count(flow.count)} in <a href=${link("queue", flow.queue)}>${flow.queue}</a>`)}</p>`}`;
}

/** The current counts and recent events of each state. */
function States({ queue, lines }) {
  return html`<h3>Tasks by state</h3>
    <${Table} label="States" titles=${["State", "#Waiting", "#Oldest", "#Running", "#Not yet due", "#Suspended", ...EVENT_TITLES.toSpliced(3, 0, "#Moved")]}>
      ${(lines ?? []).map(({ state, ...line }) => html`<tr key=${state}>
        <td><a href=${link("tasks", "", { queue, state })}>${state}</a></td><td class="n">${countOrDash(line.waiting)}</td><td class="n">${oldestAge({ ...line, mayBeOlder: number(line.oldestAgeMs) && !line.isOldestExact })}</td><td class="n">${countOrDash(line.inFlight)}</td><td class="n">${countOrDash(line.delayed)}</td><td class="n">${countOrDash(line.suspended)}</td>
        <${EventCells} ...${line} hasMoves=${true} /></tr>`)}</${Table}>
    <p class="soft">Event counts cover the last hour. Each event is counted under the task's previous state.</p>`;
}

/** Explains why tasks are waiting, and how the backlog is developing. */
function Delay({ late, throttledBy: held, trend }) {
  return html`<div class="bar"><p>${late}.</p>
    ${held && html`<p>This queue is throttled by limits, such as <a href=${link("limits", held.limit)}>${held.limit}</a>.</p>`}
    ${trend && html`<p>${count(trend.addedPerMinute)} added and ${count(trend.finishedPerMinute)} finished per minute. Late since ${shortTime(trend.since)}.</p>`}</div>`;
}

/** A queue's counts, each linked to its tasks. */
function QueueTotals({ summary }) {
  const throttled = number(summary.events?.throttled);
  return html`<${Totals} totals=${[...statusTotals(summary), ["Oldest waiting", oldestAge(summary)], throttled && ["Throttled, last hour", count(throttled)]]} />`;
}

/** How long statistics are retained. */
const RETENTION_MS = 99 * 86400000;

export function Queue({ name, may }) {
  const about = usePolled(() => call("GetQueue", { queue: name, maxGroups: 100, largestFirst: true }), [name]);
  const lines = usePolled(() => call("GetQueueFigures", { queue: name }), [name], 5000);
  const summary = usePolled(async () => (await call("GetOverview", { queue: name })).queues?.[0], [name], 5000);
  const [settings, stats] = [about.data?.settings ?? {}, about.data?.figures ?? {}];
  const limits = usePolled(() => call("GetLimits", { maxKeys: 3 }), [name], 5000);
  const pause = (pauseFor, pauseReason) => call("SetQueue", { queue: name, paused: pauseReason !== undefined, ...(pauseFor && { pauseFor }), ...(pauseReason && { pauseReason }) });
  const isReadOnly = !may("operate");
  // The dialog belongs to the page, because a stage may leave the picture or the list while it is edited.
  const [editedStage, edit] = useState();
  const hasLimits = limits.data?.limits?.some(({ queues }) => !queues?.length || queues.includes(name));
  const isEmpty = about.data && lines.data && !lines.data.lines?.length && Object.keys(settings).every(field => field === "queue");
  // An empty queue may still be in use, for example only at night.
  const past = usePolled(async () => (isEmpty ? (await call("GetQueueFigures", { queue: name, since: String((Date.now() - RETENTION_MS) * 1e6) })).lines?.length > 0 : undefined), [name, isEmpty], SLOW_POLL_MS);
  const isUnknown = isEmpty && past.data === false;
  return html`<h2>${name}${settings.paused && html`<span class="chip hot">paused</span>`}</h2>
    <${ErrorBanner} error=${about.error} />${summary.data?.late && !settings.paused && html`<${Delay} ...${summary.data} />`}
    ${isUnknown && html`<p class="bar">The queue ${name} does not exist: it has no tasks or settings, and has had no tasks in recent months. <${SimilarNames} page="queue" name=${name} /></p>`}
    ${settings.paused && html`<p class="bar">Paused since ${timestamp(stats.pausedSince)}${pausedUntil(settings)}. <a class="optional" href=${link("audit", "", { find: `pause queue ${name}` })}>View in audit log</a></p>`}
    <${PausedFunctions} queue=${name} pauses=${settings.pausedFunctions} may=${may} done=${about.again} />
    <${PausedStages} queue=${name} pauses=${settings.pausedStates} may=${may} done=${about.again} />
    <${QueueIncidents} queue=${name} isLate=${Boolean(summary.data?.late)} may=${may} />${summary.data && html`<${QueueTotals} summary=${summary.data} />`}
    <div class="row"><${Pause} isPaused=${settings.paused} isEndless=${true} set=${pause} ask=${confirmResume(name, () => stats.waiting)} done=${about.again} disabled=${isReadOnly} />
      <${SubmitTask} queue=${name} may=${may} /><${DeleteLogs} target=${{ queue: name }} disabled=${isReadOnly} /><a href=${link("tasks", "", { queue: name })}>Tasks</a><a href=${link("dead", "", { queue: name })}>Dead tasks</a><a href=${link("workers", "", { queue: name })}>Workers</a></div>
    ${about.data && html`<${SettingsForm} queue=${name} about=${about.data} done=${about.again} disabled=${isReadOnly}>
      <${StageList} queue=${name} stages=${settings.stages} edit=${edit} may=${may} done=${about.again} /></${SettingsForm}>`}
    ${editedStage && html`<${StageDialog} ...${editedStage} may=${may} close=${() => { edit(undefined); about.again(); }} />`}
    ${summary.data?.hasCustomStates && html`<${Pipeline} queue=${name} settings=${settings} edit=${edit} may=${may} done=${about.again} />`}
    ${!isUnknown && html`<div class="card"><${History} queue=${name} /></div>`}
    <${QueueWorkers} queue=${name} />
    ${summary.data && html`<${summary.data.hasCustomStates ? States : Activity} queue=${name} summary=${summary.data} lines=${lines.data?.lines} />`}
    <${QueueFunctions} queue=${name} />
    ${totalBytes(stats.storedBytes) > 0 && html`<h3>Storage</h3><${Storage} queues=${[stats]} />`}
    ${hasLimits && html`<h3>Named limits</h3><${LimitTable} found=${limits.data} of=${limits.of} may=${may} again=${limits.again} queue=${name} />`}
    ${settings.groupBy && mayOpen("task", name) && html`<${Groups} queue=${name} settings=${settings} groups=${about.data.groups ?? []} hasMore=${about.data.hasMoreGroups} done=${about.again} disabled=${isReadOnly} />`}`;
}

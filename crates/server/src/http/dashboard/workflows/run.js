// The page of one run (workflow), and the parts of a join.
import { useState } from "../vendor/preact-htm.js";
import { call, usePolled } from "../core/api.js";
import { ActionButton, ErrorBanner, Table, TaskLink, link } from "../core/components.js";
import { ago, count, counted, duration, excerpt, ms, number, sentence, sumOf, timestamp } from "../core/format.js";
import { html } from "../core/html.js";
import { usePages } from "../core/navigation.js";
import { SimilarNames } from "../core/suggest.js";

const MAX_EXCERPT = 60;

/** The dependencies of a join, in the order in which they were specified. */
export function Parts({ uuid, join }) {
  const [page, pages] = usePages();
  const found = usePolled(() => call("GetParts", { uuid, pageToken: page }), [uuid, page]);
  const { parts = [], nextPageToken } = found.data ?? {};
  return html`<h3>Dependencies</h3><${ErrorBanner} error=${found.error} />
    <p>${join.isHeldBack ? `This task is blocked until all its dependencies finish: ${count(join.left)} of ${count(join.parts)} remaining.` : `All dependencies (${count(join.parts)}) had finished when this task became available.`}</p>
    <${Table} label="Dependencies" of=${found.of} titles=${["Task", "Outcome", "Result or error"]}>${parts.map(part => html`<tr key=${part.uuid}>
      <td><${TaskLink} uuid=${part.uuid} /></td><td>${!part.state ? "no longer retained" : part.isOver || part.state === "dead" ? part.state : "unfinished"}</td><td class="excerpt">${part.result == null ? part.resultMissing || part.lastError : excerpt(part.result, MAX_EXCERPT)}</td></tr>`)}</${Table}>
    ${pages(nextPageToken)}`;
}

/** A stacked bar of task counts. */
export function StatusBar({ shares }) {
  const all = shares.reduce((sum, [, tasks]) => sum + tasks, 0);
  const words = shares.filter(([, tasks]) => tasks).map(([name, tasks]) => `${count(tasks)} ${name}`).join(", ");
  return html`<div class="shares" role="img" aria-label=${words}>${shares.map(([name, tasks]) => tasks > 0 && html`<span key=${name} class=${name.split(" ")[0]} style=${{ flexGrow: tasks / all }} title=${`${count(tasks)} ${name}`} />`)}</div>
    <p>${words || "No tasks"}</p>`;
}

/** Task counts by status. */
function sharesOf({ completed, canceled, expired, lines = [] }) {
  const sum = (pick, of = lines) => of.reduce((all, line) => all + pick(line), 0);
  const isDead = line => line.state === "dead";
  const working = sum(line => number(line.inFlight));
  const delayed = sum(line => number(line.delayed));
  const dead = sum(line => number(line.live) - number(line.inFlight), lines.filter(isDead));
  const suspended = sum(line => number(line.suspended));
  const waiting = sum(line => number(line.live)) - working - delayed - suspended - dead;
  return [["completed", number(completed)], ["running", working], ["waiting", waiting], ["blocked or not yet due", delayed], ["suspended", suspended], ["dead", dead], ["canceled", number(canceled)], ["expired", number(expired)]];
}

export function Run({ name: run, may }) {
  const found = usePolled(() => call("GetRun", { run }), [run]);
  const [othersLeft, setOthersLeft] = useState(false);
  const mayCancel = may("work") || may("submit");
  const cancel = async () => setOthersLeft(Boolean((await call("CancelRun", { run })).othersLeft));
  const { isKnown, isOver, isCanceled, canceledQueues = [], lines = [], waitsFor = [], slowestWay = [], stuck, ...rest } = found.data ?? {};
  if (!isKnown) return html`<h2>Run ${run}</h2><${ErrorBanner} error=${found.error} />${found.data && html`<p>This run does not exist. Runs are deleted one week after their last task finishes. <${SimilarNames} page="run" name=${run} /></p>`}`;
  const length = ms(isOver ? rest.lastTime : Date.now() * 1e6) - ms(rest.firstTime);
  const slowest = Math.max(...slowestWay.map(task => ms(task.ended) - ms(task.since)), 1);
  return html`<h2>Run ${run}</h2><${ErrorBanner} error=${found.error} />${stuck && html`<p class="bar">${sentence(stuck)}${rest.stuckOnUuid && html` <a href=${link("task", rest.stuckOnUuid)}>Show task</a>`}</p>`}
    <p>${isCanceled ? "Canceled" : isOver ? "Finished" : stuck ? "Stuck" : "Running"}${canceledQueues.length > 0 && `, canceled in ${canceledQueues.join(", ")}`}; started ${timestamp(rest.firstTime)}, ${isOver ? `took ${duration(length)}` : `${duration(length)} ago`}. <a href=${link("tasks", "", { run, stands: "live and archived" })}>View all tasks</a></p>
    <${StatusBar} shares=${sharesOf({ ...rest, lines })} />
    <div class="row"><${ActionButton} kind="danger" disabled=${isCanceled || !mayCancel} run=${cancel} ask=${async () => `Cancel this run, which has ${counted(lines.reduce((all, line) => all + number(line.live), 0), "live task")}? Its tasks in your queues are canceled permanently, including any submitted later. Workers lose their leases on running tasks.`} dismiss="Keep it" done=${found.again}>Cancel run</${ActionButton}>
      ${(isCanceled || canceledQueues.length > 0) && html`<${ActionButton} disabled=${!mayCancel} run=${() => call("CancelRun", { run, undo: true })} ask=${async () => "Undo the cancellation? Tasks submitted to this run from now on will run. Tasks that were already canceled stay canceled."} done=${found.again}>Undo cancellation</${ActionButton}>`}</div>
    ${othersLeft && html`<p class="bar" role="status">Some tasks were not canceled, because you do not have permission to cancel tasks in their queues.</p>`}
    ${waitsFor.length > 0 && html`<h3>Waiting for</h3><${Table} label="Waiting for" of=${found.of} titles=${["Task", "Queue", "Status", "Since"]}>${waitsFor.map(task => html`<tr key=${task.uuid}>
      <td><${TaskLink} uuid=${task.uuid} /></td><td><a href=${link("queue", task.queue)}>${task.queue}</a></td><td>${task.isInFlight ? `running on ${task.worker || "an unnamed worker"}` : "waiting for a worker"}</td><td>${ago(task.since)}</td></tr>`)}</${Table}>`}
    ${lines.length > 0 && html`<h3>Live tasks</h3><${Table} label="Live tasks" of=${found.of} titles=${["Queue", "#Tasks", "#Running", "#Blocked or not yet due", "#Suspended"]}>${[...Map.groupBy(lines, line => line.queue)].map(([queue, states]) => html`<tr key=${queue}>
      <td><a href=${link("tasks", "", { run, queue })}>${queue}</a></td>${["live", "inFlight", "delayed", "suspended"].map(field => html`<td class="n">${count(sumOf(states, field))}</td>`)}</tr>`)}</${Table}>`}
    ${slowestWay.length > 1 && html`<h3>Critical path</h3><p class="soft">The chain of tasks that the most recently finished task had to wait for. To speed up the run, start with these.</p>
      <${Table} label="Critical path" of=${found.of} titles=${["Task", "Queue", "#Duration", ""]}>${slowestWay.map(task => html`<tr key=${task.uuid}>
        <td><${TaskLink} uuid=${task.uuid} /></td><td>${task.queue}</td><td class="n">${duration(ms(task.ended) - ms(task.since))}</td><td><progress value=${Math.max(ms(task.ended) - ms(task.since), 0)} max=${slowest} aria-label="Relative duration" /></td></tr>`)}</${Table}>`}`;
}

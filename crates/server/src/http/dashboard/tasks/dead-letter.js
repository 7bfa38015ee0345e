// The dead-letter queue: failed tasks of all queues, grouped by cause.
import { useState } from "../vendor/preact-htm.js";
import { SLOW_POLL_MS, call, usePolled } from "../core/api.js";
import { ActionButton, ErrorBanner, QueueLinks, Table, link } from "../core/components.js";
import { ago, count, number, shortTime } from "../core/format.js";
import { html } from "../core/html.js";
import { StagePause } from "../queues/stage-pauses.js";
import { REQUEUE, confirmCause, confirmRequeue } from "./bulk.js";
import { StackTrace } from "./content.js";
import { NO_ERROR } from "./filter.js";
import { CauseStages } from "./stages.js";

/** This list is expensive: the server reads many tasks for it. */
const CAUSES_MS = 10000;
const PAGE = 100;
const MAX_NAMED = 3;

/** The link to one cause. The empty cause stands for tasks without an error message. */
export const causeLink = (cause = "", queue = "", stage = "") => link("dead", "", { queue, stage, cause }) + (cause ? "" : `${queue || stage ? "&" : "?"}cause=`);

/** The link to a cause's tasks, where further filters can narrow them. */
const tasksLink = (cause, queue, filters) => link("tasks", "", { cause: cause || NO_ERROR, queue, ...filters });

/** The last message of a cause that names only an exception's type and location. */
export const LastError = ({ cause = "", lastError }) => lastError && lastError !== cause && !cause.includes("*") && html`<p class="soft last-error">${lastError}</p>`;

function LastStackTrace({ uuid }) {
  const found = usePolled(() => call("GetTask", { uuid }), [uuid], SLOW_POLL_MS);
  return html`<${StackTrace} details=${found.data?.errorDetails} />`;
}

/** A page of causes, largest first, or a single cause. */
const causesOf = (queue, stage, cause, pageToken) => call("ListCauses", { queue, cause, filter: stage && { stage }, pageSize: PAGE, pageToken });

const plural = word => (/[^aeiou]y$/.test(word) ? word.replace(/y$/, "ies") : /(s|x|ch|sh)$/.test(word) ? `${word}es` : `${word}s`);

/** Describes what a cause affects, as in `8 tenants` or `only tenant acme`. */
function describeAffected({ key, count: values, most = [] }) {
  if (number(values) === 1 && most.length) return `only ${key} ${most[0].value}`;
  return `${number(values) ? count(values) : "many"} ${plural(key)}`;
}

/** A time range. The date appears once if both ends are on the same day. */
function timeRange(first, last) {
  const [from, to] = [shortTime(first), shortTime(last)];
  const [day] = from.match(/^\S+ /) ?? [""];
  return !number(first) || from === to ? to : `${from} – ${day && to.startsWith(day) ? to.slice(day.length) : to}`;
}

/** The full text of the last error, and task counts by worker and metadata value. */
function CauseDetails({ cause = "", lastError, lastUuid, values = [], queue, stage }) {
  return html`<pre tabindex="0">${lastError || "The worker reported no error message, or the attempt timed out."}</pre>
    <dl class="facts">${values.map(({ key, most = [] }) => html`<dt>${key}</dt><dd>${most.map(({ value, tasks }, at) => html`${at > 0 && ", "}<a href=${tasksLink(cause, queue, key === "worker" ? { stage, worker: value } : { stage, key, value })}>${value}</a> (${count(tasks)})`)}</dd>`)}</dl>
    <p><a href=${link("task", lastUuid)}>Most recently failed task</a></p>`;
}

function Cause({ one, queue, stage, isAlone, readAt, may, again }) {
  const { cause = "", dead, retried, queues = [], firstTime, lastTime, values = [] } = one;
  const act = (verb, effect, method) => confirmCause({ ...one, stage }, readAt, verb, effect, method);
  const tasks = (amount, filters) => (number(amount) ? html`<a href=${tasksLink(cause, queues.length === 1 ? queues[0].queue : queue, { stage, ...filters })}>${count(amount)}</a>` : "–");
  return html`<tr data-about=${`${queues.slice(0, MAX_NAMED).map(({ queue }) => queue).join(", ")}, ${cause}`}>
    <td class="text"><a href=${isAlone ? tasksLink(cause, queue, { stage }) : causeLink(cause, queue, stage)}>${cause || "No error message (timed out, or none reported)"}</a>${!isAlone && html`<${LastError} ...${one} /><details><summary>Last error</summary><${CauseDetails} ...${one} queue=${queue} stage=${stage} /></details>`}</td>
    <td class=${`n ${number(dead) ? "hot" : ""}`}>${tasks(dead, { stands: "dead" })}</td><td class="n">${tasks(retried, { stands: "not dead" })}</td>
    <td class="name"><${QueueLinks} queues=${queues.map(one => one.queue)} most=${MAX_NAMED} /><${CauseStages} queues=${queues} /></td>
    <td class="name">${values.slice(0, MAX_NAMED).map(describeAffected).join(", ")}</td>
    <td>${timeRange(firstTime, lastTime)}<br /><span class="soft">${ago(lastTime)}</span></td>
    <td>${number(dead) > 0 && html`<${ActionButton} kind="primary" disabled=${!may("operate")} ask=${act("Requeue", REQUEUE.effect, "RequeueTasks")} done=${again}>Requeue</${ActionButton}>
      ${" "}<${ActionButton} kind="danger" disabled=${!may("operate")} ask=${act("Purge", "Purged tasks are canceled permanently.", "CancelTasks")} done=${again}>Purge</${ActionButton}>`}
      ${number(retried) > 0 && html` <${ActionButton} disabled=${!may("operate")} ask=${confirmRequeue({ filter: { queue: queues.length === 1 ? queues[0].queue : undefined, stage, statuses: ["retrying"] }, cause }, REQUEUE)} done=${again}>Requeue retrying</${ActionButton}>`}</td></tr>`;
}

/** Shows the progress of a node that is recounting errors after a restart. */
export const CountingNotice = ({ percent }) => number(percent) < 100 && html`<p class="soft" role="status">This node is still counting errors after starting: ${number(percent)}% of tasks scanned.</p>`;

const PartialScan = ({ percent }) => number(percent) < 100 && html`<p class="soft" role="status">Only the newest ${number(percent)}% of tasks were counted. Actions apply to all tasks of the stage.</p>`;

/** The key resets pagination when the query changes. */
export const DeadLetterQueue = ({ query, may }) => html`<${Causes} key=${JSON.stringify([query.queue, query.stage, query.cause])} queue=${query.queue} stage=${query.stage || undefined} cause=${query.cause} may=${may} />`;

function Causes({ queue = "", stage, cause, may }) {
  const [pages, setPages] = useState([""]);
  const found = usePolled(() => causesOf(queue, stage, cause, pages.at(-1)), [queue, stage, cause, pages], CAUSES_MS);
  const { causes = [], readAt, nextPageToken, causeCount, countedPercent } = found.data ?? {};
  const isAlone = cause !== undefined;
  const turn = pages => { setPages(pages); scrollTo(0, 0); };
  return html`<h2>Dead-letter queue${queue && `: ${queue}`}${stage && `, stage ${stage}`}</h2><${ErrorBanner} error=${found.error} />
    ${queue && stage && html`<${StagePause} ...${{ queue, stage, may }} />`}
    ${found.data && html`<${stage ? PartialScan : CountingNotice} percent=${countedPercent} />`}
    ${causes.length > 0 && html`<${Table} label="Causes" of=${found.of} titles=${["Cause", "#Dead", "#Retrying", "Queues", "Affected", "Failure times", ""]}>${causes.map(one => html`<${Cause} key=${one.cause ?? ""} ...${{ one, queue, stage, isAlone, readAt, may }} again=${found.again} />`)}</${Table}>`}
    ${isAlone && causes.map(one => html`<h3>Last error</h3><${CauseDetails} ...${one} queue=${queue} stage=${stage} /><${LastStackTrace} uuid=${one.lastUuid} />`)}
    ${found.data && !causes.length && html`<p>${isAlone ? "No remaining tasks have this cause." : "No dead tasks."}</p>`}
    <div class="row">${isAlone && html`<a href=${link("dead", "", { queue, stage })}>All causes</a>`}${stage && html`<a href=${link("dead", "", { queue })}>All stages</a>`}
      ${causes.length > 0 && html`<a href=${isAlone ? tasksLink(cause, queue, { stage, stands: "dead" }) : link("tasks", "", { queue, stage, stands: "dead" })}>Filter by function, argument, metadata or time</a>`}
      ${!isAlone && number(causeCount) > PAGE && html`<span class="soft">${count(causeCount)} causes, largest first</span>`}
      ${!isAlone && pages.length > 1 && html`<button type="button" onClick=${() => turn(pages.slice(0, -1))}>Previous page</button>`}
      ${!isAlone && nextPageToken && html`<button type="button" onClick=${() => turn([...pages, nextPageToken])}>Next page</button>`}</div>`;
}

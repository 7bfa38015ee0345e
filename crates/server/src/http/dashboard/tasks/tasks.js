// The task list, with its filters and bulk operations.
import { useState } from "../vendor/preact-htm.js";
import { SLOW_POLL_MS, call, usePolled } from "../core/api.js";
import { ActionButton, Badge, CollapsedOnPhone, ErrorBanner, Table, TaskLink, link, onEnter } from "../core/components.js";
import { ago, count, exactDuration, excerpt, ms, sentence, timestamp } from "../core/format.js";
import { html } from "../core/html.js";
import { usePages } from "../core/navigation.js";
import { findByIdOrKey } from "../core/search.js";
import { StagePause } from "../queues/stage-pauses.js";
import { argumentsOf } from "./arguments.js";
import { REQUEUES, confirmBulk, confirmRequeue } from "./bulk.js";
import { Filter, listOf, metadataQuery, statusOf } from "./filter.js";
import { SubmitTask } from "./forms.js";
import { ScanProgress, useScan } from "./scan.js";
import { ListedStage, isCustomStage } from "./stages.js";
import { ChangeState } from "./state-change.js";
import { FINISHED } from "./status.js";
import { StatusTabs } from "./status-tabs.js";
import { Move, Reschedule } from "./updates.js";

const [MAX_EXCERPT, MAX_LABELS] = [60, 3];
/** Active Job's envelope alone has about 600 bytes. */
const MAX_PAYLOAD_BYTES = 1500;
/** Metadata that is shown separately, or that only programs read. */
const NOT_LABELS = new Set(["function", "traceparent", "tracestate", "corndogs.tick"]);

function Row({ listed, isChosen, choose }) {
  const { task, status, claimTime, runTimeUs, framework } = listed;
  const preview = argumentsOf(task.payload, framework) ?? (!framework && task.payload);
  const labels = Object.entries(task.metadata ?? {}).filter(([key]) => !NOT_LABELS.has(key)).sort();
  const dueInMs = ["scheduled", "retrying"].includes(status) && ms(task.notBefore) - Date.now();
  return html`<tr><td><input type="checkbox" aria-label=${`Select ${task.uuid}`} checked=${isChosen} onChange=${choose} /></td>
    <td><${TaskLink} uuid=${task.uuid} />${task.uniqueKey && html`<div class="soft label">${task.uniqueKey}</div>`}</td><td class="name">${task.queue}<${ListedStage} ...${listed} /></td>
    <td class="name">${task.metadata?.function && html`<div>${task.metadata.function}</div>`}${labels.slice(0, MAX_LABELS).map(([key, value]) => html`<span class="chip label">${key}: ${value}</span>`)}${labels.length > MAX_LABELS && `+${labels.length - MAX_LABELS}`}</td>
    <td><${Badge} status=${status} />${dueInMs > 0 && html`<div title=${timestamp(task.notBefore)}>due in ${exactDuration(dueInMs)}</div>`}${task.worker && html`<div class="soft">${task.worker}</div>`}</td>
    <td class="n">${count(task.priority)}</td><td class="n">${count(task.attempt)}</td><td class="n">${exactDuration(claimTime ? Math.max(1, Date.now() - ms(claimTime)) : runTimeUs / 1000)}</td><td>${ago(task.submitTime)}</td>
    <td class="excerpt">${preview && html`<code>${excerpt(preview, MAX_EXCERPT)}</code>`}${framework?.argumentsMissing && html`<span class="soft">${sentence(framework.argumentsMissing)}</span>`}${task.lastError && html`<p class="error">${task.lastError}</p>`}</td></tr>`;
}

/** Offers the tasks that have the searched argument as metadata. One list cannot contain both. */
function MetadataMatches({ query: { args, ...others } }) {
  const query = { ...others, ...metadataQuery(args) };
  const { data } = usePolled(() => call("ListTasks", { ...listOf(query), pageSize: 1, newestFirst: true }), [args], SLOW_POLL_MS);
  return data?.tasks && html`<p><a href=${link("tasks", "", query)}>Show the tasks that have ${args} as metadata</a></p>`;
}

/** A list is a scan of one status. The indexes also find an id or a key in another status, or among millions of tasks. */
function UnlistedMatches({ text, tasks }) {
  const { data = [] } = usePolled(() => findByIdOrKey(text), [text], SLOW_POLL_MS);
  const unlisted = data.filter(uuid => !tasks.some(({ task }) => task.uuid === uuid));
  return unlisted.length > 0 && html`<p>Other tasks with this id or unique key: ${unlisted.map((uuid, at) => html`${at > 0 && ", "}<${TaskLink} uuid=${uuid} />`)}</p>`;
}

function NoMatches({ query, isFirstPage }) {
  if (!isFirstPage) return html`<p class="soft">No more matching tasks.</p>`;
  const all = link("tasks", "", { ...query, stands: "live and archived" });
  return html`<p class="soft">No matching tasks.
    ${!query.search && " Names must match exactly and are case-sensitive."}
    ${/\d/.test(query.search ?? "") && " To find a part of a number, enclose it in asterisks, as in *471*."}
    ${statusOf(query) === "live" && query.order !== "due" && html` <a href=${all}>Include finished tasks</a>`}</p>`;
}

export function Tasks({ query, may }) {
  const [page, pages, showFirstPage] = usePages();
  const [chosen, setChosen] = useState(new Set());
  const [priority, setPriority] = useState("");
  const [revision, setRevision] = useState(0);
  // Applying the filters recreates the form, so that it matches the listed tasks again after the browser's Back button.
  const [{ isTyped, turn }, setTyped] = useState({ turn: 0 });
  const asked = listOf(query);
  const order = { order: query.order === "due" ? "due_time" : "submit_time", newestFirst: !["oldest first", "due"].includes(query.order) };
  const list = useScan({ ...asked, ...order, withPayload: true, maxPayloadBytes: MAX_PAYLOAD_BYTES }, page);
  const restart = () => { showFirstPage(); list.restart(); };
  const tasks = list.data?.tasks ?? [];
  // Sorting by due time also filters the list.
  const due = query.order === "due" && { statuses: ["scheduled", "retrying"].filter(status => asked.filter.statuses?.includes(status) ?? true) };
  const target = chosen.size ? { filter: { uuids: [...chosen], ...(query.queue && { queue: query.queue }) } } : { ...asked, filter: { ...asked.filter, ...due, isArchived: false } };
  const again = () => { setChosen(new Set()); setRevision(before => before + 1); list.again(); };
  const choose = uuid => setChosen(before => { const after = new Set(before); return after.delete(uuid) ? after : after.add(uuid); });
  const ask = (what, method, how) => confirmBulk(target, what, "", method, how);
  // Edited filters have no effect until they are applied, so a bulk operation would affect other tasks than the form suggests.
  const hasUnappliedFilters = isTyped && !chosen.size;
  const isComplete = !page && !list.data?.nextPageToken && tasks.length > 1;
  // Bulk operations omit the finished tasks that a search has found.
  const omitsFinished = !query.stands && tasks.some(listed => listed.isArchived);
  const total = omitsFinished ? "live " : isComplete ? `${count(tasks.length)} ` : "";
  const hasFinished = query.stands?.includes("archived") || FINISHED.includes(query.stands);
  const isReadOnly = !may("operate") || hasFinished || hasUnappliedFilters || target.filter.statuses?.length === 0;
  const onTyped = isTyped => setTyped(before => ({ isTyped, turn: before.turn + !isTyped }));
  const hasStages = query.stage || tasks.some(({ task }) => isCustomStage(task.stage));
  const showsProgress = (asked.query || list.hasSkipped) && !list.error;
  return html`<div class="title"><h2>Tasks</h2><${SubmitTask} queue=${query.queue} may=${may} /></div>
    <${Filter} key=${turn} query=${query} tasks=${tasks} onTyped=${onTyped} onRepeated=${restart} />
    ${query.queue && query.stage && html`<${StagePause} queue=${query.queue} stage=${query.stage} may=${may} />`}
    <${StatusTabs} query=${query} revision=${revision} isTyped=${isTyped} />
    <${ErrorBanner} error=${list.error} />
    <${CollapsedOnPhone} summary=${`Actions for ${chosen.size ? `${chosen.size} selected` : `all ${total}matching tasks`}`}><div class="row"><span class="soft">${chosen.size ? `${chosen.size} selected` : hasUnappliedFilters ? "Apply the filters first" : `All ${total}matching`}:</span>
      <${ActionButton} kind="danger" disabled=${isReadOnly} ask=${ask("Cancel", "CancelTasks")} done=${again}>Cancel tasks</${ActionButton}>
      ${REQUEUES.map(how => [how.label, confirmRequeue(target, how)]).map(([label, confirm]) => html`<${ActionButton} disabled=${isReadOnly || !confirm} ask=${confirm} done=${again}>${label}</${ActionButton}>`)}
      ${[Reschedule, Move, ...(hasStages ? [ChangeState] : [])].map(Update => html`<${Update} list=${target} disabled=${isReadOnly} done=${again} />`)}
      <label class="inline">Priority<input type="number" value=${priority} onKeyDown=${onEnter} onInput=${event => setPriority(event.target.value)} /></label>
      <${ActionButton} disabled=${isReadOnly || priority === ""} ask=${ask(`Set the priority to ${priority} for`, "UpdateTasks", { priority })} done=${again}>Set priority</${ActionButton}>
      ${query.stands === "live and archived" && may("operate") && html`<a href=${link("tasks", "", { ...query, stands: "live" })}>Show only live tasks to change them</a>`}</div></${CollapsedOnPhone}>
    ${showsProgress && html`<${ScanProgress} scan=${list} onRestart=${restart}
      newestFirst=${order.newestFirst} isFirstPage=${!page} />`}
    ${query.args?.trim() && !query.key && !query.value && html`<${MetadataMatches} query=${query} />`}
    ${asked.query && (list.data || list.hasSkipped) && html`<${UnlistedMatches} text=${query.search.trim()} tasks=${tasks} />`}
    ${list.total.notes.map(note => html`<p class="warning" role="note">${sentence(note)}</p>`)}
    <${Table} label="Tasks" of=${list.of} titles=${["", "Task and key", "Queue", "Function and metadata", "Status and worker", "#Priority", "#Attempts", "#Run time", "Submitted", "Arguments and last error"]}>
      ${tasks.map(listed => html`<${Row} key=${listed.task.uuid} listed=${listed} isChosen=${chosen.has(listed.task.uuid)} choose=${() => choose(listed.task.uuid)} />`)}</${Table}>
    ${list.data && !tasks.length && html`<${NoMatches} query=${query} isFirstPage=${!page} />`}
    ${pages(list.data?.nextPageToken)}`;
}

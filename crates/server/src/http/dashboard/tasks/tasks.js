// The task list, with its filters and bulk operations.
import { useState } from "../vendor/preact-htm.js";
import { call, usePolled } from "../core/api.js";
import { ActionButton, Badge, ErrorBanner, Table, TaskLink, onEnter } from "../core/components.js";
import { ago, count, duration, excerpt, ms, number } from "../core/format.js";
import { html } from "../core/html.js";
import { usePages } from "../core/navigation.js";
import { confirmBulk, confirmRetryNow } from "./bulk.js";
import { Filter, listOf } from "./filter.js";
import { labelsOf, statusOf } from "./status.js";

const [MAX_EXCERPT, MAX_LABELS] = [60, 3];

function Row({ listed, isChosen, choose }) {
  const { task } = listed;
  const [status, labels] = [statusOf(listed), labelsOf(task)];
  return html`<tr><td><input type="checkbox" aria-label=${`Select ${task.uuid}`} checked=${isChosen} onChange=${choose} /></td>
    <td><${TaskLink} uuid=${task.uuid} /></td><td class="name">${task.queue}${task.currentState !== status && html`<div class="soft">${task.currentState}</div>`}</td>
    <td class="name">${task.metadata?.function && html`<div>${task.metadata.function}</div>`}${labels.slice(0, MAX_LABELS).map(([key, value]) => html`<span class="chip label">${key}: ${value}</span>`)}${labels.length > MAX_LABELS && `+${labels.length - MAX_LABELS}`}</td>
    <td><${Badge} status=${status} />${number(listed.claimTime) > 0 && ` for ${duration(Math.max(1, Date.now() - ms(listed.claimTime)))}`}${task.worker && html`<div class="soft">${task.worker}</div>`}</td>
    <td class="n">${count(task.priority)}</td><td class="n">${count(task.attempt)}</td><td>${ago(task.submitTime)}</td>
    <td class="excerpt">${task.payload && html`<code>${excerpt(task.payload, MAX_EXCERPT)}</code>`}${task.lastError && html`<p class="error">${task.lastError}</p>`}</td></tr>`;
}

export function Tasks({ query, may }) {
  const [page, pages] = usePages();
  const [chosen, setChosen] = useState(new Set());
  const [priority, setPriority] = useState("");
  // Applying the filters recreates the form, so that it matches the listed tasks again after the browser's Back button.
  const [{ isTyped, turn }, setTyped] = useState({ turn: 0 });
  const asked = listOf(query);
  const newestFirst = query.order !== "oldest first";
  const list = usePolled(() => call("ListTasks", { ...asked, newestFirst, withPayload: true, maxPayloadBytes: 4 * MAX_EXCERPT, pageToken: page }), [JSON.stringify(asked), newestFirst, page], 5000);
  const tasks = list.data?.tasks ?? [];
  const target = chosen.size ? { filter: { uuids: [...chosen], ...(query.queue && { queue: query.queue }) } } : asked;
  const again = () => { setChosen(new Set()); list.again(); };
  const choose = uuid => setChosen(before => { const after = new Set(before); return after.delete(uuid) ? after : after.add(uuid); });
  const ask = (what, method, how) => confirmBulk(target, tasks => `${what} ${tasks}?`, method, how);
  // Edited filters have no effect until they are applied, so a bulk operation would affect other tasks than the form suggests.
  const hasUnappliedFilters = isTyped && !chosen.size;
  const isReadOnly = !may("operate") || (query.stands ?? "").includes("archived") || hasUnappliedFilters;
  return html`<h2>Tasks</h2>
    <${Filter} key=${turn} query=${query} tasks=${tasks} onTyped=${isTyped => setTyped(before => ({ isTyped, turn: before.turn + !isTyped }))} />
    <${ErrorBanner} error=${list.error} />
    <div class="row"><span class="soft">${chosen.size ? `${chosen.size} selected` : hasUnappliedFilters ? "Apply the filters first" : "All matching"}:</span>
      <${ActionButton} kind="danger" disabled=${isReadOnly} ask=${ask("Cancel", "CancelTasks")} done=${again}>Cancel tasks</${ActionButton}>
      <${ActionButton} disabled=${isReadOnly} ask=${ask("Requeue the dead and in-flight tasks among", "RequeueTasks")} confirm="Requeue tasks" done=${again}>Requeue</${ActionButton}>
      ${tasks.some(listed => statusOf(listed) === "delayed") && html`<${ActionButton} disabled=${isReadOnly} ask=${confirmRetryNow(target)} done=${again}>Retry now</${ActionButton}>`}
      <label class="inline">Priority<input type="number" value=${priority} onKeyDown=${onEnter} onInput=${event => setPriority(event.target.value)} /></label>
      <${ActionButton} disabled=${isReadOnly || priority === ""} ask=${ask(`Set the priority to ${priority} for`, "UpdateTasks", { priority })} done=${again}>Set priority</${ActionButton}></div>
    <${Table} label="Tasks" of=${list.of} titles=${["", "Task", "Queue and state", "Function and labels", "Status and worker", "#Priority", "#Attempts", "Submitted", "Payload and last error"]}>
      ${tasks.map(listed => html`<${Row} key=${listed.task.uuid} listed=${listed} isChosen=${chosen.has(listed.task.uuid)} choose=${() => choose(listed.task.uuid)} />`)}</${Table}>
    ${list.data && !tasks.length && html`<p class="soft">${list.data.nextPageToken ? "No matches among the tasks searched so far." : "No matching tasks. Names must match exactly and are case-sensitive."}</p>`}
    ${pages(list.data?.nextPageToken)}`;
}

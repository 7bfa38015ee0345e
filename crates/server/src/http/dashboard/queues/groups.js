// A queue's scheduling settings: groups, fair scheduling, weights and ordering.
import { useRef } from "../vendor/preact-htm.js";
import { call } from "../core/api.js";
import { ActionButton, Table, link, onEnter } from "../core/components.js";
import { count, countOrDash, number } from "../core/format.js";
import { html } from "../core/html.js";

/** A field for a text setting. */
function Text({ label, value, hint, set, children, done, disabled }) {
  const field = useRef();
  return html`<label>${label}<input ref=${field} autocapitalize="none" defaultValue=${value} placeholder=${hint} onKeyDown=${onEnter} disabled=${disabled} /></label>
    <${ActionButton} run=${() => set(field.current.value.trim())} done=${done} disabled=${disabled}>${children}</${ActionButton}>`;
}

/** Sets a group's weight, which is its share under fair scheduling. */
function Weight({ queue, done, disabled }) {
  const [group, weight] = [useRef(), useRef()];
  const set = () => call("SetQueue", { queue, weights: { [group.current.value]: number(weight.current.value) } });
  return html`<div class="row"><label>Group<input ref=${group} autocapitalize="none" disabled=${disabled} /></label>
    <label>Weight (0 for default)<input ref=${weight} type="number" min="0" max="1000" defaultValue="1" onKeyDown=${onEnter} disabled=${disabled} /></label><${ActionButton} run=${set} done=${done} disabled=${disabled}>Set weight</${ActionButton}></div>`;
}

export function Groups({ queue, settings, groups, hasMore, done, disabled }) {
  const { groupBy = "", fair, weights = {}, orderBy = [], deadStopsOrder, dueOrder } = settings;
  const change = changes => () => call("SetQueue", { queue, ...changes });
  const keys = text => text.split(",").map(key => key.trim());
  const how = fair ? "Fair scheduling is enabled: the next task comes from the group with the fewest running tasks relative to its weight." : "Fair scheduling is disabled: tasks are claimed in the queue's order, regardless of their group.";
  // Groups with a weight are shown even if they have no tasks.
  const idle = Object.keys(weights).filter(name => !groups.some(({ group }) => group === name)).map(group => ({ group }));
  return html`<h3>Groups and ordering</h3>
    <div class="row"><${Text} key=${groupBy} label="Group by metadata key" value=${groupBy} hint="None" set=${groupBy => change({ groupBy })()} ...${{ done, disabled }}>Set grouping</${Text}>
      ${groupBy && html`<${ActionButton} run=${change({ fair: !fair })} ...${{ done, disabled }}>${fair ? "Disable fair scheduling" : "Enable fair scheduling"}</${ActionButton}>`}</div>
    ${groupBy && html`<p class="soft">${how}</p>`}
    ${groups.length + idle.length > 0 && html`<${Table} label="Groups" titles=${["Group", "#Waiting", "#Running", "#Not yet due", fair && "#Weight"].filter(Boolean)}>${[...groups, ...idle].map(({ group, ...tasks }) => html`<tr key=${group}>
      <td><a href=${link("tasks", "", { queue, key: groupBy, value: group })}>${group}</a></td><td class="n">${countOrDash(Math.max(0, number(tasks.waiting) - number(tasks.delayed)))}</td><td class="n">${countOrDash(tasks.inFlight)}</td><td class="n">${countOrDash(tasks.delayed)}</td>${fair && html`<td class="n">${count(weights[group] ?? 1)}</td>`}</tr>`)}</${Table}>
      ${hasMore && html`<p class="soft">Only the largest groups are shown. To see more, run: corndogs queue get ${queue} --max-groups 1000 --largest-first</p>`}`}
    ${fair && html`<${Weight} ...${{ queue, done, disabled }} />`}
    <div class="row"><${Text} key=${orderBy.join()} label="Process in order by metadata keys" value=${orderBy.join(", ")} hint="None" set=${text => change({ orderBy: keys(text) })()} ...${{ done, disabled }}>Set ordering</${Text}>
      ${orderBy.length > 0 && html`<${ActionButton} run=${change({ deadStopsOrder: !deadStopsOrder })} ...${{ done, disabled }}>${deadStopsOrder ? "Skip dead tasks" : "Block on dead tasks"}</${ActionButton}>`}</div>
    ${orderBy.length > 0 && html`<p class="soft">Tasks with the same ${orderBy.join(" and ")} are processed one at a time. ${deadStopsOrder ? "A dead task blocks later ones until it is requeued or purged." : "A dead task does not block later ones."}</p>`}
    <div class="row"><${ActionButton} run=${change({ dueOrder: !dueOrder })} ...${{ done, disabled }}>${dueOrder ? "Order by submit time" : "Order by due time"}</${ActionButton}></div>
    <p class="soft">${dueOrder ? "Retries and scheduled tasks join the queue when they become due." : "Retries and scheduled tasks keep the position of their submit, except those of Celery and Sidekiq."}</p>`;
}

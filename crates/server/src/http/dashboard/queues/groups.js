// A queue's groups, with their task counts and weights.
import { useRef } from "../vendor/preact-htm.js";
import { call } from "../core/api.js";
import { ActionButton, Table, link, onEnter } from "../core/components.js";
import { count, countOrDash, number } from "../core/format.js";
import { html } from "../core/html.js";

/** Sets a group's weight, which is its share under fair scheduling. */
function Weight({ queue, done, disabled }) {
  const [group, weight] = [useRef(), useRef()];
  const set = () => call("SetQueue", { queue, weights: { [group.current.value]: number(weight.current.value) } });
  return html`<div class="row"><label>Group<input ref=${group} autocapitalize="none" disabled=${disabled} /></label>
    <label>Weight (0 for default)<input ref=${weight} type="number" min="0" max="1000" defaultValue="1" onKeyDown=${onEnter} disabled=${disabled} /></label><${ActionButton} run=${set} done=${done} disabled=${disabled}>Set weight</${ActionButton}></div>`;
}

export function Groups({ queue, settings, groups, hasMore, done, disabled }) {
  const { groupBy, fair, weights = {} } = settings;
  const how = fair ? "Fair scheduling is enabled: the next task comes from the group with the fewest running tasks relative to its weight." : "Fair scheduling is disabled: tasks are claimed in the queue's order, regardless of their group.";
  // Groups with a weight are shown even if they have no tasks.
  const idle = Object.keys(weights).filter(name => !groups.some(({ group }) => group === name)).map(group => ({ group }));
  return html`<h3>Groups by ${groupBy}</h3><p class="soft">${how}</p>
    ${groups.length + idle.length > 0 && html`<${Table} label="Groups" titles=${["Group", "#Waiting", "#Running", "#Not yet due", fair && "#Weight"].filter(Boolean)}>${[...groups, ...idle].map(({ group, ...tasks }) => html`<tr key=${group}>
      <td><a href=${link("tasks", "", { queue, key: groupBy, value: group })}>${group}</a></td><td class="n">${countOrDash(Math.max(0, number(tasks.waiting) - number(tasks.delayed)))}</td><td class="n">${countOrDash(tasks.inFlight)}</td><td class="n">${countOrDash(tasks.delayed)}</td>${fair && html`<td class="n">${count(weights[group] ?? 1)}</td>`}</tr>`)}</${Table}>
      ${hasMore && html`<p class="soft">Only the largest groups are shown. To see more, run: corndogs queue get ${queue} --max-groups 1000 --largest-first</p>`}`}
    ${fair && html`<${Weight} ...${{ queue, done, disabled }} />`}`;
}

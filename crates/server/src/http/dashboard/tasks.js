// Lists of tasks, and acts on many.
import { html, useState } from "./preact-htm.js";
import { call, usePolled } from "./api.js";
import { ago, count, excerpt, fixed, instant, isUtc, local } from "./format.js";
import { about, aboutDelayed } from "./many.js";
import { Act, Table, Trouble, link, onEnter } from "./parts.js";
import { usePages } from "./place.js";
import { Suggesting } from "./suggest.js";

const STANDS = { "": {}, waiting: { isInFlight: false, isDelayed: false }, "in flight": { isInFlight: true }, delayed: { isDelayed: true }, archived: { isArchived: true }, "live and archived": { orArchived: true } };
const MOST_SHOWN = 60;

/** The list that an address names. A metadata value without a key may stand at any. */
function listOf({ queue = "", state = "", worker = "", run = "", stands = "", key = "", value = "", error = "", cause = "", from = "", before = "" }) {
  const filter = { queue, currentState: state, worker, run, ...STANDS[stands], ...(key && { metadata: { [key]: value } }), ...(from && { updatedFrom: instant(from) }), ...(before && { updatedBefore: instant(before) }) };
  return { filter, errorPart: error || undefined, cause: cause || undefined, metadataValue: (!key && value) || undefined, isDead: stands === "waiting" ? false : undefined };
}

function Row({ listed, isChosen, choose }) {
  const { task } = listed;
  const stands = listed.isArchived ? "archived" : task.currentState === "dead" ? "dead" : listed.isInFlight ? "in flight" : listed.isDelayed ? "delayed" : "waiting";
  return html`<tr><td><input type="checkbox" aria-label=${`Choose ${task.uuid}`} checked=${isChosen} onChange=${choose} /></td>
    <td><a href=${link("task", task.uuid)}><code>${task.uuid.slice(0, 8)}…${task.uuid.slice(-4)}</code></a></td><td class="name">${task.queue}</td><td class="name">${task.currentState}</td><td>${stands}</td>
    <td class="n">${count(task.priority)}</td><td class="n">${count(task.attempt)}</td><td>${task.worker}</td><td>${ago(task.submitTime)}</td><td class="excerpt">${excerpt(task.payload, MOST_SHOWN)}</td><td class="excerpt">${task.lastError}</td></tr>`;
}

/** What a form's field shows of an address. */
const shown = (name, text = "") => (["from", "before"].includes(name) ? local(instant(text)).replace("–", "") : text.replace(/[\r\n]/g, ""));

/** The address of what a form says. What nobody changed stays as it was: fields lose line breaks and seconds. */
function addressOf(form, query) {
  const typed = Object.entries(Object.fromEntries(new FormData(form)));
  return link("tasks", "", Object.fromEntries(typed.map(([name, text]) => {
    if (text === shown(name, query[name])) return [name, query[name]];
    return [name, ["from", "before"].includes(name) ? fixed(instant(text)) : text];
  })));
}

function Filter({ query, tasks, onTyped }) {
  const some = (name, label) => html`<${Suggesting} name=${name} label=${label} value=${query[name] ?? ""} tasks=${tasks} />`;
  const field = (name, label, more) => html`<label key=${name + isUtc()}>${label}<input name=${name} autocapitalize="none" spellcheck=${false} defaultValue=${shown(name, query[name])} ...${more} /></label>`;
  const hasMore = ["run", "key", "value", "cause", "from", "before"].some(name => query[name]);
  const show = event => { event.preventDefault(); onTyped(false); location.hash = addressOf(event.target, query); };
  return html`<form class="row" onSubmit=${show} onInput=${() => onTyped(true)}>${some("queue", "Queue")}${some("state", "State")}${some("worker", "Worker")}${field("error", "Error", { placeholder: "a part of it" })}
    <label>Stands<select name="stands">${Object.keys(STANDS).map(name => html`<option value=${name} selected=${name === (query.stands ?? "")}>${name || "live"}</option>`)}</select></label>
    <label>Order<select name="order"><option value="">newest first</option><option selected=${query.order === "oldest first"}>oldest first</option></select></label>
    <details open=${hasMore}><summary>More</summary><div class="row">${some("run", "Run")}${some("key", "Metadata key")}${some("value", "and its value")}${field("cause", "Whole error, * for what differs")}${field("from", "Changed from", { type: "datetime-local" })}${field("before", "and before", { type: "datetime-local" })}</div></details>
    <button>Show</button></form>`;
}

export function Tasks({ query, may }) {
  const [page, pages] = usePages("tasks");
  const [chosen, setChosen] = useState(new Set());
  const [priority, setPriority] = useState("");
  // Each time that somebody presses Show, the form begins anew: behind the browser's Back, it says again what is listed.
  const [{ isTyped, turn }, setTyped] = useState({ turn: 0 });
  const asked = listOf(query);
  const newestFirst = query.order !== "oldest first";
  const list = usePolled(() => call("ListTasks", { ...asked, newestFirst, withPayload: true, maxPayloadBytes: 4 * MOST_SHOWN, pageToken: page }), [asked, newestFirst, page], 5000);
  const tasks = list.data?.tasks ?? [];
  const target = chosen.size ? { filter: { uuids: [...chosen], ...(query.queue && { queue: query.queue }) } } : asked;
  const again = () => { setChosen(new Set()); list.again(); };
  const choose = uuid => setChosen(before => { const after = new Set(before); return after.delete(uuid) ? after : after.add(uuid); });
  const ask = (what, method, how) => about(target, tasks => `${what} ${tasks}?`, method, how);
  // What is typed is no filter before it is shown: an act would take other tasks than those.
  const isUnclear = isTyped && !chosen.size;
  const isFixed = !may("operate") || (query.stands ?? "").includes("archived") || isUnclear;
  return html`<h2>Tasks</h2>
    <${Filter} key=${turn} query=${query} tasks=${tasks} onTyped=${isTyped => setTyped(before => ({ isTyped, turn: before.turn + !isTyped }))} />
    <${Trouble} error=${list.error} />
    <div class="row"><span class="soft">${chosen.size ? `${chosen.size} chosen` : isUnclear ? "Press Show first" : "All that fit"}:</span>
      <${Act} disabled=${isFixed} ask=${ask("Cancel", "CancelTasks")} done=${again}>Cancel</${Act}>
      <${Act} disabled=${isFixed} ask=${ask("Requeue those that are dead or in flight, of", "RequeueTasks")} done=${again}>Requeue</${Act}>
      ${tasks.some(listed => listed.isDelayed) && html`<${Act} disabled=${isFixed} ask=${aboutDelayed(target)} done=${again}>Try now</${Act}>`}
      <label>Priority<input type="number" value=${priority} onKeyDown=${onEnter} onInput=${event => setPriority(event.target.value)} /></label>
      <${Act} disabled=${isFixed || priority === ""} ask=${ask(`Set the priority ${priority} for`, "UpdateTasks", { priority })} done=${again}>Set priority</${Act}></div>
    <${Table} label="Tasks" of=${list.of} titles=${["", "task", "queue", "state", "stands", "#priority", "#attempts", "worker", "submitted", "payload", "last error"]}>
      ${tasks.map(listed => html`<${Row} key=${listed.task.uuid} listed=${listed} isChosen=${chosen.has(listed.task.uuid)} choose=${() => choose(listed.task.uuid)} />`)}</${Table}>
    ${list.data && !tasks.length && html`<p class="soft">${list.data.nextPageToken ? "None among those that were searched." : "No task fits. Names must match exactly, capitals too."}</p>`}
    ${pages(list.data?.nextPageToken)}`;
}

// Runs bulk operations, and shows their progress, a stop button and their outcome.
import { render, useEffect, useState } from "../vendor/preact-htm.js";
import { call, usePolled } from "../core/api.js";
import { count, shortTime } from "../core/format.js";
import { html } from "../core/html.js";
import { callerName, describeOutcome, findRecord, operationName } from "../cluster/audit.js";

/** The batch size. The user can stop an operation between batches. */
const BATCH_SIZE = 1000;
const REFRESH_MS = 5000;

/** The operations started on this page, and those from earlier pages that are still running. */
const operations = Object.assign(new EventTarget(), { all: [] });
const changed = () => operations.dispatchEvent(new Event("change"));
/** `crypto.randomUUID` is not available on pages served over plain HTTP. */
const newId = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), byte => byte.toString(16).padStart(2, "0")).join("");

const isEmpty = value => value === "" || JSON.stringify(value) === "{}";

/** Each item, and whether it is the last one. The audit trail marks an operation as interrupted if an announced call never comes. */
async function* withLast(items) {
  let previous;
  for await (const item of items) {
    if (previous) yield [previous, false];
    previous = item;
  }
  if (previous) yield [previous, true];
}

/** Applies one bulk operation to the tasks of these filters, in batches. It continues if the user navigates to another page. */
export async function runBulkOperation({ method, how, statuses, about, tasks, includeInFlight }, filters) {
  const name = operationName(method, { target: { filter: { statuses } }, due_time: how.dueTime, new_queue: how.newQueue });
  const act = { id: newId(), name, about, tasks, changed: 0, droppedNotices: 0, skipped: new Map(), place: place() };
  show(act);
  try {
    for await (const [filter, isLast] of withLast(filters)) {
      let pageToken = "";
      do {
        if (act.isStopped) return;
        // The server rejects empty fields, and the user has confirmed the number of tasks that the filter selects.
        const conditions = Object.fromEntries(Object.entries(filter).filter(([, value]) => !isEmpty(value)));
        const target = { filter: conditions, everything: !filter.uuids, pageToken, includeInFlight, maxTasks: filter.uuids ? undefined : BATCH_SIZE, act: { id: act.id, about, continues: !isLast || !filter.uuids } };
        const answer = await call(method, { target, ...how });
        act.changed += Number(answer.changed ?? 0);
        act.droppedNotices += Number(answer.droppedNotices ?? 0);
        for (const [reason, tasks] of Object.entries(answer.skipped ?? {})) act.skipped.set(reason, (act.skipped.get(reason) ?? 0) + Number(tasks));
        pageToken = answer.nextPageToken ?? "";
        changed();
      } while (pageToken);
    }
  } catch (error) {
    act.error = error;
    throw error;
  } finally {
    act.isOver = true;
    changed();
  }
}

const place = () => location.hash.split("?")[0];

function Running({ act }) {
  const stop = () => { act.isStopped = true; changed(); };
  const doing = { cancel: "Canceling", requeue: "Requeuing", move: "Moving", reschedule: "Rescheduling" }[act.name] ?? "Updating";
  return html`<span>${doing}… ${count(act.changed)}${act.tasks > 0 && ` of ${count(act.tasks)}`} <span class="soft">(${act.about})</span></span>
    ${act.tasks > 0 && html`<progress max=${act.tasks} value=${act.changed} aria-label="Progress" />`}
    <button type="button" disabled=${act.isStopped} onClick=${stop}>${act.isStopped ? "Stopping…" : "Stop"}</button>`;
}

/** The audit log has the tasks' current status. A user who may not read it sees only the number of changed tasks. */
function Done({ act }) {
  const { data } = usePolled(() => findRecord(act.id), [act.id], REFRESH_MS);
  const fragments = describeOutcome(act.name, data ?? act);
  const skipped = [...act.skipped].map(([reason, tasks]) => html`; <span class="warning">${count(tasks)} skipped: ${reason}</span>`);
  const pending = act.droppedNotices > 0 && html`; <span class="warning">${count(act.droppedNotices)} stay PENDING in Celery, because the server had no space for their notices</span>`;
  const cut = act.error ? `, then failed: ${act.error.message}` : act.isStopped ? ", then stopped" : "";
  return html`<span><b>${fragments}</b>${cut}${skipped}${pending} <span class="soft">(${act.about})${data && ` · ${callerName(data)}, ${shortTime(data.time)}`}</span></span>`;
}

function Tray() {
  const [, draw] = useState(0);
  useEffect(() => {
    const again = () => draw(turn => turn + 1);
    const leave = () => { operations.all = operations.all.filter(act => !act.isOver || act.place === place()); again(); };
    operations.addEventListener("change", again);
    addEventListener("hashchange", leave);
    again();
    return () => { operations.removeEventListener("change", again); removeEventListener("hashchange", leave); };
  }, []);
  return operations.all.length > 0 && html`<ul class="receipts" role="status">${operations.all.map(act => html`<li key=${act.id}>${act.isOver ? html`<${Done} act=${act} />` : html`<${Running} act=${act} />`}</li>`)}</ul>`;
}

let tray;

/** Operations outlive their rows and their page, so they are shown in a tray below the page. */
function show(act) {
  operations.all = [...operations.all, act];
  if (!tray) {
    tray = document.createElement("aside");
    tray.ariaLabel = "Bulk operations";
    document.body.append(tray);
    render(html`<${Tray} />`, tray);
    // Closing the window would interrupt a running operation.
    addEventListener("beforeunload", event => operations.all.some(one => !one.isOver) && event.preventDefault());
  }
  changed();
}

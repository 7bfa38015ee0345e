// The list of schedules, and the form for a new one.
import { useRef, useState } from "../vendor/preact-htm.js";
import { call, usePolled } from "../core/api.js";
import { ActionButton, Badge, ErrorBanner, Table, TaskLink, link, onEnter } from "../core/components.js";
import { ago, base64Of, countOrDash, counted, exactDuration, number, shortTime, timestamp } from "../core/format.js";
import { html } from "../core/html.js";
import { seesTasks } from "../core/monitor-role.js";
import { Content } from "../tasks/content.js";

/** A schedule's upcoming run times, fetched when the user expands them. */
function NextRuns({ schedule }) {
  const [ticks, setTicks] = useState([]);
  const poll = async event => { if (event.target.open) setTicks((await call("GetSchedule", { name: schedule.name, ticks: 5 })).schedule?.nextTicks ?? []); };
  return html`<details onToggle=${poll}><summary>${timestamp(schedule.nextTick)}</summary>${ticks.slice(1).map(tick => html`<div>${timestamp(tick)}</div>`)}</details>`;
}

function LastOutcome({ recent: [last] = [], consecutiveFailures, failedAttempts, lastTaskUuid, lastTick }) {
  const { taskUuid = lastTaskUuid, time = lastTick, status, isManual } = last ?? {};
  return !taskUuid && !last ? "–" : html`${status && html`<${Badge} status=${status} /> `}<a href=${taskUuid && link("task", taskUuid)}>${ago(time)}</a>${isManual && html`<div class="soft">triggered manually</div>`}
    ${(consecutiveFailures || failedAttempts) && html`<div class="hot">${consecutiveFailures ? counted(consecutiveFailures, "failed task") : counted(failedAttempts, "failed attempt")} in a row</div>`}`;
}

/** A schedule's recent tasks, and the task that it submits. */
function Details({ name, declaredBy, author, recent = [], task = {} }) {
  const facts = [...[["Declared by", declaredBy], ["Author", author]].filter(([, value]) => value), ["Priority", task.priority ?? 0], ["Unique key", task.uniqueKey ?? "none"], ["Maximum attempts", task.maxAttempts ?? "default"], ...Object.entries(task.metadata ?? {}).filter(([key]) => key !== "corndogs.owner").sort()];
  return html`<h3>Recent tasks</h3><${Table} label="Recent tasks" titles=${["Task", "Time", "Trigger", "Status", "#Run time", "Last error"]}>${recent.map(one => html`<tr key=${one.taskUuid ?? one.time}>
      <td><${TaskLink} uuid=${one.taskUuid} /></td><td>${timestamp(one.time)}</td><td>${one.isManual ? "manual" : "tick"}</td><td><${Badge} status=${one.status ?? "unknown"} /></td>
      <td class="n">${exactDuration(one.runTimeUs / 1000)}</td><td class="text error">${one.lastError}</td></tr>`)}</${Table}>
    ${seesTasks(task.queue) ? html`<p><a href=${link("tasks", "", { key: "corndogs.schedule", value: name, stands: "live and archived" })}>Show all tasks</a></p>
    <h3>Task options</h3><dl class="facts card">${facts.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl><${Content} title="Payload" base64=${task.payload} />` : html`<p class="soft">The payload, options and errors of its tasks require the role read.</p>`}`;
}

function Schedule({ schedule, may, again }) {
  const [cron, setCron] = useState(null);
  // Read the schedule again: it may have changed since the page loaded it.
  const put = change => async () => {
    const { schedule: now } = await call("GetSchedule", { name: schedule.name });
    if (!now) throw new Error("the schedule has been deleted");
    const { name, cron, timeZone, paused, missed, task } = now;
    await call("PutSchedule", { name, cron, timeZone, paused, missed, task, declaredBy: "unchanged", ...change });
  };
  const isReadOnly = !may("operate");
  const skipped = number(schedule.lastSkipped) > 0 && html`<div class="soft">${shortTime(schedule.lastSkipped)}${schedule.skipReason && `: ${schedule.skipReason}`}</div>`;
  return html`<tr><td><a href=${link("schedules", schedule.name)}>${schedule.name}</a>${schedule.paused && html`<span class="chip hot">paused</span>`}</td>
    <td><input class="cron" aria-label=${`Cron expression for ${schedule.name}`} value=${cron ?? schedule.cron} onInput=${event => setCron(event.target.value)} onKeyDown=${onEnter} disabled=${isReadOnly} />
      ${cron !== null && cron !== schedule.cron && html`<${ActionButton} kind="primary" run=${put({ cron })} done=${() => { setCron(null); again(); }}>Save</${ActionButton}>`}<div class="soft">${schedule.timeZone || "UTC"}</div></td>
    <td><a href=${link("queue", schedule.task?.queue)}>${schedule.task?.queue}</a><div class="soft">${schedule.task?.metadata?.function}</div></td><td><${NextRuns} schedule=${schedule} /></td>
    <td class="name"><${LastOutcome} ...${schedule} /></td><td>${ago(schedule.lastSuccess)}</td><td class="n">${countOrDash(schedule.submitted)}</td><td class="n">${number(schedule.skipped) > 0 && html`<span title="Ticks missed together count as one">at least </span>`}${countOrDash(schedule.skipped)}${skipped}</td>
    <td><${ActionButton} disabled=${isReadOnly} run=${() => call("RunSchedule", { name: schedule.name })} ask=${async () => `Trigger the schedule ${schedule.name} now? This submits its task to the queue ${schedule.task?.queue}.`} done=${again}>Trigger</${ActionButton}> <${ActionButton} disabled=${isReadOnly} run=${put({ paused: !schedule.paused })} done=${again}>${schedule.paused ? "Resume" : "Pause"}</${ActionButton}>
      ${" "}<${ActionButton} kind="danger" disabled=${isReadOnly} run=${() => call("DeleteSchedule", { name: schedule.name })} ask=${async () => `Delete the schedule ${schedule.name}? Tasks that it has already submitted are kept.`} confirm="Delete schedule" dismiss="Keep it" done=${again}>Delete</${ActionButton}></td></tr>`;
}

function NewSchedule({ may, again }) {
  const form = useRef();
  const put = async () => {
    const { name, cron, timeZone, queue, handler, payload } = Object.fromEntries(new FormData(form.current));
    if ((await call("GetSchedule", { name })).schedule) throw new Error(`the schedule ${name} already exists`);
    await call("PutSchedule", { name, cron, timeZone, declaredBy: "command", task: { queue, payload: base64Of(payload), ...(handler && { metadata: { function: handler } }) } });
    form.current.reset();
  };
  const field = (name, label, hint) => html`<label>${label}<input name=${name} placeholder=${hint} /></label>`;
  return html`<form class="row card" ref=${form} onSubmit=${event => event.preventDefault()} onKeyDown=${event => event.key === "Enter" && event.target.name && form.current.querySelector("button").click()}>${field("name", "New schedule name", "nightly")}${field("cron", "Cron expression", "0 3 * * *")}${field("timeZone", "Time zone", "UTC")}${field("queue", "Queue", "default")}${field("handler", "Function", "Optional")}${field("payload", "Payload", "")}
    <${ActionButton} kind="primary" disabled=${!may("operate")} run=${put} done=${again}>Create</${ActionButton}></form>`;
}

/** All schedules, or the one named in the URL. */
export function Schedules({ name, may }) {
  const [after, setAfter] = useState("");
  const one = async () => ({ schedules: [(await call("GetSchedule", { name })).schedule].filter(Boolean) });
  const list = usePolled(() => (name ? one() : call("ListSchedules", { after })), [name, after], 5000);
  const schedules = list.data?.schedules ?? [];
  return html`<h2>${name ? `Schedule ${name}` : "Schedules"}</h2><${ErrorBanner} error=${list.error} />
    <${Table} label="Schedules" of=${list.of} titles=${["Name", "Cron expression", "Queue and function", "Next tick", "Last outcome", "Last success", "#Submitted", "#Skipped", ""]}>${schedules.map(schedule => html`<${Schedule} key=${schedule.name} schedule=${schedule} may=${may} again=${list.again} />`)}</${Table}>
    ${list.data && !schedules.length && html`<p class="soft">${name ? "This schedule does not exist." : "No schedules yet. Celery beat's schedules are not listed here."}</p>`}
    ${name ? html`${schedules.map(Details)}<div class="row"><a href=${link("schedules")}>All schedules</a></div>` : html`<${NewSchedule} may=${may} again=${list.again} />`}
    ${list.data?.more && html`<div class="row"><button type="button" onClick=${() => setAfter(schedules.at(-1).name)}>Next page</button></div>`}`;
}

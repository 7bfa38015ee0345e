// The page of one task: its attempts, lease and payload, and the tasks before and after it.
import { useEffect, useState } from "../vendor/preact-htm.js";
import { ApiError, call, usePolled } from "../core/api.js";
import { ActionButton, Badge, ErrorBanner, Table, link, onEnter } from "../core/components.js";
import { ago, base64Of, count, duration, ms, number, timestamp } from "../core/format.js";
import { html } from "../core/html.js";
import { Parts } from "../workflows/run.js";
import { Content, StackTrace } from "./content.js";
import { ExternalLinks } from "./external-links.js";
import { statusOf } from "./status.js";
import { Steps } from "./steps.js";
import { WaitReasons } from "./wait-reasons.js";

/** A task's attempts, each with its wait time, run time and outcome. */
export function attempts(transitions) {
  const found = [];
  let claimableFrom = 0;
  for (const one of transitions) {
    const at = ms(one.time);
    const open = found.at(-1);
    if (one.kind === "claimed") {
      found.push({ attempt: one.attempt, worker: one.worker, waited: claimableFrom && at - claimableFrom, claimed: at });
    } else if (open && !open.end && one.attempt === open.attempt && one.kind !== "canceling") {
      Object.assign(open, { end: one.kind, worked: at - open.claimed, error: one.error, operator: one.operator });
    }
    claimableFrom = at;
  }
  return found;
}

/** Describes an attempt's declared costs and the last attempt's actual usage, by unit. */
const costs = ({ costs = {}, used = {} }) => Object.keys({ ...costs, ...used }).map(unit => `${unit in costs ? `up to ${count(costs[unit])} ` : ""}${unit}${unit in used ? `, ${count(used[unit])} used` : ""}`).join("; ");

/** Lets a user complete a waiting task in place of a worker, as for an approval. The first result wins. */
function ManualResult({ task, done }) {
  const [text, setText] = useState("");
  const { uuid, queue, currentState } = task;
  const answer = async () => {
    const { task: ended } = await call("CompleteTask", { uuid, queue, currentState, result: base64Of(text) });
    if (!ended) throw new ApiError("failed_precondition", "Nothing was done: the task is no longer waiting. Another user or worker got to it first, or it has expired.");
  };
  return html`<div class="row"><label>Result<input value=${text} onKeyDown=${onEnter} onInput=${event => setText(event.target.value)} /></label><${ActionButton} kind="primary" run=${answer} done=${done}>Complete with this result</${ActionButton}></div>`;
}

/** The progress that the worker has reported. */
function Progress({ done, total, text }) {
  const [all, some] = [number(total), number(done)];
  const numbers = (all || some) && `${count(some)}${all ? ` of ${count(all)}` : ""}`;
  return html`${all > 0 && html`<progress value=${some} max=${all} aria-label="Progress" /> `}${[numbers, text].filter(Boolean).join(", ")}`;
}

function Lease({ until }) {
  const [, tick] = useState(0);
  useEffect(() => { const timer = setInterval(() => tick(turn => turn + 1), 1000); return () => clearInterval(timer); }, []);
  const left = ms(until) - Date.now();
  return left > 0 ? `${duration(left)} left` : "expired";
}

/** The first cancellation lets a handler clean up. A second one is forced. */
function CancelButton({ task: { uuid, queue, attempt, stepCount, isCanceling }, leaseWarning, done, disabled }) {
  const cleanup = number(stepCount) ? " If its handler handles cancellation, the task continues until it has cleaned up." : "";
  const ask = async () => (isCanceling ? `Archive this task now? Its handler will not finish cleaning up.${leaseWarning}` : `Permanently cancel this task in the queue ${queue}?${leaseWarning}${cleanup}`);
  const run = () => call("CancelTask", { uuid, queue, attempt, force: isCanceling });
  return html`<${ActionButton} kind="danger" dismiss="Keep it" ...${{ run, ask, done, disabled }}>${isCanceling ? "Force cancel" : "Cancel task"}</${ActionButton}>`;
}

export function Task({ name: uuid, may }) {
  const found = usePolled(() => call("GetTask", { uuid, explain: true }), [uuid]);
  const past = usePolled(() => call("GetTaskHistory", { uuid }), [uuid]);
  const { task, waiting, result, resultMissing, ...status } = found.data ?? {};
  if (!task) return html`<h2>Task</h2><${ErrorBanner} error=${found.error} />${found.data && html`<p>The task ${uuid} was not found.</p>`}`;
  const again = () => { found.again(); past.again(); };
  const [filter, one] = [{ uuids: [uuid], queue: task.queue }, { uuid, queue: task.queue, attempt: task.attempt }];
  const lose = status.isInFlight ? ` It is running on ${task.worker || "an unnamed worker"}, which will lose its lease.` : "";
  const claim = (past.data?.transitions ?? []).filter(one => one.kind === "claimed").at(-1);
  const by = (past.data?.transitions ?? []).filter(one => one.operator).at(-1);
  const facts = [
    task.metadata?.function && ["Function", html`<a href=${link("tasks", "", { queue: task.queue, function: task.metadata.function })}>${task.metadata.function}</a>`],
    ["Queue", html`<a href=${link("queue", task.queue)}>${task.queue}</a>`], ["State", `${task.currentState}${status.isArchived ? ", archived" : ""}`],
    task.isCanceling && ["Cancellation", "requested; the task stays live until its handler has cleaned up"],
    ["Submitted", `${timestamp(task.submitTime)}, ${ago(task.submitTime)}`],
    waiting && task.currentState === "dead" && ["Waiting because", "it is in the dead-letter queue; requeue or cancel it"],
    waiting && task.currentState !== "dead" && ["Waiting because", html`<${WaitReasons} task=${task} waiting=${waiting} />`],
    waiting?.behindUuid && ["Waiting for", html`<a href=${link("task", waiting.behindUuid)}>${waiting.behindUuid}</a>, which has the same unique key`],
    waiting && number(task.startBy) && !number(task.attempt) && ["Expires", `${timestamp(task.startBy)}, unless a worker claims it first`],
    task.progress && ["Progress", html`<${Progress} ...${task.progress} />`],
    status.isInFlight && ["Running on", html`${task.worker || "an unnamed worker"}${claim && ` since ${timestamp(claim.time)}, ${duration(Math.max(1, Date.now() - ms(claim.time)))}`}; lease: ${number(task.expiresAt) ? html`<${Lease} until=${task.expiresAt} />` : "never expires"}`],
    (task.costs || task.used) && ["Costs", costs(task)],
    ["Priority", count(task.priority)], number(task.maxAttempts) && ["Attempts", `${count(task.attempt)}; dead after ${count(task.maxAttempts)} ${number(task.maxAttempts) === 1 ? "failure" : "failures"}`],
    by && [`${by.kind[0].toUpperCase()}${by.kind.slice(1)} by`, `${by.operator}, ${ago(by.time)}`],
    status.previousUuid && ["Previous task", html`<a href=${link("task", status.previousUuid)}>${status.previousUuid}</a>`],
    status.nextUuid && ["Next task", html`<a href=${link("task", status.nextUuid)}>${status.nextUuid}</a>`],
    task.run && ["Run", html`<a href=${link("run", task.run)}>${task.run}</a>`],
    task.uniqueKey && ["Unique key", task.uniqueKey], task.lastError && ["Last error", task.lastError],
    ...Object.entries(task.metadata ?? {}).filter(([key]) => key !== "function").sort(),
  ].filter(Boolean);
  return html`<div class="title"><h2>${uuid}</h2><${Badge} status=${statusOf(found.data)} />${task.isCanceling && html`<${Badge} status="canceling" />`}</div><${ErrorBanner} error=${found.error} />
    <div class="row"><${CancelButton} task=${task} leaseWarning=${lose} disabled=${status.isArchived || !(may("work") || may("submit"))} done=${again} />
      <${ActionButton} kind=${task.currentState === "dead" ? "primary" : ""} disabled=${status.isArchived || status.isSuspended || !may("operate")} run=${() => call("RequeueTasks", { target: { filter, includeInFlight: status.isInFlight } })} ask=${async () => `Requeue this task? It becomes available with its full number of attempts.${lose}`} confirm="Requeue task" done=${again}>Requeue</${ActionButton}>
      <${ActionButton} kind="danger" disabled=${!status.isInFlight || !may("work")} run=${() => call("FailTask", { ...one, message: "failed by an operator" })} ask=${async () => "Fail the current attempt? The worker will lose its lease."} done=${again}>Fail attempt</${ActionButton}>
      <${ExternalLinks} task=${task} hasEnded=${status.isArchived || task.currentState === "dead"} /></div>
    ${waiting && task.keepResult && !status.isSuspended && task.currentState !== "dead" && may("work") && html`<${ManualResult} task=${task} done=${again} />`}
    <dl class="facts card">${facts.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>
    <${StackTrace} details=${status.errorDetails} /><${Steps} ...${{ task, status, may }} done=${again} />
    ${resultMissing && html`<p class="bar">The result is not available: ${resultMissing}</p>`}${result != null && html`<${Content} title="Result" base64=${result} />`}
    ${task.join && !status.isArchived && html`<${Parts} uuid=${uuid} join=${task.join} />`}
    <h3>Attempts</h3>
    <${Table} label="Attempts" titles=${["#Attempt", "Worker", "Claimed", "#Wait time", "#Run time", "Outcome", "Error"]}>${attempts(past.data?.transitions ?? []).map(one => html`<tr key=${one.attempt}>
      <td class="n">${one.attempt}</td><td>${one.worker}</td><td>${timestamp(one.claimed * 1e6)}</td><td class="n">${duration(one.waited)}</td><td class="n">${duration(one.worked)}</td><td>${one.end?.replace("_", " ") ?? "running"}${one.operator && `, by ${one.operator}`}</td><td class="text">${one.error}</td></tr>`)}</${Table}>
    ${number(past.data?.dropped) > 0 && html`<p class="soft">${count(past.data.dropped)} older history entries are no longer retained.</p>`}
    ${status.isArchived && !task.payload ? html`<h3>Payload</h3><p class="soft">Payloads are not retained after a task finishes.</p>` : html`<${Content} title="Payload" base64=${task.payload} />`}`;
}

// The page of one task: its error, log, payload and attempts, and the tasks before and after it.
import { useEffect, useMemo, useState } from "../vendor/preact-htm.js";
import { ApiError, SLOW_POLL_MS, call, usePolled } from "../core/api.js";
import { ActionButton, Badge, ErrorBanner, Table, link, onEnter } from "../core/components.js";
import { ago, base64Of, count, counted, exactDuration, formatSeconds, ms, number, sentence, timestamp } from "../core/format.js";
import { html } from "../core/html.js";
import { Parts } from "../workflows/run.js";
import { argumentsOf } from "./arguments.js";
import { REQUEUES, confirmRequeue } from "./bulk.js";
import { RUNNING_WARNING } from "./celery.js";
import { Content } from "./content.js";
import { ExternalLinks } from "./external-links.js";
import { EditPayload, Rerun } from "./forms.js";
import { LastError } from "./last-error.js";
import { TaskLog } from "./log.js";
import { StagePath } from "./stage-path.js";
import { StageLink, isCustomStage } from "./stages.js";
import { ChangeState } from "./state-change.js";
import { Steps } from "./steps.js";
import { Move, Reschedule } from "./updates.js";
import { WaitReasons } from "./wait-reasons.js";

/** A task's attempts, each with its wait time, run time and outcome. Only the latest due time is stored, so some wait times are upper bounds. */
export function attempts(transitions, due) {
  const found = [];
  let claimableFrom = 0;
  for (const one of transitions) {
    const at = ms(one.time);
    const open = found.at(-1);
    if (one.kind === "claimed") {
      const isUpperBound = due > at || (open?.end === "suspended" && due < claimableFrom);
      if (due <= at) claimableFrom = Math.max(claimableFrom, due);
      found.push({ attempt: one.attempt, worker: one.worker, isUpperBound, waited: claimableFrom && at - claimableFrom, claimed: at });
    } else if (open && !open.end && one.attempt === open.attempt && one.kind !== "canceling") {
      Object.assign(open, { end: one.kind, worked: at - open.claimed, error: one.error, operator: one.operator });
    }
    claimableFrom = at;
  }
  return found;
}

/** Describes an attempt's declared costs and the last attempt's actual usage, by unit. */
const costs = ({ costs = {}, used = {} }) => Object.keys({ ...costs, ...used }).map(unit => `${unit in costs ? `up to ${count(costs[unit])} ` : ""}${unit}${unit in used ? `, ${count(used[unit])} used` : ""}`).join("; ");

/** A task that has left the state on the page is like one that has finished: the call changes nothing. */
function emptyIfMismatched(error) {
  if (error.code === "failed_precondition") return {};
  throw error;
}

/** Lets a user complete a waiting task in place of a worker, as for an approval. The first result wins. */
function ManualResult({ task, done }) {
  const [text, setText] = useState("");
  const { uuid, queue, currentState } = task;
  const answer = async () => {
    const { task: ended } = await call("CompleteTask", { uuid, queue, currentState, result: base64Of(text) }).catch(emptyIfMismatched);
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
  return left > 0 ? `${exactDuration(left)} left` : "expired";
}

/** The first cancellation lets a handler clean up. A second one is forced. */
function CancelButton({ task: { uuid, queue, currentState, attempt, stepCount, isCanceling, metadata }, leaseWarning, done, disabled }) {
  const cleanup = number(stepCount) ? " If its handler handles cancellation, the task continues until it has cleaned up." : "";
  const ask = async () => (isCanceling ? `Archive this task now? Its handler will not finish cleaning up.${leaseWarning}` : `Permanently cancel this task in the queue ${queue}?${leaseWarning}${cleanup}`);
  // With an attempt, the server could take the call for the worker's own, and would not notify Celery.
  const seen = metadata?.celery_id ? {} : { attempt, currentState };
  const run = async () => {
    const { task } = await call("CancelTask", { uuid, queue, ...seen, force: isCanceling });
    if (!task) throw new ApiError("failed_precondition", "Nothing was done: the task has finished or changed its state.");
  };
  return html`<${ActionButton} kind="danger" dismiss="Keep it" ...${{ run, ask, done, disabled }}>${isCanceling ? "Force cancel" : "Cancel task"}</${ActionButton}>`;
}

function Actions({ found: { task, status, isArchived, isInFlight, isPayloadKept, framework }, may, done }) {
  if (isArchived) return html`<${Rerun} ...${{ task, framework, isPayloadKept, may }} />`;
  const { uuid, queue, attempt, worker } = task;
  const lose = isInFlight ? ` It is running on ${worker || "an unnamed worker"}, which will lose its lease.${framework ? RUNNING_WARNING : ""}` : "";
  const requeue = REQUEUES.find(({ statuses }) => statuses.includes(status));
  const update = { list: { filter: { uuids: [uuid], queue } }, disabled: !may("operate"), done };
  const fail = () => call("FailTask", { uuid, queue, attempt, message: "failed by an operator" });
  return html`<${CancelButton} task=${task} leaseWarning=${lose} disabled=${!(may("work") || may("submit"))} done=${done} />
    ${requeue && html`<${ActionButton} kind=${status === "dead" ? "primary" : ""} disabled=${!may("operate")} ask=${confirmRequeue({ filter: { uuids: [uuid], queue, attempt, statuses: [status] } }, requeue)} done=${done}>${isInFlight ? requeue.verb : requeue.label}</${ActionButton}>`}
    ${!["running", "dead", "suspended"].includes(status) && html`<${Reschedule} due=${task.notBefore} ...${update} />`}${!isInFlight && html`<${Move} ...${update} />`}${!isInFlight && isCustomStage(task.stage) && html`<${ChangeState} ...${update} />`}
    ${status === "dead" ? html`<${EditPayload} ...${{ task, framework, may, done }} />` : html`<${ActionButton} kind="danger" disabled=${!isInFlight || !may("work")} run=${fail} ask=${async () => "Fail the current attempt? The worker will lose its lease."} done=${done}>Fail attempt</${ActionButton}>`}`;
}

/** Explains why a finished task has no payload. */
function DeletedPayload({ queue }) {
  const { data, error } = usePolled(() => call("GetQueue", { queue }), [queue], SLOW_POLL_MS);
  const seconds = number(data?.payloadRetention);
  return html`<h3>Payload</h3>${(data || error) && html`<p class="soft">The payload is no longer stored. ${seconds ? `This queue currently keeps payloads for up to ${formatSeconds(seconds)}.` : html`
    To keep the payloads and step values of finished tasks, set <a href=${link("queue", queue)}>the queue's payload retention</a>, or start the server with <code>--payload-retention 7d</code>.`}</p>`}`;
}

/** A Celery task's result, if Corndogs is the backend. */
function CeleryResult({ result, resultStatus, resultMissing }) {
  return html`${result && html`<${Content} title=${`Celery result (${resultStatus})`} base64=${base64Of(result)} />`}${resultMissing && html`<h3>Celery result</h3><p class="soft">${sentence(resultMissing)}</p>`}`;
}

/** Each Celery retry raises the maximum, so that is not the retry limit. */
function describeAttempts({ attempt, failedAttempts, maxAttempts, requestedRetries }, isCelery) {
  const most = isCelery || requestedRetries ? undefined : maxAttempts;
  return `${count(attempt)} (${most ? `${count(failedAttempts)} of ` : ""}${counted(most ?? failedAttempts, "failure")})`;
}

const describeOutcome = ({ end = "running", error }) => (end === "released" && !error ? "released (shutdown, or not started)" : end.replace("_", " "));

export function Task({ name: uuid, may }) {
  const found = usePolled(() => call("GetTask", { uuid, explain: true, withKeptPayload: true }), [uuid]);
  const past = usePolled(() => call("GetTaskHistory", { uuid }), [uuid]);
  const { task, waiting, result, resultMissing, framework, ...status } = found.data ?? {};
  const args = useMemo(() => argumentsOf(task?.payload, framework), [task?.payload, framework?.arguments]);
  if (!task) return html`<h2>Task</h2><${ErrorBanner} error=${found.error} />${found.data && html`<p>The task ${uuid} was not found.</p>`}`;
  const again = () => { found.again(); past.again(); };
  const [handler, isDead] = [task.metadata?.function, status.status === "dead"];
  const isCompleted = status.status === "completed";
  const history = attempts(past.data?.transitions ?? [], ms(task.notBefore));
  const outcomes = new Map(history.map(one => [number(one.attempt), describeOutcome(one)]));
  const claim = (past.data?.transitions ?? []).filter(one => one.kind === "claimed").at(-1);
  const by = (past.data?.transitions ?? []).filter(one => one.operator).at(-1);
  const facts = [
    ["UUID", html`<code>${task.uuid}</code>`],
    handler && ["Function", html`<a href=${link("functions", handler, { queue: task.queue })}>${handler}</a>`],
    ["Queue", html`<a href=${link("queue", task.queue)}>${task.queue}</a>`], isCustomStage(task.stage) && ["Stage", html`<${StageLink} ...${task} />`],
    status.hasCustomState && ["State", task.currentState],
    task.isCanceling && ["Cancellation", "requested; the task stays live until its handler has cleaned up"],
    ["Submitted", `${timestamp(task.submitTime)}, ${ago(task.submitTime)}`],
    number(task.notBefore) > 0 && !status.isSuspended && ["Due", timestamp(task.notBefore)],
    status.isArchived && ["Finished", `${timestamp(task.updateTime)}, ${ago(task.updateTime)}`],
    status.runTimeUs && ["Last run time", exactDuration(status.runTimeUs / 1000)],
    waiting?.reasons && ["Waiting because", html`<${WaitReasons} reasons=${waiting.reasons} />`],
    waiting && number(task.startBy) && !number(task.attempt) && ["Expires", `${timestamp(task.startBy)}, unless a worker claims it first`],
    status.isInFlight && ["Running on", html`${task.worker || "an unnamed worker"}${claim && ` since ${timestamp(claim.time)}, ${exactDuration(Math.max(1, Date.now() - ms(claim.time)))}`}; lease: ${number(task.expiresAt) ? html`<${Lease} until=${task.expiresAt} />` : "never expires"}`],
    (task.costs || task.used) && ["Costs", costs(task)],
    ["Priority", count(task.priority)], ["Attempts", describeAttempts(task, framework)], status.retries && !framework && !task.metadata?.sidekiq_jid && ["Retry policy", status.retries],
    framework && task.requestedRetries && ["Celery retries", `${count(task.requestedRetries)} (limited by Celery's max_retries)`],
    by && [`${by.kind[0].toUpperCase()}${by.kind.slice(1)} by`, `${by.operator}, ${ago(by.time)}`],
    status.previousUuid && ["Previous task", html`<a href=${link("task", status.previousUuid)}>${status.previousUuid}</a>`],
    status.nextUuid && ["Next task", html`<a href=${link("task", status.nextUuid)}>${status.nextUuid}</a>`],
    task.run && ["Run", html`<a href=${link("run", task.run)}>${task.run}</a>`],
    task.uniqueKey && ["Unique key", html`<a href=${link("tasks", "", { queue: task.queue, uniqueKey: task.uniqueKey })}>${task.uniqueKey}</a>`],
    isCompleted && task.lastError && ["Earlier error", task.lastError],
    ...Object.entries(task.metadata ?? {}).filter(([key]) => key !== "function").sort().map(([key, value]) => [key, value && html`<a href=${link("tasks", "", { key, value, stands: "live and archived" })}>${value}</a>`]),
  ].filter(Boolean);
  const payload = status.isArchived && !status.isPayloadKept ? html`<${DeletedPayload} queue=${task.queue} />` : html`<${Content} title="Payload" base64=${task.payload} />`;
  const decoded = args ? html`<${Content} title="Arguments" base64=${args} />` : framework?.argumentsMissing && html`<h3>Arguments</h3><p class="soft">${sentence(framework.argumentsMissing)}</p>`;
  return html`<div class="title"><h2>${handler || `Task in ${task.queue}`}</h2><${Badge} status=${status.status} />${task.isCanceling && html`<${Badge} status="canceling" />`}</div><${ErrorBanner} error=${found.error} />
    <div class="row"><${Actions} found=${found.data} may=${may} done=${again} /><${ExternalLinks} task=${task} hasEnded=${status.isArchived || isDead} /></div>
    ${waiting && task.keepResult && !status.isSuspended && !isDead && may("work") && html`<${ManualResult} task=${task} done=${again} />`}
    ${!isCompleted && html`<${LastError} message=${task.lastError} details=${status.errorDetails} />`}
    ${number(task.attempt) > 0 && html`<${TaskLog} uuid=${uuid} outcomes=${outcomes} mayRead=${may("look")} mayDelete=${may("operate")} onDeleted=${again} />`}
    ${task.progress && html`<p class="progress"><b>${status.isInFlight ? "Progress" : "Last progress"}</b>${" "}
      <${Progress} ...${task.progress} /></p>`}
    <div class="arguments">${decoded || payload}</div>
    <dl class="facts card">${facts.map(([name, value]) => html`<dt>${name}</dt><dd>${value}</dd>`)}</dl>
    <${StagePath} queue=${task.queue} transitions=${past.data?.transitions} />
    <${Steps} ...${{ task, status, may }} done=${again} />
    ${resultMissing && html`<p class="bar">The result is not available: ${resultMissing}</p>`}${result != null && html`<${Content} title="Result" base64=${result} />`}
    <${CeleryResult} ...${framework} />
    ${task.join && !status.isArchived && html`<${Parts} uuid=${uuid} join=${task.join} />`}
    <h3>Attempts</h3>
    <${Table} label="Attempts" titles=${["#Attempt", "Worker", "Claimed", "#Wait time", "#Run time", "Outcome", "Error"]}>${history.map(one => html`<tr key=${one.attempt}>
      <td class="n">${one.attempt}</td><td>${one.worker}</td><td>${timestamp(one.claimed * 1e6)}</td><td class="n">${one.isUpperBound && one.waited > 0 && "≤ "}${exactDuration(one.waited)}</td><td class="n">${exactDuration(one.worked)}</td><td>${describeOutcome(one)}${one.operator && `, by ${one.operator}`}</td><td class="text">${one.error}</td></tr>`)}</${Table}>
    ${number(past.data?.dropped) > 0 && html`<p class="soft">${count(past.data.dropped)} older history entries are no longer retained.</p>`}
    ${decoded && payload}`;
}

// A task's durable steps: their timeline, the forms for signals and messages, and retrying from a step.
import { useState } from "../vendor/preact-htm.js";
import { SLOW_POLL_MS, call, usePolled } from "../core/api.js";
import { ActionButton, ErrorBanner, TaskLink, onEnter } from "../core/components.js";
import { base64Of, count, counted, duration, excerpt, ms, number, timestamp } from "../core/format.js";
import { html } from "../core/html.js";
import { Content } from "./content.js";

const MAX_EXCERPT = 80;
/** Earlier steps are collapsed, because a task can have 1,000. */
const MAX_SHOWN = 50;
const MAX_LISTED_NAMES = 20;

async function fetchSteps(uuid, fromStep) {
  const steps = [];
  let page = {};
  do {
    page = await call("GetSteps", { uuid, fromStep, pageToken: page.nextPageToken });
    steps.push(...page.steps ?? []);
  } while (page.nextPageToken);
  return { ...page, steps };
}

/** Describes what wrote a value. */
function describeSource({ source, attempt, caller, childUuid, childOutcome, topic, failure }) {
  const child = childUuid && html`child task <${TaskLink} uuid=${childUuid} />`;
  const sender = caller ? ` from ${caller}` : "";
  const failures = failure && `failed ${counted(number(failure.count), "time")}`;
  if (source === "signal") return `signal${sender}`;
  if (source === "message") return `message on ${topic}${sender}`;
  if (source === "failure") return failures;
  if (failure && !number(failure.count)) return `failed in attempt ${count(attempt)}`;
  if (source === "pending") return failure ? `pending, ${failures}` : `began in attempt ${count(attempt)}`;
  if (source === "canceled") return "the handler received the cancellation here";
  if (source === "child") return html`${child}: ${childOutcome}`;
  if (source === "timeout") return child ? html`timed out waiting for ${child}` : "timer ended";
  return `saved in attempt ${count(attempt)}`;
}

/** A long or masked value is decoded only when the user expands it. */
function Value({ base64 }) {
  const [isOpen, setOpen] = useState(false);
  const text = excerpt(base64.slice(0, 8 * MAX_EXCERPT), MAX_EXCERPT);
  if (text.length <= MAX_EXCERPT && base64Of(text) === base64) return html`<p><code>${text}</code></p>`;
  return html`<details onToggle=${event => setOpen(event.target.open)}><summary><code>${text}</code></summary>${isOpen && html`<${Content} title="Value" base64=${base64} />`}</details>`;
}

function RequeueFromStep({ task: { uuid, queue, attempt }, isInFlight, name, done, disabled }) {
  const requeue = async () => {
    const { changed } = await call("RequeueTasks", { target: { filter: { uuids: [uuid], queue, attempt }, includeInFlight: isInFlight }, fromStep: name });
    if (!number(changed)) throw new Error("Nothing was done: the task has changed, or another task holds its unique key.");
  };
  const ask = async () => {
    const { dropped: { names, canceledChildren } = {} } = await fetchSteps(uuid, name);
    const more = names?.length > MAX_LISTED_NAMES ? ` and ${count(names.length - MAX_LISTED_NAMES)} more` : "";
    const discarded = names ? names.slice(0, MAX_LISTED_NAMES).join(", ") + more : "its value and all later ones";
    const children = canceledChildren ? ` It cancels ${counted(canceledChildren.length, "child task")}.` : "";
    return `Requeue from the step ${name}? This discards ${discarded}.${children} Discarded steps run again.${isInFlight ? " The worker will lose its lease." : ""}`;
  };
  return html`<${ActionButton} kind="danger" run=${requeue} confirm="Discard and requeue" ...${{ ask, done, disabled }}>Requeue from here</${ActionButton}>`;
}

function Step({ step, previousTime, children }) {
  const hasFailed = step.source === "failure" || (step.failure && !number(step.failure.count)) || (step.childOutcome && step.childOutcome !== "completed");
  const error = step.failure ? [step.failure.errorType, step.failure.message].filter(Boolean).join(": ") : step.childError;
  const elapsed = ms(step.time) - ms(previousTime);
  return html`<li class=${hasFailed ? "failed" : step.source} data-about=${step.name}>
    <div><p><b>${step.name}</b> <span class="soft">${describeSource(step)}${step.isHandled && ", handled"}</span></p>
      ${error && html`<p class="hot">${error}</p>`}${step.value && !step.failure && html`<${Value} base64=${step.value} />`}</div>
    <span class="soft">${timestamp(step.time)}${elapsed > 0 && ` (+${duration(elapsed)})`}</span><span>${children}</span></li>`;
}

function describeWait({ childUuid, isSleep, isBackoff, topic, deadline }) {
  if (isBackoff) return `retrying at ${timestamp(deadline)}`;
  if (isSleep) return `sleeping until ${timestamp(deadline)}`;
  const end = number(deadline) ? `times out at ${timestamp(deadline)}` : "no timeout";
  if (childUuid) return html`waiting for child task <${TaskLink} uuid=${childUuid} />; ${end}`;
  return `waiting for ${topic ? `a message on ${topic}` : "a signal"}; ${end}`;
}

function Wait({ uuid, wait, done, disabled }) {
  const { name, since, isAwaited, isSleep, isBackoff } = wait;
  const run = async () => {
    const { accepted } = await call("SignalTask", { uuid, name, endsWait: true });
    if (!accepted) throw new Error("Nothing was done: the wait has already ended.");
  };
  const ask = async () => (isBackoff ? `Run the step ${name} now?` : `End the sleep ${name} now?`);
  return html`<li class="open" data-about=${name}><p><b>${name}</b> ${describeWait(wait)}${!isAwaited && html` <span class="soft">(not blocking the task)</span>`}</p>
    <span class="soft">since ${timestamp(since)}</span>
    ${(isSleep || isBackoff) && html`<span><${ActionButton} ...${{ run, ask, done, disabled }}>${isBackoff ? "Run now" : "End sleep"}</${ActionButton}></span>`}</li>`;
}

const FINISHED = "Nothing was done: the task has finished.";

const SIGNAL = {
  noun: "signal", nameLabel: "Signal name", valueLabel: "Value (JSON)",
  question: (name, value) => `Send the signal ${name} with the value ${value}? Only the first value of a signal is accepted.`,
  async send(uuid, name, value) {
    const { step, accepted } = await call("SignalTask", { uuid, name, value });
    if (!step) throw new Error(FINISHED);
    if (!accepted) throw new Error(`Nothing was done: ${name} already has a value, written by ${step.caller || `a ${step.source}`}.`);
  },
};

const MESSAGE = {
  noun: "message", nameLabel: "Topic", valueLabel: "Message (JSON)",
  question: (topic, value) => `Send the message ${value} to the topic ${topic}?`,
  async send(uuid, topic, value) {
    const { messageId } = await call("SendMessage", { uuid, topic, value });
    if (!messageId) throw new Error(FINISHED);
  },
};

/** `kind` is SIGNAL or MESSAGE. `names` are suggestions; any other name can be sent in advance. */
function SendForm({ kind, uuid, names, done, disabled }) {
  const [{ name = names[0] ?? "", value = "" }, setTyped] = useState({});
  const ask = async () => {
    // A value that the worker cannot decode would make the task dead.
    try { JSON.parse(value); } catch { throw new Error('The value must be JSON, such as true, 42 or "text" in double quotes.'); }
    return kind.question(name, value);
  };
  return html`<div class="row"><label>${kind.nameLabel}<input list=${`${kind.noun}s`} autocapitalize="none" value=${name} onInput=${event => setTyped({ name: event.target.value, value })} disabled=${disabled} /></label>
    <datalist id=${`${kind.noun}s`}>${names.map(one => html`<option key=${one} value=${one} />`)}</datalist>
    <label>${kind.valueLabel}<input autocapitalize="none" value=${value} onInput=${event => setTyped({ name, value: event.target.value })} onKeyDown=${onEnter} disabled=${disabled} /></label>
    <${ActionButton} kind="primary" run=${() => kind.send(uuid, name, base64Of(value))} ask=${ask} done=${() => { setTyped({}); done(); }} disabled=${disabled || !name}>Send ${kind.noun}</${ActionButton}></div>`;
}

/** The message form appears only for a task that uses topics. */
function SendForms({ steps, waits, unread, ...form }) {
  const signals = waits.filter(wait => wait.isAwaited && !(wait.isSleep || wait.isBackoff || wait.childUuid || wait.topic)).map(wait => wait.name);
  const unreadTopics = unread.filter(one => one.source === "message").map(one => one.name);
  const topics = new Set([...waits, ...steps].map(one => one.topic).concat(unreadTopics).filter(Boolean));
  return html`<${SendForm} kind=${SIGNAL} names=${signals} ...${form} />${topics.size > 0 && html`<${SendForm} kind=${MESSAGE} names=${[...topics]} ...${form} />`}`;
}

export function Steps({ task, status: { isArchived, isSuspended, isInFlight, isPayloadKept }, may, done: reloadTask }) {
  const { uuid, stepCount, attempt, currentState } = task;
  // Values can total 4 MiB, so they are reloaded when the task changes, and not on every refresh.
  const found = usePolled(() => fetchSteps(uuid), [uuid, stepCount, attempt, currentState, isSuspended, isInFlight, isArchived], SLOW_POLL_MS);
  const [showsAll, setShowsAll] = useState(false);
  const { steps = [], waits: open = [], unread = [] } = found.data ?? {};
  if (!steps.length && !open.length && !unread.length) return (isSuspended || number(stepCount) > 0) && html`<${ErrorBanner} error=${found.error} />`;

  const hidden = showsAll ? 0 : Math.max(0, steps.length - MAX_SHOWN);
  const waits = open.map(wait => ({ ...wait, isBackoff: steps.some(step => step.isBackingOff && step.name === wait.name) }));
  const done = () => { found.again(); reloadTask(); };
  return html`<h3>Steps</h3><${ErrorBanner} error=${found.error} /><div class="card">
    ${hidden > 0 && html`<button type="button" onClick=${() => setShowsAll(true)}>Show ${counted(hidden, "earlier step")}</button>`}
    <ol class="timeline" aria-label="Steps">${steps.map((step, at) => at >= hidden && html`<${Step} key=${step.name} step=${step} previousTime=${steps[at - 1]?.time ?? task.submitTime}>
        ${!isArchived && step.source !== "pending" && html`<${RequeueFromStep} name=${step.name} disabled=${!may("operate")} ...${{ task, isInFlight, done }} />`}</${Step}>`)}
      ${waits.map(wait => html`<${Wait} key=${wait.name} disabled=${!may("operate")} ...${{ uuid, wait, done }} />`)}
      ${unread.map(one => html`<li class="unread"><p><b>${one.name}</b> ${counted(number(one.count), `unread ${one.source}`)}</p></li>`)}</ol>
    ${isArchived ? !isPayloadKept && html`<p class="soft">Step values are deleted together with the payload.</p>` : html`<${SendForms} disabled=${!may("submit")} ...${{ uuid, steps, waits, unread, done }} />`}</div>`;
}

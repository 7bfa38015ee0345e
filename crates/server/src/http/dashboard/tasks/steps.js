// A task's durable steps: their timeline, the form for signals, and retrying from a step.
import { useState } from "../vendor/preact-htm.js";
import { SLOW_POLL_MS, call, usePolled } from "../core/api.js";
import { ActionButton, ErrorBanner, TaskLink, onEnter } from "../core/components.js";
import { base64Of, count, counted, duration, excerpt, ms, number, timestamp } from "../core/format.js";
import { html } from "../core/html.js";
import { Content } from "./content.js";

const MAX_EXCERPT = 80;
/** Earlier steps are collapsed, because a task can have 1,000. */
const MAX_SHOWN = 50;

async function fetchSteps(uuid) {
  const steps = [];
  let page = {};
  do {
    page = await call("GetSteps", { uuid, pageToken: page.nextPageToken });
    steps.push(...page.steps ?? []);
  } while (page.nextPageToken);
  return { steps, waits: page.waits ?? [] };
}

/** Describes what wrote a value. */
function describeSource({ source, attempt, caller, childUuid, childOutcome }) {
  const child = childUuid && html`child task <${TaskLink} uuid=${childUuid} />`;
  if (source === "signal") return `signal${caller ? ` from ${caller}` : ""}`;
  if (source === "child") return html`${child}: ${childOutcome}`;
  if (source === "timeout") return child ? html`timed out waiting for ${child}` : "sleep ended or wait timed out";
  return `saved in attempt ${count(attempt)}`;
}

/** A long value is decoded only when the user expands it. */
function Value({ base64 }) {
  const [isOpen, setOpen] = useState(false);
  const text = excerpt(base64.slice(0, 8 * MAX_EXCERPT), MAX_EXCERPT);
  if (text.length <= MAX_EXCERPT) return html`<p><code>${text}</code></p>`;
  return html`<details onToggle=${event => setOpen(event.target.open)}><summary><code>${text}</code></summary>${isOpen && html`<${Content} title="Value" base64=${base64} />`}</details>`;
}

function RetryFromStep({ task: { uuid, queue, attempt }, isInFlight, name, later, done, disabled }) {
  const retry = async () => {
    const { changed } = await call("RequeueTasks", { target: { filter: { uuids: [uuid], queue, attempt }, includeInFlight: isInFlight }, fromStep: name });
    if (!number(changed)) throw new Error("Nothing was done: the task has changed, or another task holds its unique key.");
  };
  const discarded = later ? `Its value and ${counted(later, "later value")} are` : "Its value is";
  const ask = async () => `Retry from the step ${name}? ${discarded} discarded: steps run again, and signals must be sent again.${isInFlight ? " The worker will lose its lease." : ""}`;
  return html`<${ActionButton} kind="danger" run=${retry} confirm="Discard and retry" ...${{ ask, done, disabled }}>Retry from here</${ActionButton}>`;
}

function Step({ step, previousTime, children }) {
  const hasFailed = step.childOutcome && step.childOutcome !== "completed";
  const elapsed = ms(step.time) - ms(previousTime);
  return html`<li class=${hasFailed ? "failed" : step.source} data-about=${step.name}>
    <div><p><b>${step.name}</b> <span class="soft">${describeSource(step)}</span></p>
      ${step.childError && html`<p class="hot">${step.childError}</p>`}${step.value && html`<${Value} base64=${step.value} />`}</div>
    <span class="soft">${timestamp(step.time)}${elapsed > 0 && ` (+${duration(elapsed)})`}</span><span>${children}</span></li>`;
}

function Wait({ wait: { name, deadline, childUuid, isSleep, since, isAwaited } }) {
  const what = isSleep ? "sleeping" : childUuid ? html`waiting for child task <${TaskLink} uuid=${childUuid} />` : "waiting for a signal";
  const end = number(deadline) ? `${isSleep ? " until" : "; times out at"} ${timestamp(deadline)}` : "; no timeout";
  return html`<li class="open"><p><b>${name}</b> ${what}${end}${!isAwaited && html` <span class="soft">(not blocking the task)</span>`}</p>
    <span class="soft">since ${timestamp(since)}</span></li>`;
}

/** `names` are the signals that the task waits for. Any other name can be sent in advance. */
function SignalForm({ uuid, names, done, disabled }) {
  const [{ name = names[0] ?? "", value = "" }, setTyped] = useState({});
  const send = async () => {
    const { step, accepted } = await call("SignalTask", { uuid, name, value: base64Of(value) });
    if (!step) throw new Error("Nothing was done: the task has finished.");
    if (!accepted) throw new Error(`Nothing was done: ${name} already has a value, written by ${step.caller || `a ${step.source}`}.`);
  };
  const ask = async () => {
    // A value that the worker cannot decode would make the task dead.
    try { JSON.parse(value); } catch { throw new Error('The value must be JSON, such as true, 42 or "text" in double quotes.'); }
    return `Send the signal ${name} with the value ${value}? Only the first value of a signal is accepted.`;
  };
  return html`<div class="row"><label>Signal name<input list="signals" autocapitalize="none" value=${name} onInput=${event => setTyped({ name: event.target.value, value })} disabled=${disabled} /></label>
    <datalist id="signals">${names.map(one => html`<option key=${one} value=${one} />`)}</datalist>
    <label>Value (JSON)<input autocapitalize="none" value=${value} onInput=${event => setTyped({ name, value: event.target.value })} onKeyDown=${onEnter} disabled=${disabled} /></label>
    <${ActionButton} kind="primary" run=${send} ask=${ask} done=${() => { setTyped({}); done(); }} disabled=${disabled || !name}>Send signal</${ActionButton}></div>`;
}

export function Steps({ task, status: { isArchived, isSuspended, isInFlight }, may, done }) {
  const { uuid, stepCount, attempt } = task;
  // Values can total 4 MiB, so they are reloaded when the task changes, and not on every refresh.
  const found = usePolled(() => fetchSteps(uuid), [uuid, stepCount, attempt, isSuspended, isArchived], SLOW_POLL_MS);
  const [showsAll, setShowsAll] = useState(false);
  const { steps = [], waits = [] } = found.data ?? {};
  if (!steps.length && !waits.length) return (isSuspended || number(stepCount) > 0) && html`<${ErrorBanner} error=${found.error} />`;
  const hidden = showsAll ? 0 : Math.max(0, steps.length - MAX_SHOWN);
  const signals = waits.filter(wait => wait.isAwaited && !wait.isSleep && !wait.childUuid).map(wait => wait.name);
  return html`<h3>Steps</h3><${ErrorBanner} error=${found.error} /><div class="card">
    ${hidden > 0 && html`<button type="button" onClick=${() => setShowsAll(true)}>Show ${counted(hidden, "earlier step")}</button>`}
    <ol class="timeline" aria-label="Steps">${steps.map((step, at) => at >= hidden && html`<${Step} key=${step.name} step=${step} previousTime=${steps[at - 1]?.time ?? task.submitTime}>
        ${!isArchived && html`<${RetryFromStep} name=${step.name} later=${steps.length - at - 1} disabled=${!may("operate")} ...${{ task, isInFlight, done }} />`}</${Step}>`)}
      ${waits.map(wait => html`<${Wait} key=${wait.name} wait=${wait} />`)}</ol>
    ${isArchived ? html`<p class="soft">Values are not retained after a task finishes.</p>` : html`<${SignalForm} uuid=${uuid} names=${signals} done=${done} disabled=${!may("submit")} />`}</div>`;
}

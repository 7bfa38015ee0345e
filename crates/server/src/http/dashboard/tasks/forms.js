// The dialogs that write a payload: submitting a task, rerunning a finished one, and editing a dead one.
import { useEffect, useRef, useState } from "../vendor/preact-htm.js";
import { call } from "../core/api.js";
import { ErrorBanner, link } from "../core/components.js";
import { base64Of, bytesOf, fromFieldValue, number, sentence } from "../core/format.js";
import { html } from "../core/html.js";
import { mask } from "../core/settings.js";
import { formats } from "./content.js";

/** `send` receives the fields, with `payload` only if it was edited: a text area would change line breaks and binary data. */
function PayloadDialog({ title, confirm = title, label = "Payload", base64, send, close, children }) {
  const dialog = useRef();
  const [original] = useState(() => formats(bytesOf(base64)));
  const [typed, setTyped] = useState();
  const [isMasked, setMasked] = useState(() => Boolean(original.Text) && mask(original.Text) !== original.Text);
  const [{ isBusy, error }, setState] = useState({});
  useEffect(() => dialog.current.showModal(), []);
  const submit = async event => {
    event.preventDefault();
    if (isBusy) return;
    setState({ isBusy: true });
    try {
      const payload = typed === undefined ? undefined : base64Of(typed);
      if (original.JSON && typed !== undefined && !formats(bytesOf(payload)).JSON) throw new Error("The payload is no longer valid JSON.");
      await send({ ...Object.fromEntries(new FormData(event.target)), payload });
      dialog.current?.close();
    } catch (error) {
      setState({ error });
    }
  };
  return html`<dialog ref=${dialog} aria-label=${title} onClose=${close}><form onSubmit=${submit}><h2>${title}</h2>${children}
    <label>${label}<textarea rows="8" autocapitalize="none" spellcheck=${false} readOnly=${isMasked} value=${isMasked ? mask(original.Text) : typed ?? original.Text ?? ""} onInput=${event => setTyped(event.target.value)} /></label>
    ${original.Text === undefined && html`<p class="soft">The payload is binary. It stays unchanged unless you type a replacement.</p>`}<${ErrorBanner} error=${error} />
    <div class="row">${isMasked && html`<button type="button" onClick=${() => setMasked(false)}>Reveal and edit</button>`}
      <button class="primary" aria-busy=${Boolean(isBusy)}>${confirm}</button><button type="button" onClick=${() => dialog.current.close()}>Go back</button></div></form></dialog>`;
}

/** The dialog keeps the properties that it was opened with, even if the page refreshes. */
function DialogButton({ disabled, ...props }) {
  const [opened, setOpened] = useState();
  return html`<button type="button" disabled=${disabled} onClick=${() => setOpened(props)}>${props.title}</button>
    ${opened && html`<${PayloadDialog} ...${opened} close=${() => setOpened()} />`}`;
}

function showSubmitted({ task, existing }) {
  if (!task) throw new Error("Nothing was done: the task no longer exists.");
  if (existing) throw new Error(`Nothing was done: the live task ${task.uuid} has the same unique key.`);
  location.hash = link("task", task.uuid);
}

export function SubmitTask({ queue = "", may }) {
  const send = async ({ handler, due, priority, maxAttempts, ...task }) => showSubmitted(await call("SubmitTask", {
    ...task, notBefore: fromFieldValue(due), priority: priority || 0, maxAttempts: maxAttempts || 0, metadata: handler ? { function: handler } : {},
  }));
  const field = (name, label, more) => html`<label>${label}<input name=${name} autocapitalize="none" ...${more} /></label>`;
  return html`<${DialogButton} title="Submit task" send=${send} disabled=${!may("submit")}><div class="fields">
    ${field("queue", "Queue", { defaultValue: queue, required: true })}${field("handler", "Function")}${field("uniqueKey", "Unique key")}${field("due", "Run at", { type: "datetime-local" })}
    ${field("priority", "Priority", { type: "number" })}${field("maxAttempts", "Maximum attempts", { type: "number", min: 1 })}</div></${DialogButton}>`;
}

/** A dialog edits a Celery task's arguments instead of its message, if they can be decoded. */
const editable = (payload, framework) => (framework?.arguments ? { label: "Arguments", base64: base64Of(framework.arguments) } : { base64: payload });

export function Rerun({ task, framework, isPayloadKept, may }) {
  const send = async ({ payload = isPayloadKept ? undefined : "" }) => showSubmitted(await call("RerunTask", { uuid: task.uuid, payload }));
  return html`<${DialogButton} title="Rerun" ...${editable(task.payload, framework)} send=${send} disabled=${!may("operate")}>
    <p>This submits a new task to the queue ${task.queue}, with the same metadata and options.${!isPayloadKept && html`<b>The original payload was not kept. Enter the new task's payload.</b>`}</p>
    ${framework && html`<p>The new task gets a new Celery id, and runs only the function, without a chain or chord. Arguments are a JSON array, an object, or <code>{"args": [], "kwargs": {}}</code>.</p>`}</${DialogButton}>`;
}

export function EditPayload({ task: { uuid, queue, payload: base64, updateTime }, framework, may, done }) {
  const filter = { uuids: [uuid], queue, currentState: "dead", updatedBefore: `${BigInt(updateTime) + 1n}` };
  const send = async ({ payload }) => {
    if (payload === undefined) return;
    const { changed } = await call("UpdateTasks", { target: { filter }, payload });
    if (!number(changed)) throw new Error("Nothing was done: the task has changed since this dialog opened.");
    done();
  };
  return html`<${DialogButton} title="Edit payload" confirm="Save payload" ...${editable(base64, framework)} send=${send} disabled=${!may("operate")}><p>The task stays dead until you requeue it.</p>
    ${framework?.argumentsMissing && html`<p>${sentence(framework.argumentsMissing)} Only a complete Celery message can replace this one.</p>`}</${DialogButton}>`;
}

// The buttons that reschedule the tasks of a list, or move them to another queue.
import { ActionButton } from "../core/components.js";
import { fromFieldValue, ms, toFieldValue, zone } from "../core/format.js";
import { html } from "../core/html.js";
import { AutocompleteField } from "../core/suggest.js";
import { confirmBulk } from "./bulk.js";

const HOUR_MS = 3600000;

/** `due` is the current due time of a single task. */
export function Reschedule({ list, due, ...button }) {
  const ask = confirmBulk(list, "Reschedule", "A time in the past means now.", "UpdateTasks", form => ({ dueTime: fromFieldValue(form.due) }));
  const fields = () => html`<label>Run at (${zone()})<input name="due" type="datetime-local" required max="2200-01-01T00:00" defaultValue=${toFieldValue(ms(due) > Date.now() ? due : (Date.now() + HOUR_MS) * 1e6)} /></label>`;
  return html`<${ActionButton} ...${{ ask, fields, ...button }}>Reschedule</${ActionButton}>`;
}

export function Move({ list, ...button }) {
  const ask = confirmBulk(list, "Move", "The new queue needs workers for the same functions.", "UpdateTasks", ({ newQueue }) => ({ newQueue }));
  const fields = () => html`<${AutocompleteField} name="newQueue" label="New queue" tasks=${[]} required />`;
  return html`<${ActionButton} ...${{ ask, fields, ...button }}>Move</${ActionButton}>`;
}

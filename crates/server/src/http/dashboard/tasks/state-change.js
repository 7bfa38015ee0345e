// The button that moves the tasks of a list to another state.
import { ActionButton } from "../core/components.js";
import { html } from "../core/html.js";
import { AutocompleteField } from "../core/suggest.js";
import { confirmBulk } from "./bulk.js";

const EFFECT = "They will wait for the workers of the new state. Running tasks are not included.";

/** @param {{ list: { filter: { queue?: string } }, disabled: boolean, done: () => void }} props */
export function ChangeState({ list, disabled, done }) {
  /** @param {{ newState: string, workingState: string }} form */
  const request = ({ newState, workingState }) => ({ newState, autoTargetState: workingState });
  const idle = { ...list, filter: { ...list.filter, isInFlight: false } };
  const ask = confirmBulk(idle, "Change the state of", EFFECT, "UpdateTasks", request);
  // The suggestions are the states of the form's queue.
  const fields = () => html`
    <input type="hidden" name="queue" value=${list.filter.queue ?? ""} />
    <${AutocompleteField} name="newState" label="New state" tasks=${[]} required />
    <label>Working state<input name="workingState" autocapitalize="none" placeholder="Optional" /></label>`;
  return html`<${ActionButton} ...${{ ask, fields, disabled, done }}>Change state</${ActionButton}>`;
}

// The task filter: its form, its URL parameters, and the list request for them.
import { link } from "../core/components.js";
import { fromFieldValue, isUtc, isoTimestamp, toFieldValue } from "../core/format.js";
import { html } from "../core/html.js";
import { AutocompleteField } from "../core/suggest.js";
import { FINISHED, LIVE, statusTitle } from "./status.js";

/** The choices besides a single status, each with its label and filter. */
const GROUPS = new Map([["", ["Live", {}]], ["archived", ["Finished", { isArchived: true }]], ["live and archived", ["All", { orArchived: true }]]]);
const ORDERS = [["", "Newest first"], ["oldest first", "Oldest first"], ["due", "Due first"]];
/** Stands for the empty cause, because an empty field matches all tasks. */
export const NO_ERROR = "(no error)";

/** A space starts another condition only before `NAME=` and outside of quotes, so that `name=Ann Lee` is one. */
const conditions = text => text.trim().split(/\s+(?=[^\s="]+=[^"]*(?:"[^"]*"[^"]*)*$)/);

/** The URL parameters that search the metadata for `KEY=VALUE` or a value. */
export function metadataQuery(text) {
  const [, key, value] = text.trim().match(/^(?:([^=]+)=(?=.))?(.*)$/s);
  return { key, value };
}

/** Converts the URL's query to a list request. A metadata value without a key matches any key. */
export function listOf({ queue, state, worker, run, uniqueKey, stands = "", function: handler, key, value = "", error, args, payload, cause, from, before }) {
  const flags = GROUPS.get(stands)?.[1] ?? { statuses: [stands] };
  const metadata = { ...(key && { [key]: value }), ...(handler && { function: handler }) };
  const times = { ...(from && { updatedFrom: fromFieldValue(from) }), ...(before && { updatedBefore: fromFieldValue(before) }) };
  const filter = { queue, currentState: state, worker, run, uniqueKey, metadata, ...flags, ...times };
  return { filter, arguments: args ? conditions(args) : undefined, errorPart: error || undefined, payloadPart: payload || undefined, cause: cause === NO_ERROR ? "" : cause || undefined, metadataValue: (!key && value) || undefined };
}

/** The value that a form field shows for a URL parameter. */
const shown = (name, text = "") => (["from", "before"].includes(name) ? toFieldValue(fromFieldValue(text)).replace("–", "") : text.replace(/[\r\n]/g, ""));

/** The URL for a form's values. Unchanged fields keep their original parameter, because fields drop line breaks and seconds. */
function addressOf(form, query) {
  const typed = Object.entries(Object.fromEntries(new FormData(form)));
  return link("tasks", "", Object.fromEntries(typed.map(([name, text]) => {
    if (text === shown(name, query[name])) return [name, query[name]];
    return [name, ["from", "before"].includes(name) ? isoTimestamp(fromFieldValue(text)) : text];
  })));
}

export function Filter({ query, tasks, onTyped }) {
  const some = (name, label) => html`<${AutocompleteField} key=${name} name=${name} label=${label} value=${query[name] ?? ""} tasks=${tasks} />`;
  const field = (name, label, more) => html`<label key=${name + isUtc()}>${label}<input name=${name} autocapitalize="none" spellcheck=${false} defaultValue=${shown(name, query[name])} ...${more} /></label>`;
  const select = (name, label, options) => html`<label>${label}<select name=${name}>${options.map(([value, text]) => html`<option value=${value} selected=${value === (query[name] ?? "")}>${text}</option>`)}</select></label>`;
  // The URL may have a synonym, which the server resolves. A search by unique key includes finished tasks.
  const statuses = [...new Set([...GROUPS.keys(), ...LIVE, ...FINISHED, query.stands ?? ""])].map(name => [name, !name && query.uniqueKey ? "Any" : GROUPS.get(name)?.[0] ?? statusTitle(name)]);
  const hasStates = query.state || tasks.some(listed => listed.hasCustomState);
  const hasMore = ["run", "key", "value", "cause", "from", "before"].some(name => query[name]);
  const show = event => { event.preventDefault(); onTyped(false); location.hash = addressOf(event.target, query); };
  return html`<form class="row card filters" onSubmit=${show} onInput=${() => onTyped(true)}>${some("queue", "Queue")}${hasStates && some("state", "State")}${some("function", "Function")}${field("args", "Arguments", { placeholder: "order=4711" })}${field("uniqueKey", "Unique key")}${some("worker", "Worker")}${field("error", "Error", { placeholder: "Contains…" })}${field("payload", "Payload", { placeholder: "Contains…" })}
    ${select("stands", "Status", statuses)}${select("order", "Sort by", ORDERS)}
    <details open=${hasMore}><summary>More filters</summary><div class="row">${some("run", "Run")}${some("key", "Metadata key")}${some("value", "Metadata value")}${field("cause", "Cause", { placeholder: "Or a pasted error" })}${field("from", "Updated from", { type: "datetime-local" })}${field("before", "Updated before", { type: "datetime-local" })}</div></details>
    <button class="primary">Apply filters</button></form>`;
}

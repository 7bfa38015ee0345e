// The task filter: its form, its URL parameters, and the list request for them.
import { link, useIsPhone } from "../core/components.js";
import { fromFieldValue, isUtc, isoTimestamp, toFieldValue } from "../core/format.js";
import { html } from "../core/html.js";
import { AutocompleteField } from "../core/suggest.js";
import { isCustomStage } from "./stages.js";
import { LIVE } from "./status.js";

/** The choices besides a single status, each with its label and filter. */
export const GROUPS = new Map([
  ["live", ["Live", { isArchived: false }]],
  ["not dead", ["Live, except dead", { statuses: LIVE.filter(status => status !== "dead") }]],
  ["archived", ["Finished", { isArchived: true }]],
  ["live and archived", ["All", { orArchived: true }]],
]);
const ORDERS = [["", "Newest first"], ["oldest first", "Oldest first"], ["due", "Due first"]];
/** The URL parameters of the fields under "More filters". */
const MORE_FILTERS = ["stage", "state", "function", "args", "uniqueKey", "worker", "error", "payload", "run", "key", "value", "cause", "from", "before"];
/** Stands for the empty cause, because an empty field matches all tasks. */
export const NO_ERROR = "(no error)";

/** A space starts another condition only before `NAME=` and outside of quotes, so that `name=Ann Lee` is one. */
export const conditions = text => text.trim().split(/\s+(?=[^\s="]+=[^"]*(?:"[^"]*"[^"]*)*$)/);

/** The selected status or group, or else the one that the server applies. */
export function statusOf({ stands, search = "", uniqueKey, state }) {
  return stands || (uniqueKey || (search.trim() && !state) ? "live and archived" : "live");
}

/** The URL parameters that search the metadata for `KEY=VALUE` or a value. */
export function metadataQuery(text) {
  const [, key, value] = text.trim().match(/^(?:([^=]+)=(?=.))?(.*)$/s);
  return { key, value };
}

/** Converts the URL's query to a list request. A metadata value without a key matches any key. */
export function listOf({ search = "", queue, stage, state, worker, run, uniqueKey, stands = "", function: handler, key, value = "", error, args, payload, cause, from, before }) {
  const flags = GROUPS.get(stands)?.[1] ?? (stands && { statuses: [stands] });
  const metadata = { ...(key && { [key]: value }), ...(handler && { function: handler }) };
  const times = { ...(from && { updatedFrom: fromFieldValue(from) }), ...(before && { updatedBefore: fromFieldValue(before) }) };
  const filter = { queue, stage, currentState: state, worker, run, uniqueKey, metadata, ...flags, ...times };
  return { filter, query: search.trim() || undefined, arguments: args ? conditions(args) : undefined, errorPart: error || undefined, payloadPart: payload || undefined, cause: cause === NO_ERROR ? "" : cause || undefined, metadataValue: (!key && value) || undefined };
}

/** Whether the query selects tasks by more than their queue and status. */
export const isNarrowed = query => Boolean(query.search?.trim()) || query.order === "due" || MORE_FILTERS.some(name => query[name]);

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

/** Applies the values that the user has typed into the page's form, together with this status. */
export function applyFilters(main, status) {
  const form = main.querySelector("form.filters");
  form.elements.stands.value = status;
  form.requestSubmit();
}

export function Filter({ query, tasks, onTyped, onRepeated }) {
  const some = (name, label) => html`<${AutocompleteField} key=${name} name=${name} label=${label} value=${query[name] ?? ""} tasks=${tasks} />`;
  const field = (name, label, more) => html`<label key=${name + isUtc()}>${label}<input name=${name} autocapitalize="none" spellcheck=${false} defaultValue=${shown(name, query[name])} ...${more} /></label>`;
  const isPhone = useIsPhone();
  const hasStates = query.state || tasks.some(listed => listed.hasCustomState);
  const hasStages = query.stage || hasStates || tasks.some(({ task }) => isCustomStage(task.stage));
  const used = [...MORE_FILTERS, "order"].filter(name => query[name]).length;
  const show = event => {
    event.preventDefault();
    onTyped(false);
    const address = addressOf(event.target, query);
    if (address === location.hash) onRepeated();
    else location.hash = address;
  };
  return html`<form class="row card filters" role="search" aria-label="Tasks" onSubmit=${show} onInput=${() => onTyped(true)}>
    ${field("search", "Search tasks", { type: "search", placeholder: "Id, unique key, function, argument or error" })}${some("queue", "Queue")}
    <input type="hidden" name="stands" value=${query.stands ?? ""} /><button class="primary">Search</button>
    <details open=${used > 0 && !isPhone}><summary>More filters${used > 0 && ` (${used} in use)`}</summary><div class="row">
      ${some("function", "Function")}${field("args", "Arguments", { placeholder: "order=4711" })}${field("uniqueKey", "Unique key")}${field("error", "Error", { placeholder: "Contains…" })}${field("payload", "Payload", { placeholder: "Contains…" })}
      ${some("worker", "Worker")}${hasStages && some("stage", "Stage")}${hasStates && some("state", "State")}${some("run", "Run")}${some("key", "Metadata key")}${some("value", "Metadata value")}${field("cause", "Cause", { placeholder: "Or a pasted error" })}
      ${field("from", "Updated from", { type: "datetime-local" })}${field("before", "Updated before", { type: "datetime-local" })}
      <label>Sort by<select name="order">${ORDERS.map(([value, text]) => html`<option value=${value} selected=${value === (query.order ?? "")}>${text}</option>`)}</select></label>
      <button>Apply filters</button></div></details></form>`;
}

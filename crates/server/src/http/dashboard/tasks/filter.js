// The task filter: its form, its URL parameters, and the list request for them.
import { link } from "../core/components.js";
import { fromFieldValue, isUtc, isoTimestamp, toFieldValue } from "../core/format.js";
import { html } from "../core/html.js";
import { AutocompleteField } from "../core/suggest.js";

/** The criteria for each status. Bulk calls check `filter` again, so they skip tasks whose status has changed since the listing. */
const STATUSES = {
  "": {},
  waiting: { status: "waiting", filter: { isInFlight: false, isDelayed: false } },
  "in flight": { filter: { isInFlight: true } },
  delayed: { status: "delayed", filter: { isDelayed: true } },
  blocked: { status: "blocked", filter: { isDelayed: true } },
  suspended: { status: "suspended", filter: { isDelayed: true } },
  dead: { status: "dead" },
  archived: { filter: { isArchived: true } },
  "live and archived": { filter: { orArchived: true } },
};
/** Stands for the empty cause, because an empty field matches all tasks. */
export const NO_ERROR = "(no error)";

/** Converts the URL's query to a list request. A metadata value without a key matches any key. */
export function listOf({ queue, state, worker, run, stands, function: handler, key, value = "", error, payload, cause, from, before }) {
  const { status, filter: flags } = STATUSES[stands] ?? {};
  const metadata = { ...(key && { [key]: value }), ...(handler && { function: handler }) };
  const times = { ...(from && { updatedFrom: fromFieldValue(from) }), ...(before && { updatedBefore: fromFieldValue(before) }) };
  const filter = { queue, currentState: state || (status === "dead" ? "dead" : ""), worker, run, metadata, ...flags, ...times };
  return { filter, status, errorPart: error || undefined, payloadPart: payload || undefined, cause: cause === NO_ERROR ? "" : cause || undefined, metadataValue: (!key && value) || undefined };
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
  const some = (name, label) => html`<${AutocompleteField} name=${name} label=${label} value=${query[name] ?? ""} tasks=${tasks} />`;
  const field = (name, label, more) => html`<label key=${name + isUtc()}>${label}<input name=${name} autocapitalize="none" spellcheck=${false} defaultValue=${shown(name, query[name])} ...${more} /></label>`;
  const hasMore = ["run", "key", "value", "cause", "from", "before"].some(name => query[name]);
  const show = event => { event.preventDefault(); onTyped(false); location.hash = addressOf(event.target, query); };
  return html`<form class="row card filters" onSubmit=${show} onInput=${() => onTyped(true)}>${some("queue", "Queue")}${some("state", "State")}${some("function", "Function")}${some("worker", "Worker")}${field("error", "Error", { placeholder: "Contains…" })}${field("payload", "Payload", { placeholder: "Contains…" })}
    <label>Status<select name="stands">${Object.keys(STATUSES).map(name => html`<option value=${name} selected=${name === (query.stands ?? "")}>${name ? name[0].toUpperCase() + name.slice(1) : "Live"}</option>`)}</select></label>
    <label>Sort by<select name="order"><option value="">Newest first</option><option value="oldest first" selected=${query.order === "oldest first"}>Oldest first</option></select></label>
    <details open=${hasMore}><summary>More filters</summary><div class="row">${some("run", "Run")}${some("key", "Metadata key")}${some("value", "Metadata value")}${field("cause", "Cause", { placeholder: "Or a pasted error" })}${field("from", "Updated from", { type: "datetime-local" })}${field("before", "Updated before", { type: "datetime-local" })}</div></details>
    <button class="primary">Apply filters</button></form>`;
}

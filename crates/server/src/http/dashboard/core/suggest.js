// Autocompletion, and suggestions for mistyped names. Nothing is fetched until the user focuses a field.
import { useState } from "../vendor/preact-htm.js";
import { call, usePolled } from "./api.js";
import { link } from "./components.js";
import { html } from "./html.js";

const MAX_SUGGESTIONS = 50;

/** The values of a metadata key that appear in the keys of limits, which have the form `acme/ann`. */
async function valuesOf({ key, value }) {
  const { limits = [], uses = [] } = key ? await call("GetLimits", { maxKeys: 200, find: value }) : {};
  const places = new Map(limits.map(limit => [limit.name, (limit.by ?? []).indexOf(key)]));
  return uses.filter(use => use.key && places.get(use.limit) >= 0).map(use => decodeURIComponent(use.key.split("/")[places.get(use.limit)]));
}

async function keys({ queue }) {
  const [{ queues = [] }, { limits = [] }] = await Promise.all([call("GetOverview", { queue }), call("GetLimits")]);
  return [...queues.flatMap(({ settings = {} }) => [settings.groupBy, ...(settings.orderBy ?? [])]), ...limits.flatMap(limit => limit.by ?? [])];
}

/** Fetches the suggestions for each field, given the form's current values. */
const FROM_SERVER = {
  queue: async ({ queue }) => (await call("GetOverview", { search: queue, maxQueues: MAX_SUGGESTIONS })).queues?.map(one => one.queue),
  newQueue: ({ newQueue }) => FROM_SERVER.queue({ queue: newQueue }),
  state: async ({ queue }) => (await call("GetQueueFigures", { queue, maxLines: 1000 })).lines?.map(line => line.state),
  stage: async ({ queue }) => (await call("GetQueueFigures", { queue, maxLines: 1000 })).lines?.filter(line => line.waiting || line.delayed || line.events?.claimed).map(line => line.state),
  newState: form => FROM_SERVER.stage(form),
  worker: async ({ queue }) => (await call("GetWorkers", { queue, maxWorkers: 1000 })).workers?.map(one => one.worker),
  run: async ({ run }) => (await call("ListRuns", { search: run, pageSize: MAX_SUGGESTIONS })).runs?.map(one => one.run),
  key: keys,
  value: valuesOf,
};
/** Extracts the suggestions for each field from a listed task. */
const FROM_TASK = {
  queue: task => task.queue, state: task => task.currentState, stage: task => task.stage, worker: task => task.worker, run: task => task.run,
  function: task => task.metadata?.function,
  key: ({ metadata = {} }) => Object.keys(metadata), value: ({ metadata = {} }, { key }) => (key ? metadata[key] : Object.values(metadata)),
};
/** These fields may have too many values to fetch at once, so each keystroke sends a new query. */
const UNBOUNDED = new Set(["queue", "newQueue", "run", "value"]);

/** A field with autocompletion. */
export function AutocompleteField({ name, label, value, tasks, required }) {
  const [options, setOptions] = useState([]);
  const ask = async ({ target }) => {
    const form = Object.fromEntries(new FormData(target.form));
    const near = tasks.flatMap(({ task }) => FROM_TASK[name](task, form));
    const known = await FROM_SERVER[name]?.(form).catch(() => []);
    // Responses may arrive out of order.
    if (target.value === form[name]) setOptions([...new Set([...known ?? [], ...near])].filter(Boolean).slice(0, 1000));
  };
  // Phones would capitalize the first letter.
  return html`<label>${label}<input name=${name} list=${`some-${name}`} autocapitalize="none" autocomplete="off" spellcheck=${false} required=${required} defaultValue=${value} onFocus=${ask} onInput=${UNBOUNDED.has(name) && ask} /></label>
    <datalist id=${`some-${name}`}>${options.map(option => html`<option key=${option} value=${option} />`)}</datalist>`;
}

/** The Levenshtein distance. */
function distance(one, other) {
  let row = [...other, ""].map((_, at) => at);
  for (const [at, letter] of [...one].entries()) {
    const next = [at + 1];
    for (const [place, wanted] of [...other].entries()) next.push(Math.min(row[place] + (letter !== wanted), row[place + 1] + 1, next[place] + 1));
    row = next;
  }
  return row.at(-1);
}

const NAMES = {
  queue: async () => (await call("GetOverview", { maxQueues: 200 })).queues?.map(one => one.queue),
  run: async () => (await call("ListRuns", { pageSize: 1000 })).runs?.map(one => one.run),
  limits: async () => (await call("GetLimits")).limits?.map(limit => limit.name),
};

/** Links to names that resemble one that does not exist. `page` is `queue`, `run` or `limits`. */
export function SimilarNames({ page, name }) {
  const found = usePolled(async () => (await NAMES[page]().catch(() => [])) ?? [], [page, name], 60000);
  const typed = name.toLowerCase();
  const near = (found.data ?? []).map(other => {
    const lower = other.toLowerCase();
    const isPart = typed.length > 2 && (lower.includes(typed) || typed.includes(lower));
    return [other, isPart ? 1 : distance(typed, lower)];
  }).filter(([other, differs]) => other !== name && differs <= Math.ceil(typed.length / 3)).sort((a, b) => a[1] - b[1]).slice(0, 5);
  return near.length > 0 && html`Similar names: ${near.map(([other], at) => html`${at > 0 && ", "}<a href=${link(page, other)}>${other}</a>`)}.`;
}

// The search field, which finds tasks, queues, functions, runs, schedules, limits and workers.
import { useEffect, useRef, useState } from "../vendor/preact-htm.js";
import { call } from "./api.js";
import { link } from "./components.js";
import { sentence } from "./format.js";
import { html } from "./html.js";
import { mayOpen, seesTasks } from "./monitor-role.js";
import { listOf, metadataQuery } from "../tasks/filter.js";

const UUID = /^[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}$/i;

async function scheduleNames(after) {
  const { schedules = [], more } = await call("ListSchedules", { after, limit: 1000 });
  return schedules.map(({ name }) => name).concat(more ? await scheduleNames(schedules.at(-1).name) : []);
}

/** Connected workers, those of the last hour, limits and schedules, or none if the user may not read them. */
const listedNames = async () => {
  const names = ({ workers = [] }) => workers.map(one => one.name ?? one.worker).filter(Boolean);
  const lists = [call("ListConnectedWorkers", { pageSize: 1000 }), call("GetWorkers", { maxWorkers: 1000 })].map(list => list.then(names, () => []));
  const workers = Promise.all(lists).then(all => [...new Set(all.flat())].map(worker => [worker, "worker", link("workers", "", { find: worker })]));
  const limits = call("GetLimits").then(({ limits = [] }) => limits.map(({ name }) => [name, "limit", link("limits", name)]), () => []);
  const schedules = scheduleNames().then(names => names.map(name => [name, "schedule", link("schedules", name)]), () => []);
  return [...await limits, ...await schedules, ...await workers];
};

/** A prefix of a UUID, or the short form that lists display. */
const SHORT_ID = /^([0-9a-f][0-9a-f-]{3,})(?:(?:…|\.{2,3})([0-9a-f]*))?$/i;

/** Searches live and archived tasks. */
const listTasks = (criteria, pageSize) => call("ListTasks", { filter: { orArchived: true }, ...criteria, newestFirst: true, pageSize }).catch(error => ({ notes: [error.message] }));

/** The page of the only matching task, or the list of several; and the server's notes. */
async function findTasks(criteria, query) {
  const { tasks = [], notes = [], nextPageToken } = await listTasks(criteria, 2);
  const page = tasks.length > 1 ? link("tasks", "", query) : tasks[0] && link("task", tasks[0].task.uuid);
  return { notes, page, hasMore: Boolean(nextPageToken) };
}

const findByKey = uniqueKey => findTasks({ filter: { uniqueKey } }, { uniqueKey });
function findByFilter(fields) {
  const query = { ...fields, stands: "live and archived" };
  return findTasks(listOf(query), query);
}
const findByMetadata = value => findByFilter({ value });

/** The pages of the tasks that have this text as their unique key, argument or metadata, each with a title; and the server's notes. */
async function findByContent(text) {
  const pair = metadataQuery(text);
  const titles = ["With this unique key", "With this argument", "With this metadata value", "With this metadata entry"];
  const results = await Promise.all([findByKey(text), findByFilter({ args: text }), findByMetadata(text), pair.key ? findByFilter(pair) : {}]);
  const matches = results.map(({ page }, at) => [titles[at], page]).filter(([, page], at) => page && results.findIndex(other => other.page === page) === at);
  return { matches, isKey: Boolean(results[0].page), notes: [...new Set(results.flatMap(({ notes = [] }) => notes))] };
}

/** The page for an indexed Celery id or Sidekiq jid. The search by metadata finds the others. */
async function findByFrameworkId(value) {
  const { tasks = [] } = await call("FindTasks", { ids: [value] }).catch(() => ({}));
  return tasks.length > 1 ? link("tasks", "", { value, stands: "live and archived" }) : tasks[0]?.uuid && link("task", tasks[0].uuid);
}

/** The uuids of up to ten tasks each that have this text as their uuid, short id, unique key, Celery id or Sidekiq jid. */
export async function findByIdOrKey(text) {
  const [, uuidPrefix = "", uuidSuffix] = text.match(SHORT_ID) ?? [];
  const lists = [listTasks({ filter: { uniqueKey: text } }, 10), uuidPrefix.length >= 8 ? listTasks({ uuidPrefix, uuidSuffix }, 10) : {}, call("FindTasks", { ids: [text] }).catch(() => ({}))];
  const found = (await Promise.all(lists)).flatMap(({ tasks = [] }) => tasks.map(one => one.task?.uuid ?? one.uuid));
  return [...new Set(found.filter(Boolean))];
}

/** Everything whose name contains the text, and tasks with this short id. */
async function findByName(text, others) {
  const found = seesTasks() ? call("ListRuns", { search: text, pageSize: 10 }).catch(() => ({})) : {};
  const functions = call("GetFunctions", { search: text, maxFunctions: 10 }).then(({ functions = [] }) => [...new Set(functions.map(one => one.function))], () => []);
  const { queues = [] } = await call("GetOverview", { search: text, maxQueues: 10 });
  const runs = ((await found).runs ?? []).map(({ run }) => [run, "run", link("run", run)]);
  const likely = (await others).filter(([name]) => name.includes(text)).slice(0, 10);
  const [, uuidPrefix, uuidSuffix] = text.match(SHORT_ID) ?? [];
  const { tasks = [] } = uuidPrefix && seesTasks() ? await listTasks({ uuidPrefix, uuidSuffix }, 10) : {};
  const begun = tasks.map(({ task }) => [task.uuid, `task in ${task.queue}`, link("task", task.uuid)]);
  return [...begun, ...queues.map(({ queue }) => [queue, "queue", link("queue", queue)]), ...runs, ...likely, ...(await functions).map(name => [name, "function", link("functions", name)])];
}

const choices = (title, options) => html`${title}${options.map(([text, page, kind]) => html`<br /><a href=${page}>${text}</a>${kind && ` (${kind})`}`)}`;

/** For a user who may not search tasks. */
function resolveName(found) {
  if (found.length > 1) return { message: choices("Several names match:", found.map(([name, kind, page]) => [name, page, kind])) };
  return found.length ? { page: found[0][2] } : { message: "No name matches. Searching tasks requires the role read." };
}

/** Returns the only page that matches, or a message. */
async function resolve(text, others) {
  const isUuid = UUID.test(text) && mayOpen("task");
  if (isUuid && await call("GetTaskStateByID", { uuid: text }).then(({ task }) => task, () => true)) return { page: link("task", text) };
  // A user who may not list queues can still open one by name.
  const found = isUuid ? [] : await findByName(text, others).catch(() => [[text, "queue", link("queue", text)]]);
  const exact = found.find(([name]) => name === text)?.[2] || (mayOpen("task") && await findByFrameworkId(text));
  if (exact) return { page: exact };
  if (!seesTasks()) return resolveName(found);
  const { matches, isKey, notes } = await findByContent(text);
  const options = [...matches, ...(isKey ? [] : found.map(([name, kind, page]) => [name, page, kind]))];
  if (!found.length && !isKey && (await call("GetRun", { run: text }).catch(() => ({}))).isKnown) options.push([text, link("run", text), "run"]);
  if (options.length > 1) return { message: choices(matches.length ? "Several matches:" : "Several names match:", options) };
  if (options.length || isUuid) return { page: options[0]?.[1] ?? link("task", text) };
  const { page, hasMore } = await findByFilter({ search: text });
  // The task list continues the search.
  if (page || hasMore) return { page: page ?? link("tasks", "", { search: text }) };
  const search = field => link("tasks", "", { [field]: text, stands: "live and archived" });
  const summary = `No name or task matches. ${notes.map(sentence).join(" ")}`;
  return { message: choices(summary, [["Search all tasks", search("search")], ["Search payloads", search("payload")]]) };
}

/** The `/` key focuses this field. */
export function Search() {
  const [field, others] = [useRef(), useRef()];
  const [shown, setShown] = useState([]);
  const [why, setWhy] = useState("");
  useEffect(() => {
    const jump = event => {
      if (event.key !== "/" || event.target.closest("input, select, textarea")) return;
      event.preventDefault();
      field.current.focus();
    };
    const leave = () => setWhy("");
    addEventListener("keydown", jump);
    addEventListener("hashchange", leave);
    return () => { removeEventListener("keydown", jump); removeEventListener("hashchange", leave); };
  }, []);
  const type = async () => {
    setWhy("");
    const text = field.current.value.trim();
    const found = await findByName(text, others.current).catch(() => []);
    // Responses may arrive out of order.
    if (field.current.value.trim() === text) setShown(found);
  };
  const open = place => {
    location.hash = place;
    field.current.value = "";
    field.current.blur();
  };
  const go = async event => {
    event.preventDefault();
    const text = field.current.value.trim();
    if (!text) return;
    setWhy("Searching…");
    const { page, message = "" } = await resolve(text, others.current);
    if (field.current.value.trim() !== text) return;
    setWhy(message);
    if (page) open(page);
  };
  return html`<form class="find" role="search" onSubmit=${go}>
    <input ref=${field} type="search" list="known" aria-label="Search for a queue, function, schedule, limit, worker or run by name, or for a task by id, unique key, argument, error or metadata" placeholder="Search (press /)" onFocus=${() => { others.current = listedNames(); }} onInput=${type} />
    <datalist id="known">${shown.map(([name, kind]) => html`<option key=${kind + name} value=${name}>${kind}</option>`)}</datalist>
    <span role="status">${why}</span></form>`;
}

// The search field, which finds tasks, queues, functions, runs, schedules, limits and workers.
import { useEffect, useRef, useState } from "../vendor/preact-htm.js";
import { call } from "./api.js";
import { link } from "./components.js";
import { sentence } from "./format.js";
import { html } from "./html.js";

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
  const { tasks = [], notes = [] } = await listTasks(criteria, 2);
  return { notes, tasks, page: tasks.length > 1 ? link("tasks", "", query) : tasks[0] && link("task", tasks[0].task.uuid) };
}

const findByKey = uniqueKey => findTasks({ filter: { uniqueKey } }, { uniqueKey });
const findByMetadata = value => findTasks({ metadataValue: value }, { value, stands: "live and archived" });

/** The page for an indexed Celery id. The search by metadata finds the others. */
async function findByCeleryId(value) {
  const { tasks = [] } = await call("FindTasks", { ids: [value] }).catch(() => ({}));
  return tasks.length > 1 ? link("tasks", "", { key: "celery_id", value, stands: "live and archived" }) : tasks[0] && link("task", tasks[0].uuid);
}

/** Everything whose name contains the text, and tasks with this short id. */
async function findByName(text, others) {
  const found = call("ListRuns", { search: text, pageSize: 10 }).catch(() => ({}));
  const functions = call("GetFunctions", { search: text, maxFunctions: 10 }).then(({ functions = [] }) => [...new Set(functions.map(one => one.function))], () => []);
  const { queues = [] } = await call("GetOverview", { search: text, maxQueues: 10 });
  const runs = ((await found).runs ?? []).map(({ run }) => [run, "run", link("run", run)]);
  const likely = (await others).filter(([name]) => name.includes(text)).slice(0, 10);
  const [, uuidPrefix, uuidSuffix] = text.match(SHORT_ID) ?? [];
  const { tasks = [] } = uuidPrefix ? await listTasks({ uuidPrefix, uuidSuffix }, 10) : {};
  const begun = tasks.map(({ task }) => [task.uuid, `task in ${task.queue}`, link("task", task.uuid)]);
  return [...begun, ...queues.map(({ queue }) => [queue, "queue", link("queue", queue)]), ...runs, ...likely, ...(await functions).map(name => [name, "function", link("functions", name)])];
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
    if (!text) return undefined;
    // Another system's id, such as Celery's, is a UUID in the metadata.
    if (UUID.test(text)) {
      const isTask = await call("GetTaskStateByID", { uuid: text }).then(({ task }) => task, () => true);
      return open((!isTask && (await findByCeleryId(text) || (await findByKey(text)).page || (await findByMetadata(text)).page)) || link("task", text));
    }
    // A user who may not list queues can still open one by name.
    const [found, byKey] = await Promise.all([findByName(text, others.current).catch(() => [[text, "queue", link("queue", text)]]), findByKey(text)]);
    const named = found.find(([name]) => name === text)?.[2];
    const byLabel = !named && byKey.page && await findByMetadata(text);
    if (byLabel?.page && (byLabel.tasks.length > 1 || byLabel.tasks[0].task.uniqueKey !== text)) {
      return setWhy(html`Several tasks match:<br /><a href=${byKey.page}>With this unique key</a><br /><a href=${byLabel.page}>With this label</a>`);
    }
    const place = named || byKey.page || await findByCeleryId(text) || (found.length === 1 && found[0][2]);
    if (place) return open(place);
    if (found.length) return setWhy(html`Several names match:${found.map(([name, kind, page]) => html`<br /><a href=${page}>${name}</a> (${kind})`)}`);
    if ((await call("GetRun", { run: text }).catch(() => ({}))).isKnown) return open(link("run", text));
    setWhy("Searching task metadata…");
    const { page, notes } = await findByMetadata(text);
    if (page) return open(page);
    return setWhy(html`No name, task id or unique key matches, and a one-second search found no such metadata value. ${[...new Set([...byKey.notes, ...notes])].map(sentence).join(" ")} <a href=${link("tasks", "", { payload: text, stands: "live and archived" })}>Search payloads</a>`);
  };
  return html`<form class="find" role="search" onSubmit=${go}>
    <input ref=${field} type="search" list="known" aria-label="Search for a queue, function, schedule, limit, worker or run by name, or for a task by id, unique key or metadata value" placeholder="Search (press /)" onFocus=${() => { others.current = listedNames(); }} onInput=${type} />
    <datalist id="known">${shown.map(([name, kind]) => html`<option key=${kind + name} value=${name}>${kind}</option>`)}</datalist>
    <span role="status">${why}</span></form>`;
}

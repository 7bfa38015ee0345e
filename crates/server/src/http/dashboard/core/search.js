// The search field, which finds tasks, queues, runs, limits and workers.
import { useEffect, useRef, useState } from "../vendor/preact-htm.js";
import { call } from "./api.js";
import { link } from "./components.js";
import { html } from "./html.js";

const UUID = /^[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}$/i;

/** Connected workers, those of the last hour, and all limits, or none if the user may not read them. */
const workersAndLimits = async () => {
  const names = ({ workers = [] }) => workers.map(one => one.name ?? one.worker).filter(Boolean);
  const lists = [call("ListConnectedWorkers", { pageSize: 1000 }), call("GetWorkers", { maxWorkers: 1000 })].map(list => list.then(names, () => []));
  const workers = Promise.all(lists).then(all => [...new Set(all.flat())].map(worker => [worker, "worker", link("workers", "", { find: worker })]));
  const limits = call("GetLimits").then(({ limits = [] }) => limits.map(({ name }) => [name, "limit", link("limits", name)]), () => []);
  return [...await limits, ...await workers];
};

const UUID_PREFIX = /^[0-9a-f][0-9a-f-]{3,}$/i;

/** Searches live and archived tasks. */
const tasks = async (criteria, most) => ((await call("ListTasks", { ...criteria, filter: { orArchived: true }, newestFirst: true, pageSize: most })).tasks ?? []).map(({ task }) => [task.uuid, `task in ${task.queue}`, link("task", task.uuid)]);

/** The page of the task or tasks with this metadata value, if there are any. */
async function findByMetadata(text) {
  const having = await tasks({ metadataValue: text }, 2).catch(() => []);
  return having.length > 1 ? link("tasks", "", { value: text, stands: "live and archived" }) : having[0]?.[2];
}

/** Queues, runs, limits and workers whose names contain the text, and tasks whose UUIDs start with it. */
async function findByName(text, others) {
  const found = call("ListRuns", { search: text, pageSize: 10 }).catch(() => ({}));
  const { queues = [] } = await call("GetOverview", { search: text, maxQueues: 10 });
  const runs = ((await found).runs ?? []).map(({ run }) => [run, "run", link("run", run)]);
  const likely = (await others).filter(([name]) => name.includes(text)).slice(0, 10);
  const begun = UUID_PREFIX.test(text) ? await tasks({ uuidPrefix: text }, 10) : [];
  return [...begun, ...queues.map(({ queue }) => [queue, "queue", link("queue", queue)]), ...runs, ...likely];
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
    // Another system's id, such as Celery's, is a UUID in the metadata.
    if (UUID.test(text)) {
      const isTask = await call("GetTaskStateByID", { uuid: text }).then(({ task }) => task, () => true);
      return open((!isTask && await findByMetadata(text)) || link("task", text));
    }
    // A user who may not list queues can still open one by name.
    const found = text ? await findByName(text, others.current).catch(() => [[text, "queue", link("queue", text)]]) : [];
    const [place] = found.filter(([name]) => name === text).concat(found.length === 1 ? found : []);
    if (place) return open(place[2]);
    if (!found.length && text) {
      const run = await call("GetRun", { run: text }).catch(() => ({}));
      if (run.isKnown) return open(link("run", text));
      setWhy("Searching task metadata…");
      const having = await findByMetadata(text);
      if (having) return open(having);
    }
    return setWhy(found.length ? "Several names match. Select one." : "No queue, limit, worker or run has this name. A one-second search found no task with this UUID or metadata value.");
  };
  return html`<form class="find" role="search" onSubmit=${go}>
    <input ref=${field} type="search" list="known" aria-label="Search for a queue, limit, worker or run by name, or for a task by UUID or metadata value" placeholder="Search (press /)" onFocus=${() => { others.current = workersAndLimits(); }} onInput=${type} />
    <datalist id="known">${shown.map(([name, kind]) => html`<option key=${kind + name} value=${name}>${kind}</option>`)}</datalist>
    <span role="status">${why}</span></form>`;
}

// The list of runs (workflows), with their progress and whether they are stuck.
import { call, usePolled } from "../core/api.js";
import { ErrorBanner, Table, TaskLink, link } from "../core/components.js";
import { ago, number, sentence } from "../core/format.js";
import { html } from "../core/html.js";
import { usePages } from "../core/navigation.js";
import { StatusBar } from "./run.js";

const STATES = { "": "All", stuck: "Stuck", going_on: "Running", dead: "With dead tasks", completed: "Completed", canceled: "Canceled" };
const STATE_LABELS = { stuck: "stuck", going_on: "running", dead: "has dead tasks" };
/** There may be many runs, so they are polled less often. */
const RUNS_MS = 10000;

function sharesOf({ submitted, completed, inFlight, dead, canceled, expired }) {
  const known = [["completed", completed], ["running", inFlight], ["dead", dead], ["canceled", canceled], ["expired", expired]].map(([name, tasks]) => [name, number(tasks)]);
  const rest = number(submitted) - known.reduce((sum, [, tasks]) => sum + tasks, 0);
  return known.toSpliced(2, 0, ["pending", Math.max(rest, 0)]);
}

const Row = ({ one }) => html`<tr><td><a href=${link("run", one.run)}>${one.run}</a></td>
  <td class=${`name ${["stuck", "dead"].includes(one.state) ? "hot" : ""}`}>${STATE_LABELS[one.state] ?? one.state}</td><td class="far"><${StatusBar} shares=${sharesOf(one)} />${one.stuck && html`<p>${sentence(one.stuck)}</p>`}</td>
  <td>${ago(one.firstTime)}</td><td>${ago(one.lastTime)}</td></tr>`;

function DurableWorkflows() {
  const { data, of } = usePolled(() => call("ListTasks", { filter: { statuses: ["suspended"] }, newestFirst: true, pageSize: 10 }), [], RUNS_MS);
  return html`<h3>Durable workflows</h3>
    <p class="soft">A durable workflow is a single task, whose page shows its steps. It belongs to a run only if it was submitted with a run name.
      ${" "}Find running and finished workflows <a href=${link("functions")}>by function</a>, or list all <a href=${link("tasks", "", { stands: "suspended" })}>suspended durable workflows</a>.</p>
    ${data?.tasks && html`<${Table} label="Suspended workflows" of=${of} titles=${["Newest suspended", "Function", "Queue", "Submitted", "Last updated"]}>${data.tasks.map(({ task }) => html`<tr key=${task.uuid}>
      <td><${TaskLink} uuid=${task.uuid} /></td><td class="name">${task.metadata?.function}</td><td class="name">${task.queue}</td><td>${ago(task.submitTime)}</td><td>${ago(task.updateTime)}</td></tr>`)}</${Table}>`}`;
}

export function Runs({ query: { state = "", find = "" } }) {
  const [page, pages] = usePages();
  const list = usePolled(() => call("ListRuns", { state, search: find, pageToken: page }), [state, find, page], RUNS_MS);
  const { runs = [], nextPageToken } = list.data ?? {};
  const show = event => { event.preventDefault(); location.hash = link("runs", "", { state, find: event.target.find.value.trim() }); };
  return html`<h2>Runs</h2>
    <p class="soft">A run groups the tasks that share a run name. See also <a href=${link("schedules")}>the outcomes of schedules</a>.</p>
    <form class="row" onSubmit=${show}><label>Name<input name="find" type="search" autocapitalize="none" defaultValue=${find} placeholder="Contains…" /></label><button class="primary">Search</button>
      <span class="pick" role="group" aria-label="Filter by status">${Object.entries(STATES).map(([one, words]) => html`<a href=${link("runs", "", { state: one, find })} aria-current=${one === state ? "true" : null}>${words}</a>`)}</span></form>
    <${ErrorBanner} error=${list.error} />
    <${Table} label="Runs" of=${list.of} titles=${["Run", "Status", "Progress", "Started", "Last updated"]}>${runs.map(one => html`<${Row} key=${one.run} one=${one} />`)}</${Table}>
    ${list.data && !runs.length && html`<p class="soft">${state || find ? "No matching runs." : "No runs yet. To start one, submit a task with a run name: corndogs task submit -q mail --run weekly"}</p>`}
    ${pages(nextPageToken)}<${DurableWorkflows} />`;
}

// Bulk operations: selecting their tasks, and asking for confirmation.
import { call } from "../core/api.js";
import { count, counted } from "../core/format.js";
import { html } from "../core/html.js";
import { duplicateWarning } from "../cluster/audit.js";
import { runBulkOperation } from "./bulk-progress.js";

const MAX_COUNTED = 20000;
/** The maximum number of UUIDs that one operation keeps in memory. */
const MAX_DELAYED = 100000;
/** The maximum page size of a task list. */
const BATCH_SIZE = 1000;
/** The maximum number of queues that the server lists for a cause. */
const MAX_QUEUES = 100;
/** Longer errors would not fit into an audit record. */
const LONGEST_ERROR = 150;

/** Describes a list's filter. The audit log stores this text, and a repeated operation is detected by comparing it. */
function describeFilter({ filter: { uuids = [], queue, currentState, worker, run, isInFlight, isDelayed, metadata = {}, ...filter }, cause, metadataValue, status: wanted, errorPart, payloadPart }) {
  const named = [["queue", queue], ["state", currentState !== wanted && currentState], ["worker", worker], ["run", run], ["error", cause?.slice(0, LONGEST_ERROR)], ["error containing", errorPart], ["payload containing", payloadPart], ["metadata value", metadataValue], ...Object.entries(metadata)];
  const status = [[isInFlight === true, "in flight"], [wanted || isDelayed, wanted ?? "delayed"], [filter.updatedFrom || filter.updatedBefore, "in the selected time range"], [cause === "", "without a message"]];
  const words = [...named.filter(([, value]) => value).map(pair => pair.join(" ")), ...status.filter(([is]) => is).map(([, word]) => word)];
  if (uuids.length) words.unshift(uuids.length === 1 ? uuids[0] : "selected manually");
  return words.join(", ") || "all queues";
}

const taskCount = tasks => counted(tasks, "task");

/** The dialog's button labels for an operation that destroys tasks. `amount` is their number in words. */
const destructiveLabels = (verb, amount, tasks) => ({ confirm: `${verb} ${amount}`, dismiss: tasks === 1 ? "Keep it" : "Keep them" });

/** Whether a list's description identifies its tasks. It does not for time ranges and manual selections. */
const isNamed = ({ filter: { uuids = [], updatedFrom, updatedBefore } }) => uuids.length < 2 && !updatedFrom && !updatedBefore;

/** A confirmation prompt, followed by a warning if the same operation ran recently. */
async function withDuplicateWarning(text, method, about, isSure = true) {
  const before = isSure && await duplicateWarning(method, about);
  return before ? [text, html`<b>${before}</b>`] : text;
}

/** Yields the tasks of these lists as filters, one for each batch. */
async function* batches(lists) {
  for (const { filter, ...criteria } of lists) {
    const isFilter = Object.values(criteria).every(value => value === undefined);
    if (isFilter) yield filter;
    // Bulk calls do not support some list criteria, so those tasks are selected by UUID.
    let pageToken = isFilter ? undefined : "";
    while (pageToken !== undefined) {
      const page = await call("ListTasks", { filter, ...criteria, pageSize: BATCH_SIZE, pageToken });
      const uuids = (page.tasks ?? []).map(({ task }) => task.uuid);
      if (uuids.length) yield { ...filter, uuids };
      pageToken = page.nextPageToken || undefined;
    }
  }
}

/**
 * Returns a confirmation prompt with the number of tasks in a list, the operation on them, and the dialog's button labels. Tasks that arrive
 * while the dialog is open are not affected.
 */
export const confirmBulk = (list, question, method, how = {}) => async () => {
  let [uuids, held, pageToken] = [[], 0, ""];
  do {
    const page = await call("ListTasks", { ...list, pageSize: BATCH_SIZE, pageToken });
    uuids.push(...(page.tasks ?? []).map(({ task }) => task.uuid));
    held += (page.tasks ?? []).filter(listed => listed.isInFlight).length;
    pageToken = page.nextPageToken ?? "";
  } while (pageToken && uuids.length < MAX_COUNTED);
  const lose = held ? `; ${count(held)} in flight, whose workers will lose their leases` : "";
  const words = describeFilter(list);
  const amount = `${pageToken ? "more than " : ""}${taskCount(uuids.length)}`;
  const tasks = `${amount} (${words}${lose})`;
  const chosen = function* () {
    for (let at = 0; at < uuids.length; at += BATCH_SIZE) yield { ...list.filter, uuids: uuids.slice(at, at + BATCH_SIZE) };
  };
  const act = { method, how, about: words, tasks: pageToken ? undefined : uuids.length, includeInFlight: pageToken ? true : held > 0 };
  const labels = method === "CancelTasks" ? destructiveLabels("Cancel", amount, uuids.length) : undefined;
  return [await withDuplicateWarning(question(tasks), method, words, isNamed(list)), () => runBulkOperation(act, pageToken ? batches([list]) : chosen()), labels];
};

/** Confirms making a list's delayed tasks available immediately. Each keeps its states, which a requeue must specify. */
export const confirmRetryNow = ({ filter, ...criteria }) => async () => {
  const list = { ...criteria, filter: { ...filter, isDelayed: true } };
  const steps = [];
  let [tasks, pageToken] = [0, ""];
  do {
    const page = await call("ListTasks", { ...list, pageSize: BATCH_SIZE, pageToken });
    const byStates = new Map();
    for (const { task: { uuid, currentState, autoTargetState }, isSuspended } of page.tasks ?? []) {
      // A suspended task is also delayed, but it is not waiting for a retry.
      if (isSuspended) continue;
      const states = JSON.stringify([currentState, autoTargetState]);
      if (!byStates.has(states)) byStates.set(states, { ...list.filter, currentState, uuids: [], how: { newState: currentState, autoTargetState } });
      byStates.get(states).uuids.push(uuid);
      tasks += 1;
    }
    steps.push(...byStates.values());
    pageToken = page.nextPageToken ?? "";
  } while (pageToken && tasks < MAX_DELAYED);
  const [method, words] = ["RequeueTasks", describeFilter(list)];
  const question = `Retry ${pageToken ? "the first " : ""}${taskCount(tasks)} (${words}) now? Each task gets its full number of attempts again.`;
  return [await withDuplicateWarning(question, method, words, isNamed(list)), () => runBulkOperation({ method, about: words, tasks }, steps), { confirm: `Retry ${taskCount(tasks)} now` }];
};

/** Confirms an operation on the dead tasks of a cause, in all its queues, as counted at `readAt`. */
export const confirmCause = ({ cause = "", queues = [], dead }, readAt, verb, effect, method) => async () => {
  const names = queues.filter(one => Number(one.dead)).map(one => one.queue);
  // The command line writes the same description to the audit log.
  const words = `dead in ${names.slice(0, 3).join(", ")}${names.length > 3 ? ` and ${count(names.length - 3)} more` : ""}, ${cause ? `error ${cause.slice(0, LONGEST_ERROR)}` : "without a message"}`;
  // The cause may have more queues than the server lists.
  const places = queues.length < MAX_QUEUES ? names : [undefined];
  const lists = places.map(queue => ({ filter: { queue, currentState: "dead", updatedBefore: readAt }, cause }));
  const amount = taskCount(Number(dead));
  const isPurge = method === "CancelTasks";
  const how = isPurge ? { force: true } : {};
  const labels = isPurge ? destructiveLabels(verb, amount, Number(dead)) : { confirm: `${verb} ${amount}` };
  return [await withDuplicateWarning(`${verb} ${amount} (${words})? ${effect}`, method, words), () => runBulkOperation({ method, how, about: words, tasks: Number(dead) }, batches(lists)), labels];
};

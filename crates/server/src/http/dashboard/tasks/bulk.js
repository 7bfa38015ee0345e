// Bulk operations: selecting their tasks, and asking for confirmation.
import { call } from "../core/api.js";
import { count, counted } from "../core/format.js";
import { html } from "../core/html.js";
import { maskCondition } from "../core/settings.js";
import { duplicateWarning } from "../cluster/audit.js";
import { runBulkOperation } from "./bulk-progress.js";
import { cancellationWarning } from "./celery.js";
import { conditions as splitConditions } from "./filter.js";

const MAX_COUNTED = 20000;
/** The maximum page size of a task list. */
const BATCH_SIZE = 1000;
/** The maximum number of queues that the server lists for a cause. */
const MAX_QUEUES = 100;
/** Longer errors would not fit into an audit record. */
const LONGEST_ERROR = 150;

/** Describes a list's filter. The audit log stores this text, and a repeated operation is detected by comparing it. */
export function describeFilter({ filter: { uuids = [], queue, stage, currentState, worker, run, uniqueKey, statuses = [], metadata = {}, ...filter }, query = "", arguments: conditions, cause, metadataValue, errorPart, payloadPart }) {
  const named = [["queue", queue], ["matching", splitConditions(query).map(maskCondition).join(" and ")], ["stage", stage], ["state", currentState], ["unique key", uniqueKey], ["worker", worker], ["run", run], ["error", cause?.slice(0, LONGEST_ERROR)], ["error containing", errorPart], ["arguments", conditions?.map(maskCondition).join(" and ")], ["payload containing", payloadPart], ["metadata value", metadataValue], ...Object.entries(metadata)];
  const status = [[statuses.length, statuses.join(" or ")], [filter.updatedFrom || filter.updatedBefore, "in the selected time range"], [cause === "", "without a message"]];
  const words = [...named.filter(([, value]) => value).map(pair => pair.join(" ")), ...status.filter(([is]) => is).map(([, word]) => word)];
  if (uuids.length) words.unshift(uuids.length === 1 ? uuids[0] : "selected manually");
  return words.join(", ") || "all queues";
}

const taskCount = tasks => counted(tasks, "task");

/** The dialog's button labels for an operation that destroys tasks. `amount` is their number in words. */
const destructiveLabels = (verb, amount, tasks) => ({ confirm: `${verb} ${amount}`, dismiss: tasks === 1 ? "Keep it" : "Keep them" });

/** Whether a list's description identifies its tasks. It does not for time ranges, manual selections and masked arguments. */
const isNamed = ({ filter: { uuids = [], updatedFrom, updatedBefore }, query = "", arguments: conditions = [] }) => uuids.length < 2 && !updatedFrom && !updatedBefore && [...splitConditions(query), ...conditions].every(text => maskCondition(text) === text);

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
 * while the dialog is open are not affected. `how` has the request's other fields. For moving and rescheduling, it is a function of the dialog's inputs.
 */
export const confirmBulk = (list, verb, effect, method, how = {}) => async () => {
  let [listed, pageToken] = [[], ""];
  do {
    const page = await call("ListTasks", { ...list, filter: { ...list.filter, isArchived: false }, pageSize: BATCH_SIZE, pageToken });
    listed.push(...page.tasks ?? []);
    pageToken = page.nextPageToken ?? "";
  } while (pageToken && listed.length < MAX_COUNTED);
  const [uuids, held] = [listed.map(({ task }) => task.uuid), listed.filter(one => one.isInFlight).length];
  const hasInputs = typeof how === "function";
  const lose = held ? `; ${count(held)} running, ${hasInputs ? "which will be skipped" : "whose workers will lose their leases"}` : "";
  const words = describeFilter(list);
  if (!uuids.length) throw new Error(`No live task matches (${words}).`);
  const amount = `${pageToken ? "more than " : ""}${taskCount(uuids.length)}`;
  const tasks = `${amount} (${words}${lose})`;
  const chosen = function* () {
    for (let at = 0; at < uuids.length; at += BATCH_SIZE) yield { ...list.filter, uuids: uuids.slice(at, at + BATCH_SIZE) };
  };
  const warning = method === "CancelTasks" ? cancellationWarning(listed) : "";
  const act = { method, statuses: list.filter.statuses, about: words, tasks: pageToken ? undefined : uuids.length, includeInFlight: pageToken ? true : held > 0 };
  const labels = method === "CancelTasks" ? destructiveLabels(verb, amount, uuids.length) : { confirm: `${verb} ${amount}` };
  const run = inputs => runBulkOperation({ ...act, how: hasInputs ? how(inputs) : how }, pageToken ? batches([list]) : chosen());
  return [await withDuplicateWarning(`${verb} ${tasks}? ${effect}${warning}`, method, words, isNamed(list) && !hasInputs), run, labels];
};

/** The ways to make tasks available immediately. Each affects only its own statuses. */
export const REQUEUE = { label: "Requeue", verb: "Requeue", statuses: ["dead", "retrying"], effect: "Each task gets its full number of attempts again." };
const RUN_NOW = { label: "Run now", verb: "Run", statuses: ["scheduled"], effect: "Each task runs now, ahead of its scheduled time." };
export const REQUEUES = [REQUEUE, RUN_NOW, { ...REQUEUE, label: "Requeue running", statuses: ["running"] }];

/** Confirms one of REQUEUES. Returns nothing if the list's filter excludes all of its statuses. */
export function confirmRequeue({ filter, ...criteria }, { verb, effect, statuses: affected }) {
  const statuses = affected.filter(status => filter.statuses?.includes(status) ?? true);
  return statuses.length ? confirmBulk({ ...criteria, filter: { ...filter, statuses } }, verb, effect, "RequeueTasks") : undefined;
}

/** Confirms an operation on the dead tasks of a cause, in all its queues, as counted at `readAt`. `stage` narrows them. */
export const confirmCause = ({ cause = "", queues = [], dead, stage }, readAt, verb, effect, method) => async () => {
  const names = queues.filter(one => Number(one.dead)).map(one => one.queue);
  // The command line writes the same description to the audit log.
  const words = `dead in ${names.slice(0, 3).join(", ")}${names.length > 3 ? ` and ${count(names.length - 3)} more` : ""}, ${stage ? `stage ${stage}, ` : ""}${cause ? `error ${cause.slice(0, LONGEST_ERROR)}` : "without a message"}`;
  // The cause may have more queues than the server lists.
  const places = queues.length < MAX_QUEUES ? names : [undefined];
  const lists = places.map(queue => ({ filter: { queue, stage, currentState: "dead", updatedBefore: readAt }, cause }));
  const amount = taskCount(Number(dead));
  const isPurge = method === "CancelTasks";
  const how = isPurge ? { force: true } : {};
  const labels = isPurge ? destructiveLabels(verb, amount, Number(dead)) : { confirm: `${verb} ${amount}` };
  return [await withDuplicateWarning(`${verb} ${amount} (${words})? ${effect}`, method, words), () => runBulkOperation({ method, how, about: words, tasks: Number(dead) }, batches(lists)), labels];
};

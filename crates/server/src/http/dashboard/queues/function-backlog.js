// Counts the waiting and retrying tasks of each function. The server keeps such counts only for queues.
import { call } from "../core/api.js";

const [MAX_COUNTED, BUDGET_MS] = [5000, 1000];

/** One row for each queue and function. With `isPartial`, the counts are lower bounds. */
export async function fetchBacklog(queue, name) {
  const filter = { queue, statuses: ["waiting", "retrying"], metadata: name ? { function: name } : {} };
  const [listed, deadline] = [[], performance.now() + BUDGET_MS];
  let pageToken;
  do {
    const page = await call("ListTasks", { filter, pageSize: 1000, pageToken });
    listed.push(...page.tasks ?? []);
    pageToken = page.nextPageToken;
  } while (pageToken && listed.length < MAX_COUNTED && performance.now() < deadline);
  const groups = Map.groupBy(listed.filter(({ task }) => task.metadata?.function), ({ task }) => JSON.stringify([task.queue, task.metadata.function]));
  const rows = [...groups.values()].map(tasks => {
    const [{ task }] = tasks;
    const waiting = tasks.filter(({ status }) => status === "waiting").length;
    return { queue: task.queue, function: task.metadata.function, waiting, retrying: tasks.length - waiting };
  });
  return { rows: rows.sort((a, b) => b.waiting - a.waiting), isPartial: Boolean(pageToken) };
}

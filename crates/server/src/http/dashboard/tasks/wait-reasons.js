// Explains why a task is waiting.
import { SLOW_POLL_MS, call, usePolled } from "../core/api.js";
import { link } from "../core/components.js";
import { count, number, timestamp } from "../core/format.js";
import { html } from "../core/html.js";
import { Blocked, pausedUntil } from "../limits/throttling.js";

/** The server counts at most this many tasks ahead of a task. */
const MAX_AHEAD = 1000;

/** Describes how many tasks are ahead of this one. `crowd` is the number waiting in its queue and state, if the count was capped. */
function ahead({ ahead, aheadByPriority }, crowd) {
  const least = value => (number(value) < MAX_AHEAD ? count(value) : `${count(value)} or more`);
  const first = number(ahead) === 1 ? "1 task is" : `${least(ahead)}${crowd ? ` of the ${count(crowd)} waiting tasks are` : " tasks are"}`;
  return `${first} ahead of it, ${least(aheadByPriority)} of them because of a higher priority`;
}

/** The reasons why a task is waiting. `settings` are those of its queue, and `limits` are the limits that may block it. */
function reasons({ uuid, queue, metadata = {} }, waiting, settings = {}, limits = [], crowd) {
  if (waiting.awaited) return [`it is suspended, waiting for ${waiting.awaited.join(", ")}`];
  const order = (settings.orderBy ?? []).at(-1);
  const before = order && metadata[order] ? html`<a href=${link("tasks", "", { queue, key: order, value: metadata[order], order: "oldest first" })}>an earlier task with ${order} ${metadata[order]}</a>` : "an earlier task";
  const fragments = {
    paused: `its queue is paused${pausedUntil(settings)}`, regrouping: "its queue's tasks are being regrouped",
    max_in_flight: "its queue has reached its concurrency limit", max_in_flight_per_group: "its group has reached its concurrency limit",
    order_by: html`its queue is processed in order, and ${before} must finish first`,
  };
  const why = (waiting.limits ?? []).map(limit => fragments[limit] ?? `its queue has reached its ${limit} limit`);
  why.push(...(waiting.blockedBy ?? []).map(use => html`<${Blocked} use=${use} uuid=${uuid} limit=${limits.find(limit => limit.name === use.limit)} />`));
  if (number(waiting.delayedUntil)) why.unshift(`it is not due until ${timestamp(waiting.delayedUntil)}`);
  if (number(waiting.partsLeft)) why.push(`${count(waiting.partsLeft)} of its dependencies must finish first`);
  if (number(waiting.ahead)) why.push(ahead(waiting, crowd));
  if (!number(waiting.claimsInLastHour)) why.push("no worker has claimed a task like this from its queue in the last hour");
  return why.length ? why : ["it is next in line"];
}

export function WaitReasons({ task, waiting }) {
  const { uuid } = task;
  const [isLimited, isBlocked, isLate] = [Boolean(waiting.limits), Boolean(waiting.blockedBy), number(waiting.ahead) >= MAX_AHEAD];
  const about = usePolled(async () => (isLimited ? (await call("GetQueue", { queue: task.queue })).settings : undefined), [uuid, isLimited], SLOW_POLL_MS);
  const limits = usePolled(async () => (isBlocked ? (await call("GetLimits")).limits : undefined), [uuid, isBlocked], SLOW_POLL_MS);
  const lines = usePolled(async () => (isLate ? (await call("GetQueueFigures", { queue: task.queue, maxLines: 1000 })).lines : undefined), [uuid, isLate], 10000);
  const crowd = lines.data?.find(({ state }) => state === task.currentState)?.waiting;
  return html`<ul class="plain">${reasons(task, waiting, about.data, limits.data, crowd).map(why => html`<li>${why}</li>`)}</ul>`;
}

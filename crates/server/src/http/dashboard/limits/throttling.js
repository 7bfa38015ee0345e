// Descriptions of the limits and pauses that block tasks, and the controls for pausing.
import { useRef } from "../vendor/preact-htm.js";
import { ActionButton, onEnter } from "../core/components.js";
import { count, counted, duration, formatSeconds, futureTime, ms, number, size } from "../core/format.js";
import { html } from "../core/html.js";

/** Describes a limit, as in `100 per minute for each tenant`. */
export function describeLimit({ unit = "", amount, per, by = [], amounts = {}, tiers = {}, smooth, countFromEnd, stage }) {
  const each = `${by.length > 0 ? ` for each ${by.join(" and ")}` : ""}${stage ? ` in the stage ${stage}` : ""}`;
  const exceptions = [[Object.keys(tiers).length, "tier"], [Object.keys(amounts).length, "override"]].filter(([many]) => many).map(pair => counted(...pair)).join(" and ");
  if (!number(amount) && !exceptions) return `unlimited${each} (can only be paused)`;
  const allowed = number(per) ? `${unit && `${unit} `}per ${formatSeconds(number(per)).replace(/^1 /, "")}` : `concurrent ${unit || (number(amount) === 1 ? "task" : "tasks")}`;
  const most = number(amount) ? `${count(amount)} ${allowed}${each}` : `unlimited${each}`;
  return [most, smooth && "spread evenly", countFromEnd && "counted from the end of each attempt", exceptions && `with ${exceptions}`].filter(Boolean).join(", ");
}

/** Describes the limits among the settings of a queue or a stage. */
export const describeQueueLimits = settings => [
  [settings.maxInFlight, value => `concurrency ${count(value)}`],
  [settings.maxInFlightPerGroup, value => `concurrency ${count(value)} per ${settings.groupBy || "group"}`],
  [settings.rateLimit?.amount, value => `rate limit ${count(value)} per ${formatSeconds(number(settings.rateLimit.per)).replace(/^1 /, "")}`],
  [settings.maxWaiting, value => `≤ ${count(value)} waiting`],
  [settings.maxWaitingPerGroup, value => `≤ ${count(value)} waiting per ${settings.groupBy}`],
  [settings.maxBytes, value => `≤ ${size(value)}`],
].filter(([value]) => number(value)).map(([value, say]) => say(value));

/** The end of a limit's indefinite pause. */
const NEVER = "9223372036854775807";
const timeLeft = ns => duration(Math.max(1, ms(ns) - Date.now()));

/** Describes when a pause ends, and its reason. */
export const pausedUntil = ({ pausedUntil, pauseReason }) => `${pausedUntil === NEVER ? " indefinitely" : number(pausedUntil) ? ` until ${futureTime(pausedUntil)}, ${timeLeft(pausedUntil)} left` : ""}${pauseReason ? `: ${pauseReason}` : ""}`;

/** The capacity that a key is using. */
export const usage = use => number(use.reserved) + number(use.spent);

/** Describes when a key next gets capacity. */
export function nextRefill(use) {
  if (use.pausedUntil === NEVER) return "paused indefinitely";
  if (number(use.pausedUntil)) return `paused until ${futureTime(use.pausedUntil)}`;
  if (number(use.nextBack)) return futureTime(use.nextBack);
  return use.firstUuid || use.firstNeeds ? "when a task finishes" : "";
}

/** Resuming at least this many waiting tasks requires confirmation. */
const CONFIRM_FROM = 1000;

/** Asks for confirmation if resuming `what` would release many waiting tasks. */
export const confirmResume = (what, waiting, qualifier = "") => async () => {
  const tasks = number(await waiting());
  return tasks >= CONFIRM_FROM ? `Resume ${what}? ${qualifier}${count(tasks)} waiting tasks will become available immediately.` : undefined;
};

export const PAUSES = [600, 1800, 3600, 4 * 3600, 86400];

/** Controls to pause or resume. `set` receives the seconds and the reason, or only 0 to resume; `ask` confirms resuming. */
export function Pause({ isPaused, isEndless, set, ask, done, disabled }) {
  const [seconds, reason] = [useRef(), useRef()];
  if (isPaused) return html`<${ActionButton} kind="primary" run=${() => set(0)} ask=${ask} dismiss="Keep paused" done=${done} disabled=${disabled}>Resume</${ActionButton}>`;
  return html`<label>Pause duration<select ref=${seconds} disabled=${disabled}>${isEndless && html`<option value="">Until resumed</option>`}${PAUSES.map(one => html`<option value=${one}>${formatSeconds(one)}</option>`)}${!isEndless && html`<option value="-1">Until resumed</option>`}</select></label>
    <label>Reason<input ref=${reason} maxlength="255" placeholder="Optional" onKeyDown=${onEnter} disabled=${disabled} /></label>
    <${ActionButton} run=${() => set(number(seconds.current.value), reason.current.value.trim())} done=${done} disabled=${disabled}>Pause</${ActionButton}>`;
}

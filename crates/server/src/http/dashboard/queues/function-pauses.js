// Pausing and resuming one function of a queue.
import { call, usePolled } from "../core/api.js";
import { ErrorBanner, link } from "../core/components.js";
import { timestamp } from "../core/format.js";
import { html } from "../core/html.js";
import { Pause, confirmResume, pausedUntil } from "../limits/throttling.js";
import { fetchBacklog } from "./function-backlog.js";

function Controls({ queue, name, may, ...props }) {
  const set = (pauseFor, reason) => call("SetQueue", { queue, pauseFunction: { function: name, paused: reason !== undefined, pauseFor, reason } });
  const waiting = async () => (await fetchBacklog(queue, name)).rows[0]?.waiting;
  return html`<${Pause} isEndless set=${set} ask=${confirmResume(name, waiting, "At least ")} disabled=${!may("operate")} ...${props} />`;
}

export const PausedFunctions = ({ queue, pauses = [], ...props }) => pauses.length > 0 && html`<ul class="plain" aria-label="Paused functions">${pauses.map(({ function: name, ...pause }) => html`
  <li key=${name} class="bar row" data-about=${`${name} in ${queue}`}>
    <span>The function <a href=${link("functions", name, { queue })}>${name}</a> is paused in ${queue} since ${timestamp(pause.since)}${pausedUntil({ ...pause, pauseReason: pause.reason })}.</span>
    <${Controls} isPaused ...${{ queue, name, ...props }} /></li>`)}</ul>`;

/** A function's pause in one queue, or the controls that start one. */
export function FunctionPause({ queue, name, may }) {
  const { data, error, again: done } = usePolled(() => call("GetQueue", { queue }), [queue], 5000);
  if (!data) return html`<${ErrorBanner} error=${error} />`;
  const pauses = (data.settings?.pausedFunctions ?? []).filter(pause => pause.function === name);
  if (pauses.length) return html`<${PausedFunctions} ...${{ queue, pauses, may, done }} />`;
  return html`<div class="row" role="group" aria-label=${`Queue ${queue}`}><${Controls} ...${{ queue, name, may, done }} />
    <span class="soft">this function in the queue ${queue}${data.settings?.paused && ", which is itself paused"}</span></div>`;
}

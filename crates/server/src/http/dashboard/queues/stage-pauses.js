// Pausing and resuming one stage of a queue.
import { call, usePolled } from "../core/api.js";
import { ActionButton, ErrorBanner, link } from "../core/components.js";
import { formatSeconds, number, timestamp } from "../core/format.js";
import { html } from "../core/html.js";
import { PAUSES, Pause, confirmResume, pausedUntil } from "../limits/throttling.js";

/** @typedef {{ state: string, since?: string, pausedUntil?: string, reason?: string }} PausedState */
/** @typedef {(role: string) => boolean} May */

const REFRESH_MS = 5000;

/** @param {{ queue: string, stage: string, isPaused?: boolean, may: May, done: () => void }} props */
function Controls({ queue, stage, isPaused, may, done }) {
  /** @type {(pauseFor: number, reason?: string) => Promise<unknown>} */
  const set = (pauseFor, reason) =>
    call("SetQueue", { queue, pauseState: { state: stage, paused: reason !== undefined, pauseFor, reason } });
  const waiting = async () => {
    /** @type {{ lines?: { state: string, waiting?: string }[] }} */
    const { lines = [] } = await call("GetQueueFigures", { queue, maxLines: 1000 });
    return lines.find(line => line.state === stage)?.waiting;
  };
  const ask = confirmResume(`the stage ${stage}`, waiting);
  return html`<${Pause} isEndless disabled=${!may("operate")} ...${{ isPaused, set, ask, done }} />`;
}

/**
 * A single button, whose dialog asks for the duration and the reason of a pause.
 * @param {{ queue: string, stage: string, isPaused?: boolean, may: May, done: () => void }} props
 */
export function StagePauseButton(props) {
  const { queue, stage, isPaused, may, done } = props;
  if (isPaused) return html`<${Controls} ...${props} />`;
  /** @param {{ seconds: string, reason: string }} form */
  const run = ({ seconds, reason }) =>
    call("SetQueue", { queue, pauseState: { state: stage, paused: true, pauseFor: number(seconds), reason: reason.trim() } });
  const ask = () => `Pause the stage ${stage} of the queue ${queue}? Workers cannot claim its tasks, but running ones continue.`;
  const fields = () => html`
    <label>Pause duration<select name="seconds">
      <option value="0">Until resumed</option>
      ${PAUSES.map(seconds => html`<option value=${seconds}>${formatSeconds(seconds)}</option>`)}
    </select></label>
    <label>Reason<input name="reason" maxlength="255" placeholder="Optional" /></label>`;
  return html`<${ActionButton} disabled=${!may("operate")} ...${{ run, ask, fields, done }}>Pause</${ActionButton}>`;
}

/** @param {{ queue: string, pauses?: PausedState[], may: May, done: () => void }} props */
export function PausedStages({ queue, pauses = [], may, done }) {
  if (!pauses.length) return null;
  /** @param {PausedState} pause */
  const item = ({ state: stage, since, pausedUntil: until, reason }) => html`
    <li key=${stage} class="bar row" data-about=${`${stage} in ${queue}`}>
      <span>
        The stage <a href=${link("tasks", "", { queue, stage })}>${stage}</a> is paused in ${queue}${" "}
        since ${timestamp(since)}${pausedUntil({ pausedUntil: until, pauseReason: reason })}.
      </span>
      <${Controls} isPaused ...${{ queue, stage, may, done }} />
    </li>`;
  return html`<ul class="plain" aria-label="Paused stages">${pauses.map(item)}</ul>`;
}

/**
 * A stage's pause, or the controls that start one.
 * @param {{ queue: string, stage: string, may: May }} props
 */
export function StagePause({ queue, stage, may }) {
  const { data, error, again: done } = usePolled(() => call("GetQueue", { queue }), [queue], REFRESH_MS);
  if (!data) return html`<${ErrorBanner} error=${error} />`;
  /** @type {{ paused?: boolean, pausedStates?: PausedState[] }} */
  const { paused, pausedStates = [] } = data.settings ?? {};
  const pauses = pausedStates.filter(pause => pause.state === stage);
  if (pauses.length) return html`<${PausedStages} ...${{ queue, pauses, may, done }} />`;
  return html`<div class="row" role="group" aria-label=${`Stage ${stage}`}>
    <${Controls} ...${{ queue, stage, may, done }} />
    <span class="soft">the stage ${stage} of the queue ${queue}${paused && ", which is itself paused"}</span>
  </div>`;
}

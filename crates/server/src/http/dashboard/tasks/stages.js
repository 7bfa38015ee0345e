// The stages of tasks, causes and workers. Nothing is shown for the default stage alone.
import { link } from "../core/components.js";
import { count, number } from "../core/format.js";
import { html } from "../core/html.js";

/** @typedef {{ queue: string, stages?: { stage: string, dead?: string, retried?: string }[] }} CauseInQueue */

const MAX_LISTED = 5;

export const isCustomStage = (stage = "") => !["", "submitted", "submitted-working", "dead"].includes(stage);

/** @param {{ queue: string, stage: string }} props */
export const StageLink = ({ queue, stage }) => html`<a href=${link("tasks", "", { queue, stage })}>${stage}</a>`;

/**
 * A listed task's stage, followed by its state while that has another custom name.
 * @param {{ task: { queue: string, stage?: string, currentState: string }, hasCustomState?: boolean }} props
 */
export function ListedStage({ task: { queue, currentState, stage = currentState }, hasCustomState }) {
  if (!hasCustomState && !isCustomStage(stage)) return null;
  const state = hasCustomState && currentState !== stage && ` (${currentState})`;
  return html`<div class="soft"><${StageLink} ...${{ queue, stage }} />${state}</div>`;
}

/**
 * The stages in which a cause's tasks have failed, each linked to its part of the dead-letter queue.
 * @param {{ queues: CauseInQueue[] }} props
 */
export function CauseStages({ queues }) {
  const all = queues.flatMap(({ queue, stages = [] }) =>
    stages.map(({ stage, dead, retried }) => ({ queue, stage, tasks: number(dead) + number(retried) })),
  );
  const shown = all.toSorted((a, b) => b.tasks - a.tasks).slice(0, MAX_LISTED);
  const lines = shown.map(
    ({ queue, stage, tasks }) => html`<div class="soft">
      ${queues.length > 1 && `${queue}, `}stage <a href=${link("dead", "", { queue, stage })}>${stage}</a> (${count(tasks)})
    </div>`,
  );
  return html`${lines}${all.length > MAX_LISTED && html`<div class="soft">and other stages</div>`}`;
}

/** @param {{ states?: string[] }} props */
export const WorkerStages = ({ states = [] }) =>
  states.some(isCustomStage) && html`<div class="soft">${states.length > 1 ? "stages" : "stage"} ${states.join(", ")}</div>`;

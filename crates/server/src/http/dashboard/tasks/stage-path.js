// The stages that a task has passed, with their times and workers.
import { Table } from "../core/components.js";
import { count, exactDuration, ms, timestamp } from "../core/format.js";
import { html } from "../core/html.js";
import { StageLink, isCustomStage } from "./stages.js";

/**
 * @typedef {{ time: string, kind: string, fromState?: string, toState: string, worker?: string, operator?: string }} Transition
 */
/**
 * One stay in a stage. `entered` is unknown if the history no longer has it.
 * @typedef {object} Visit
 * @property {string} stage
 * @property {string} [entered]
 * @property {string} [workingState]
 * @property {string} status
 * @property {{ waiting: number, running: number }} spentMs
 * @property {string[]} claimers
 */

const FINAL_KINDS = ["completed", "canceled", "expired"];
const TITLES = ["Stage", "Entered", "#Wait time", "#Run time", "#Attempts", "Workers", "Outcome"];

/** @type {(stage: string, entered?: string) => Visit} */
const newVisit = (stage, entered) => ({ stage, entered, status: "waiting", spentMs: { waiting: 0, running: 0 }, claimers: [] });

/**
 * The status in which a transition leaves a visit, or nothing if the task moves to another stage.
 * @param {Visit} visit
 * @param {Transition} transition
 */
function statusAfter({ stage, workingState, status }, { kind, fromState, toState }) {
  if (FINAL_KINDS.includes(kind)) return kind;
  if (toState === "dead") return "dead";
  if (toState === fromState && ["updated", "canceling"].includes(kind)) return status;
  return [stage, workingState].includes(toState) ? "waiting" : undefined;
}

/** @param {Transition[]} transitions */
function visitsOf(transitions) {
  /** @type {Visit[]} */
  const visits = [];
  for (const [at, transition] of transitions.entries()) {
    const { time, kind, fromState = "", toState, worker = "", operator } = transition;
    const isClaim = kind === "claimed";
    if (kind === "submitted") visits.push(newVisit(toState, time));
    if (isClaim && visits.at(-1)?.stage !== fromState) visits.push(newVisit(fromState));
    let visit = visits.at(-1);
    if (!visit) continue;

    const status = isClaim ? "running" : statusAfter(visit, transition);
    visit.status = status ?? `moved to ${toState}${operator ? `, by ${operator}` : ""}`;
    if (isClaim) {
      visit.workingState = toState;
      visit.claimers.push(worker);
    } else if (!status) {
      visit = newVisit(toState, time);
      visits.push(visit);
    }
    const next = transitions.at(at + 1);
    const lengthMs = Math.max(0, (next ? ms(next.time) : Date.now()) - ms(time));
    if (visit.status === "waiting" || visit.status === "running") visit.spentMs[visit.status] += lengthMs;
  }
  return visits;
}

/** @param {{ queue: string, transitions?: Transition[] }} props */
export function StagePath({ queue, transitions = [] }) {
  const visits = visitsOf(transitions);
  if (!visits.some(visit => isCustomStage(visit.stage))) return null;
  const rows = visits.map(
    ({ stage, entered, spentMs, claimers, status }, at) => html`<tr key=${at}>
      <td class="name"><${StageLink} ...${{ queue, stage }} /></td>
      <td>${timestamp(entered)}</td>
      <td class="n">${exactDuration(entered && spentMs.waiting)}</td>
      <td class="n">${exactDuration(spentMs.running)}</td>
      <td class="n">${count(claimers.length)}</td>
      <td class="name">${[...new Set(claimers)].filter(Boolean).join(", ")}</td>
      <td class=${`name ${status === "dead" ? "hot" : ""}`}>${status}</td>
    </tr>`,
  );
  return html`<h3>Stages</h3><${Table} label="Stages" titles=${TITLES}>${rows}</${Table}>`;
}

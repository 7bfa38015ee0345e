/** Moves a task to the next stage of its pipeline. */

import { stringify } from "../json.js";
import { toBase64 } from "../platform.js";
import { checkNames, int64 } from "../requests.js";
import type * as wire from "../wire.js";

/** What changes with a move. */
export interface MoveOptions {
  /** The input of the next stage. Default: the task's current input. */
  input?: unknown;
  /** Default: the task's current priority. */
  priority?: number | bigint;
}

const FINAL_STATES = ["completed", "canceled", "expired", "dead"];

/** Builds the fields that every server accepts. Throws if the move is invalid. */
export function moveOf(task: wire.Task, state: string, options: MoveOptions = {}): wire.Move {
  checkNames(options, ["input", "priority"]);
  if (typeof state !== "string" || !state) throw new TypeError("move: the state must be a string that is not empty");
  if (state === task.currentState)
    throw new RangeError(`move: "${state}" is the task's working state; name the state of the next stage`);
  if (FINAL_STATES.includes(state))
    throw new RangeError(`move: "${state}" is not a stage; to end the task, return or throw Dead`);
  const { input, priority } = options;
  return {
    newState: state,
    payload: input === undefined ? undefined : toBase64(stringify(input, "input", true)),
    priority: int64("priority", priority),
  };
}

/** Recognizes a submit whose unique key belongs to another function's task, or to the task of the calling handler. */

import { currentAttempt } from "./current-task.js";
import * as wire from "./wire.js";

/** The metadata key that lists the functions with which a task shares its unique key, or `*` for all. */
export const SHARED_KEY = "corndogs.shared_key";
export const KEY_HINT = "put the function's name into its keys, or set `sharesKey: true`";

type Labeled = Pick<wire.Submit, "metadata">;

export function functionOf({ metadata }: Labeled): string {
  return metadata?.[wire.FUNCTION] ?? "";
}

function sharesWith({ metadata }: Labeled, other: string): boolean {
  return (metadata?.[SHARED_KEY] ?? "").split(",").some((name) => name === "*" || name === other);
}

/** Whether two tasks have different functions, and neither shares its key with the other. */
export function collide(one: Labeled, other: Labeled): boolean {
  const [first, second] = [functionOf(one), functionOf(other)];
  return first !== "" && second !== "" && first !== second && !sharesWith(one, second) && !sharesWith(other, first);
}

/** Explains why the task that a submit has returned can't provide its result, if that is so. */
export function collisionOf(request: wire.Submit, task: wire.Task): string | undefined {
  if (!request.uniqueKey || !collide(request, task)) return undefined;
  const holder = `task ${task.uuid} of ${functionOf(task)}`;
  return `${functionOf(request)} was not submitted, because ${holder} has its unique key "${request.uniqueKey}"; ${KEY_HINT}`;
}

export function warnOfOwnKey(request: wire.Submit, task: wire.Task, warn: (message: string) => void): void {
  if (!request.uniqueKey || currentAttempt()?.task.uuid !== task.uuid || sharesWith(request, "*")) return;
  const problem = `${functionOf(task) || "a handler"} submitted ${functionOf(request)} with its own task's unique key`;
  warn(`${problem}, so no task was created; pass it to \`next\` instead, or give it another key`);
}

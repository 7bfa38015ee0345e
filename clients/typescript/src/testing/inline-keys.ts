/** The unique keys of tasks that run without a server. */

import { errorOf } from "../errors.js";
import { collide, functionOf, KEY_HINT } from "../shared-keys.js";
import type * as wire from "../wire.js";
import type { InlineTask } from "./inline-task.js";

export function keyOf({ queue, uniqueKey }: wire.Submit): string | undefined {
  return uniqueKey ? JSON.stringify([queue, uniqueKey]) : undefined;
}

export function keepsHolder({ uniqueMode = "UNIQUE_MODE_KEEP" }: wire.Submit): boolean {
  return uniqueMode === "UNIQUE_MODE_KEEP";
}

export class InlineKeys {
  /** By key, its latest task, whether or not that is live. */
  readonly #users = new Map<string | undefined, InlineTask>();
  readonly #warn: (message: string) => void;

  constructor(warn: (message: string) => void) {
    this.#warn = warn;
  }

  add(task: InlineTask): void {
    if (task.submit.uniqueKey) this.#users.set(keyOf(task.submit), task);
  }

  /** A collision also counts with a finished task, since each task here usually ends before the next submit. */
  warnOfCollision(submit: wire.Submit): void {
    const user = this.#users.get(keyOf(submit));
    if (user && collide(submit, user.task)) {
      const problem = `the functions "${functionOf(submit)}" and "${functionOf(user.task)}" used the same unique key`;
      this.#warn(`${problem} in queue "${submit.queue}", so a server would run only one of them; ${KEY_HINT}`);
    }
  }

  /** Returns the live task that a server would return instead of creating one. */
  holderOf(submit: wire.Submit): InlineTask | undefined {
    this.warnOfCollision(submit);
    const user = this.#users.get(keyOf(submit));
    return user?.isLive && !user.task.isCanceling && keepsHolder(submit) ? user : undefined;
  }

  /** A next task of any function may continue under the key of the task that ends. */
  passOn(ending: wire.Task, submits: wire.Submit[]): void {
    if (submits.some((submit) => keyOf(submit) === keyOf(ending))) this.#users.delete(keyOf(ending));
  }

  /** Throws if a server would reject a child. */
  checkChild(parent: wire.Task, name: string, child: wire.Submit): void {
    const reject = (why: string) => errorOf("invalid_argument", `the child "${name}" ${why}`);
    if (child.after?.length || child.before?.length) throw reject("cannot have after or before");
    if (child.uniqueKey && keyOf(child) === keyOf(parent))
      throw reject("has its parent's unique key, so the parent would wait for itself");
    const holder = this.holderOf(child)?.task;
    if (holder && collide(child, holder))
      throw reject(
        `has the unique key of a task of the function "${functionOf(holder)}", whose result it would get; ${KEY_HINT}`,
      );
  }
}

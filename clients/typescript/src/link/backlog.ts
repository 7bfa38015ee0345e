/** Groups the tasks of a worker with batch handlers, until they are due and a slot is free. */

import * as wire from "../wire.js";
import type { HeldTask } from "./held-task.js";
import type { BatchRule, Setup } from "./messages.js";

interface Group {
  tasks: HeldTask[];
  /** Set for as long as the group accepts more tasks. */
  rule: BatchRule | undefined;
  /** Set while it lingers. */
  timer?: NodeJS.Timeout;
}

export class Backlog {
  /** Whether the server is known to report failed attempts. Otherwise, any earlier attempt may have failed. */
  knowsFailures = false;
  readonly #setup: Setup;
  readonly #onDue: () => void;
  readonly #groups: Group[] = [];

  constructor(setup: Setup, onDue: () => void) {
    this.#setup = setup;
    this.#onDue = onDue;
  }

  /** The number of tasks that are waiting. */
  get size(): number {
    let size = 0;
    for (const { tasks } of this.#groups) for (const { isLost } of tasks) if (!isLost) size++;
    return size;
  }

  add(held: HeldTask): void {
    const rule = this.#ruleOf(held.task);
    const group = (rule && this.#filling(rule)) ?? this.#open(rule);
    if (group.tasks.push(held) === rule?.size) {
      clearTimeout(group.timer);
      group.rule = group.timer = undefined;
    }
  }

  /** Removes the oldest group that is due; with `all`, also one that lingers. */
  next(all = false): HeldTask[] | undefined {
    const index = this.#groups.findIndex(({ timer }) => all || !timer);
    const [group] = index < 0 ? [] : this.#groups.splice(index, 1);
    clearTimeout(group?.timer);
    return group?.tasks;
  }

  /**
   * Returns how many tasks to claim for one free slot. A claim can't select a function, so a worker that also has other
   * handlers asks for a whole batch only after its first task has arrived.
   */
  capacity(): number {
    const { batches, hasOnlyBatches } = this.#setup;
    const missing = (rule: BatchRule) => rule.size - (this.#filling(rule)?.tasks.length ?? (hasOnlyBatches ? 0 : rule.size));
    return Math.max(1, ...batches.map(missing));
  }

  #filling(rule: BatchRule): Group | undefined {
    return this.#groups.find((group) => group.rule === rule);
  }

  #open(rule: BatchRule | undefined): Group {
    const group: Group = { tasks: [], rule };
    const due = () => {
      group.timer = undefined;
      this.#onDue();
    };
    if (rule) group.timer = setTimeout(due, rule.lingerMs);
    this.#groups.push(group);
    return group;
  }

  /** A task that has failed before runs alone, so that it can't fail its neighbors again. */
  #ruleOf({ failedAttempts, attempt, metadata, queue }: wire.Task): BatchRule | undefined {
    if (Number(this.knowsFailures ? failedAttempts : Number(attempt) - 1) > 0) return undefined;
    const name = metadata?.[wire.FUNCTION];
    return this.#setup.batches.find((rule) => (name === undefined ? rule.queue === queue : rule.names.includes(name)));
  }
}

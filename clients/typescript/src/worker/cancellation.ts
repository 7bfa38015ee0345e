/** Passes a task's cancellation to every branch of its handler; see proto/step-order.md. */

import type { Canceled } from "../errors.js";
import { type Journal, tolerateSuspensions } from "./journal.js";
import { BRANCHES, type Operation, UNPROTECTED } from "./order.js";
import type { Scheduler, Waiter } from "./scheduler.js";

/** How long a branch may await other work before its next operation, outside and inside `uncancelable`. */
const LINGER_MS = { outside: 1000, inside: 60_000 };
const INLINE_LINGER_MS = { outside: 20, inside: 1000 };

function isUnaware({ waits }: Waiter): boolean {
  return waits.some(({ onCancel }) => onCancel === "ON_CANCEL_STRICT");
}

export class Cancellation {
  wasThrown = false;
  readonly #journal: Journal;
  readonly #scheduler: Scheduler;
  readonly #lingerMs: typeof LINGER_MS;
  #spreading: Promise<void> | undefined;
  #openBlocks = 0;

  constructor(journal: Journal, scheduler: Scheduler) {
    this.#journal = journal;
    this.#scheduler = scheduler;
    const { outside, inside } = journal.context.isInline ? INLINE_LINGER_MS : LINGER_MS;
    this.#lingerMs = { outside: Math.min(outside, journal.context.maxPauseMs), inside };
    for (const marker of [BRANCHES, UNPROTECTED]) journal.markUsed(marker);
  }

  get #branchLingerMs(): number {
    return this.#journal.order.hasBranches ? this.#lingerMs.outside : 0;
  }

  /** Lets the concurrent steps finish first, so that the handler knows what to compensate. */
  async deliver(operation: Operation, error: Canceled): Promise<never> {
    const { order, context } = this.#journal;
    const position = order.positionOf(operation);
    context.task.isCanceling = true;
    if (position?.at === Infinity) this.#spreading ??= this.#spread(position.number);
    await (position ? this.#spreading : this.#scheduler.idle());
    await this.#scheduler.turn(operation);
    this.wasThrown = true;
    tolerateSuspensions();
    throw error;
  }

  /** Holds the canceled operations until all others wait inside `uncancelable`. */
  async #spread(number: number): Promise<void> {
    const [{ order }, scheduler] = [this.#journal, this.#scheduler];
    await scheduler.idle(() => {
      if (order.head || scheduler.waiters.some(isUnaware)) return undefined;
      return Math.max(scheduler.patienceMs(number), this.#branchLingerMs);
    });
    order.skipBefore(number);
    // A later value shows that an earlier run has continued from here without the marker.
    if (!order.expectsBefore(Infinity)) await this.#journal.mark(BRANCHES);
    else order.cancelsAt = -1;
  }

  /** Runs the function of `uncancelable`. */
  async protect(work: () => unknown): Promise<unknown> {
    this.#openBlocks++;
    try {
      return await work();
    } finally {
      this.#openBlocks--;
      this.#scheduler.noteProgress();
    }
  }

  /** Follows a canceled handler's end. `Promise.all` throws its first error while the other branches still compensate. */
  async finish(): Promise<void> {
    await this.#scheduler.idle(() => {
      // Any wait soon throws, and its branch may then compensate.
      if (this.#journal.order.head || this.#scheduler.waiters.length > 0) return undefined;
      return this.#openBlocks > 0 ? this.#lingerMs.inside : this.#branchLingerMs;
    });
  }
}

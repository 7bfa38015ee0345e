/** Passes a task's cancellation to every branch of its handler; see docs/design/step-order.md. */

import { Canceled, Suspended } from "../errors.js";
import * as wire from "../wire.js";
import { type Journal, tolerateSuspensions } from "./journal.js";
import { BRANCHES, type Operation } from "./order.js";
import type { Scheduler, Waiter } from "./scheduler.js";

/** Marks a handler that compensates outside `uncancelable`. */
const UNPROTECTED = "cancellation/unprotected";

/** How long a branch may await other work before its next operation, outside and inside `uncancelable`. */
const LINGER_MS = { outside: 1000, inside: 60_000 };
const INLINE_LINGER_MS = { outside: 20, inside: 1000 };

export class Cancellation {
  wasThrown = false;
  readonly #journal: Journal;
  readonly #scheduler: Scheduler;
  readonly #lingerMs: typeof LINGER_MS;
  /** The operations that did not begin, although they may have been compensations. */
  readonly #stopped: string[] = [];
  #spreading: Promise<void> | undefined;
  /** Whether the handler has entered `uncancelable` since it was told. */
  #isProtected = false;
  #openBlocks = 0;
  #hasWarned = false;

  constructor(journal: Journal, scheduler: Scheduler) {
    this.#journal = journal;
    this.#scheduler = scheduler;
    const { outside, inside } = journal.context.isInline ? INLINE_LINGER_MS : LINGER_MS;
    this.#lingerMs = { outside: Math.min(outside, journal.context.maxPauseMs), inside };
    for (const marker of [BRANCHES, UNPROTECTED]) journal.markUsed(marker);
  }

  get hasToldBranches(): boolean {
    return this.wasThrown && this.#journal.has(BRANCHES);
  }

  /** Whether new work outside `uncancelable` must `stop`. Its branch may have been behind a semaphore. */
  get stopsNewWork(): boolean {
    return this.hasToldBranches && !this.#journal.has(UNPROTECTED) && !this.#journal.halt;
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
    const isUnaware = ({ waits }: Waiter) => waits.some(({ onCancel }) => onCancel === "ON_CANCEL_ALWAYS");
    await scheduler.idle(() => {
      if (order.head || scheduler.waiters.some(isUnaware)) return undefined;
      return Math.max(scheduler.patienceMs(number), order.hasBranches ? this.#lingerMs.outside : 0);
    });
    order.skipBefore(number);
    // A later value shows that an earlier run has continued from here without the marker.
    if (order.operations.size > 1 && !order.expectsBefore(Infinity)) await this.#journal.mark(BRANCHES);
    else order.cancelsAt = -1;
  }

  async stop(name: string, { names }: Operation): Promise<never> {
    for (const each of names) this.#journal.markUsed(each);
    // The handler may retry its compensation in a loop.
    if (this.#stopped.push(name) > wire.MAX_STEPS) await this.#restartUnprotected();
    if (this.#isProtected) this.#warn(name);
    this.#scheduler.noteProgress();
    tolerateSuspensions();
    const reason = new Canceled(`step ${name}: the task was canceled`);
    const value = names.map(() => ({ status: "rejected", reason }));
    throw Object.defineProperty(reason, "outcomes", { value, enumerable: false });
  }

  /** Runs the function of `uncancelable`. */
  async protect(work: () => unknown): Promise<unknown> {
    this.#isProtected ||= this.wasThrown;
    if (this.#journal.order.operations.size > 0) this.#journal.errors.protect();
    this.#openBlocks++;
    try {
      return await work();
    } finally {
      this.#openBlocks--;
      this.#scheduler.noteProgress();
    }
  }

  /** Follows the handler's end. `Promise.all` throws its first error while the other branches still compensate. */
  async finish(): Promise<void> {
    const { order, values } = this.#journal;
    const isCompensation = ({ waits, needsAll }: Waiter) =>
      waits.some(({ name, child, onCancel }) => onCancel === "ON_CANCEL_DEFER" || (needsAll && (child || values.has(name))));
    await this.#scheduler.idle(() => {
      if (order.head || this.#scheduler.waiters.some(isCompensation)) return undefined;
      return this.#lingerMs[this.#openBlocks > 0 ? "inside" : "outside"];
    });

    const [stopped] = this.#stopped;
    if (stopped && this.#isProtected) this.#warn(stopped);
    else if (stopped) await this.#restartUnprotected();
  }

  async #restartUnprotected(): Promise<never> {
    await this.#journal.mark(UNPROTECTED);
    throw this.#journal.stop(new Suspended("the handler compensates outside `uncancelable`; rethrow this error"));
  }

  #warn(name: string): void {
    const hint = "if it is a compensation, move it into `uncancelable`";
    if (!this.#hasWarned) this.#journal.context.warn(`step ${name} did not begin, because the task was canceled; ${hint}`);
    this.#hasWarned = true;
  }
}

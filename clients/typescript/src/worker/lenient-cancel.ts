/**
 * The rules of `handlesCancel: true`, under which a handler may compensate outside `uncancelable`. The worker must then
 * guess which steps are compensations; see proto/step-order.md. The strict rule needs none of this.
 */

import { AsyncLocalStorage } from "node:async_hooks";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Canceled, IS_INSTANCE, Suspended } from "../errors.js";
import { jsonOrText } from "../responses.js";
import * as wire from "../wire.js";
import { type Journal, tolerateSuspensions } from "./journal.js";
import { BRANCHES, type Operation, UNPROTECTED } from "./order.js";
import type { Scheduler } from "./scheduler.js";

/** Is set in the code that follows a test such as `error instanceof Canceled`. */
const catchers = new AsyncLocalStorage<LenientCancel>();

/** An operation that did not begin, although it may have been a compensation. */
interface Refusal {
  name: string;
  error: Canceled;
  /** Whether its caller has caught the cancellation. */
  isAware: boolean;
}

export class LenientCancel {
  readonly #journal: Journal;
  readonly #scheduler: Scheduler;
  readonly #refusals: Refusal[] = [];
  /** The operations that stay refused although the handler compensates outside `uncancelable`. */
  #forward: Set<unknown> | undefined;
  #wasThrown = false;
  /** Holds the first refusals until all direct consequences of one error have begun. */
  #firstRound: Promise<unknown> | undefined;
  /** Whether that error has both reached a `catch` and freed a permit of a semaphore. */
  #hasQueue: boolean | undefined;
  /** Whether the handler has entered `uncancelable` since it was told. */
  #isProtected = false;
  #hasWarned = false;

  constructor(journal: Journal, scheduler: Scheduler) {
    this.#journal = journal;
    this.#scheduler = scheduler;
  }

  get onCancel(): wire.OnCancel {
    return this.#wasThrown ? "ON_CANCEL_RAISE" : "ON_CANCEL_ALWAYS";
  }

  get hasToldBranches(): boolean {
    return this.#wasThrown && this.#journal.has(BRANCHES);
  }

  noteDelivery(error: Canceled): void {
    this.#wasThrown = true;
    if (this.hasToldBranches) this.#traceCatchers(error);
  }

  #traceCatchers(error: Canceled): void {
    Object.defineProperty(error, IS_INSTANCE, { value: () => catchers.enterWith(this) });
  }

  enterUncancelable(): void {
    this.#isProtected ||= this.#wasThrown;
    if (this.#journal.order.operations.size > 0) this.#journal.errors.protect();
  }

  /** A wait that the cancellation has stopped must stay stopped in replays, although its value may arrive later. */
  isNewWait(name: string): boolean {
    const { values, order } = this.#journal;
    return !this.#journal.isFinal(name) || this.#wasNeverSubmitted(name) || Number(values.get(name)?.number) > order.cancelsAt;
  }

  isNewChild(name: string): boolean {
    return !this.#journal.has(name) || this.#wasNeverSubmitted(name);
  }

  /** `cancelChild` gives a value even to a child that the task's cancellation has stopped. */
  #wasNeverSubmitted(name: string): boolean {
    const step = this.#journal.values.get(name);
    return step?.source === "child" && !step.childUuid;
  }

  /** Whether new work outside `uncancelable` must not begin. Its branch may have been behind a semaphore. */
  mustRefuse(name: string): boolean {
    if (!this.hasToldBranches || this.#journal.halt) return false;
    const marker = this.#journal.values.get(UNPROTECTED);
    if (!marker) return true;
    this.#forward ??= new Set([jsonOrText(marker.value)].flat());
    return this.#forward.delete(name);
  }

  async refuse(name: string, { names }: Operation): Promise<never> {
    for (const each of names) this.#journal.markUsed(each);
    const error = new Canceled(`step ${name}: the task was canceled`);
    this.#refusals.push({ name, error, isAware: catchers.getStore() === this });
    this.#traceCatchers(error);
    if (this.#hasQueue === undefined) await this.#lookForQueue();
    // The handler may retry its compensation in a loop.
    if (this.#refusals.length > wire.MAX_STEPS) await this.#restartUnprotected([]);
    if (this.#isProtected) this.#warn(name);
    this.#scheduler.noteProgress();
    tolerateSuspensions();
    const value = names.map(() => ({ status: "rejected", reason: error }));
    throw Object.defineProperty(error, "outcomes", { value, enumerable: false });
  }

  async #lookForQueue(): Promise<void> {
    // A test may have faked `nextTick`.
    this.#firstRound ??= Promise.race([new Promise((resolve) => process.nextTick(resolve)), nextTurn()]);
    await this.#firstRound;
    this.#hasQueue ??= new Set(this.#refusals.map(({ isAware }) => isAware)).size > 1;
  }

  /** Follows the end of the handler, which may have `thrown` an error, and of its branches. */
  async finish(thrown: unknown): Promise<void> {
    const [first] = this.#refusals;
    if (!first) return;
    if (this.#isProtected || this.#journal.has(UNPROTECTED)) this.#warn(first.name);
    else await this.#restartUnprotected(this.#queuedWork(thrown));
  }

  /** Returns the refused operations that were behind a semaphore. Without one, they may be cleanup in a `finally`. */
  #queuedWork(thrown: unknown): string[] {
    const unaware = this.#refusals.filter(({ isAware }) => !isAware);
    return this.#hasQueue && !unaware.some(({ error }) => error === thrown) ? unaware.map(({ name }) => name) : [];
  }

  async #restartUnprotected(forward: string[]): Promise<never> {
    const json = JSON.stringify(forward);
    await this.#journal.mark(UNPROTECTED, Buffer.byteLength(json) <= wire.MAX_VALUE_BYTES ? json : undefined);
    throw this.#journal.stop(new Suspended("the handler compensates outside `uncancelable`; rethrow this error"));
  }

  #warn(name: string): void {
    const hint = "if it is a compensation, move it into `uncancelable`";
    if (!this.#hasWarned) this.#journal.context.warn(`step ${name} did not begin, because the task was canceled; ${hint}`);
    this.#hasWarned = true;
  }
}

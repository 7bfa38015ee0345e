/** Decides when a handler's operations return, and when the task polls or suspends for those that are blocked. */

import { clearTimeout, setTimeout } from "node:timers";
import { setImmediate as nextTurn } from "node:timers/promises";
import type * as wire from "../wire.js";
import type { Journal } from "./journal.js";
import type { Operation, Position } from "./order.js";
import { endOfTurn } from "./turns.js";

/** How long a replay waits for a name with an earlier value. */
const PATIENCE_MS = { branches: 5000, inline: 1000, brief: 20 };
/** The iterations of the event loop in which a branch can reach its next operation. */
const BRANCH_ITERATIONS = 3;
/** How long consecutive turns may block the event loop. */
const SLICE_MS = 50;
const MIN_POLL_S = 1;
const MAX_POLL_S = 10;
const POLLS_PER_TIMEOUT = 20;

export interface Waiter {
  waits: wire.Wait[];
  needsAll: boolean;
  wasPolled?: boolean;
}

/** Returns how long nothing must have changed, or `undefined` while the task should suspend instead. */
type QuietTime = () => number | undefined;

/** Fake timers replace the other clocks. */
function now(): number {
  return 1000 * process.uptime();
}

function wake<Key>(parked: Map<Key, () => void>, keys: Iterable<Key> = parked.keys()): boolean {
  const { size } = parked;
  for (const key of keys) {
    parked.get(key)?.();
    parked.delete(key);
  }
  return parked.size < size;
}

export class Scheduler {
  readonly #journal: Journal;
  readonly #ready = new Map<Operation, () => void>();
  readonly #waiters = new Map<Waiter, () => void>();
  readonly #idlers = new Map<QuietTime, () => void>();
  readonly #timers: NodeJS.Timeout[] = [];
  #changedAt = now();
  #polledAt = now();
  #isPolling = false;
  /** The iterations of the event loop until the next `#advance`; 0 if none is scheduled. */
  #iterationsLeft = 0;
  #isGivingTurns = false;
  /** Whether the next turn must wait for `#advance`. */
  #mustYield = false;

  constructor(journal: Journal) {
    this.#journal = journal;
    journal.onChange = () => this.#schedule();
  }

  get waiters(): Waiter[] {
    return [...this.#waiters.keys()];
  }

  /** Registers an operation. After its `turn`, `work` must await nothing slower than a microtask. */
  async run<Value>(operation: Operation, work: (operation: Operation) => Promise<Value>): Promise<Value> {
    const { order, context } = this.#journal;
    order.hasBranches ||= order.operations.size > 0;
    order.operations.add(operation);
    if (order.hasBranches && operation.names.some((name) => order.skipped.has(name)))
      context.warn(
        "a replay reached a step too late for its saved order, so branches that share state may behave differently; move slow work into steps",
      );
    this.noteProgress();
    try {
      return await work(operation);
    } finally {
      order.operations.delete(operation);
      this.noteProgress();
    }
  }

  noteProgress(): void {
    this.#changedAt = now();
    this.#schedule();
  }

  /** Returns once the operations with earlier values have returned, and their branches have reached the next ones. */
  async turn(operation: Operation): Promise<void> {
    const { order } = this.#journal;
    const position = order.positionOf(operation);
    if (position && (order.hasBranches || order.expectsBefore(position.at))) await this.#park(this.#ready, operation);
  }

  /** Returns once any or all of the names have values. Throws `Suspended` if the task must wait for them. */
  async waitFor(waits: wire.Wait[], needsAll: boolean): Promise<void> {
    if (this.#journal.halt || !this.#isMet({ waits, needsAll })) await this.#park(this.#waiters, { waits, needsAll });
  }

  /** Returns once no step is running. The caller must not be inside `hold`. */
  async idle(quietMs: QuietTime = () => 0): Promise<void> {
    this.#journal.throwIfHalted();
    await this.#park(this.#idlers, quietMs);
    this.#journal.throwIfHalted();
  }

  /** How long to wait for the names before a number. A deploy may have removed one, and then many more. */
  patienceMs(number: number): number {
    const { order, context } = this.#journal;
    if (!order.expectsBefore(number)) return 0;
    if (order.skipped.size > 0) return order.hasBranches ? PATIENCE_MS.brief : 0;
    if (!order.hasBranches) return PATIENCE_MS.brief;
    return Math.min(PATIENCE_MS[context.isInline ? "inline" : "branches"], context.maxPauseMs);
  }

  async #park<Key>(parked: Map<Key, () => void>, key: Key): Promise<void> {
    await new Promise<void>((resolve) => {
      parked.set(key, resolve);
      this.#schedule();
    });
    if (this.#journal.halt) throw this.#journal.halt;
  }

  #schedule(): void {
    const { halt, isClosed } = this.#journal;
    for (const timer of this.#timers.splice(0)) clearTimeout(timer);
    if (halt || isClosed) wake(this.#ready);
    if (halt) for (const parked of [this.#waiters, this.#idlers]) wake<unknown>(parked);
    if (this.#iterationsLeft === 0 && this.#ready.size + this.#waiters.size + this.#idlers.size > 0) void this.#advanceSoon();
    if (this.#ready.size > 0 && !this.#isGivingTurns && !this.#mustYield) void this.#giveDueTurns();
  }

  /** Concurrent branches get to start their next step or wait first. */
  async #advanceSoon(): Promise<void> {
    this.#iterationsLeft = this.#journal.order.hasBranches ? BRANCH_ITERATIONS : 1;
    for (; this.#iterationsLeft > 0; this.#iterationsLeft--) await nextTurn();
    this.#mustYield = false;
    if (this.#journal.isOpen && this.#advance()) this.#schedule();
  }

  /** Returns known values back to back. Turns that need patience or a poll are left to `#advance`. */
  async #giveDueTurns(): Promise<void> {
    const [journal, until] = [this.#journal, now() + SLICE_MS];
    this.#isGivingTurns = true;
    for (;;) {
      this.#mustYield = !(await endOfTurn()) || now() > until;
      const head = journal.isOpen && !this.#mustYield && journal.order.head;
      if (!head || journal.order.expectsBefore(head.at) || !this.#knowsAllBefore(head.at)) break;
      if (!wake(this.#ready, [head.operation])) break;
      if (this.#iterationsLeft > 0) this.#iterationsLeft = BRANCH_ITERATIONS;
    }
    this.#isGivingTurns = false;
  }

  #knowsAllBefore(at: number): boolean {
    const { horizon, operations } = this.#journal.order;
    return at <= horizon || operations.size === 1;
  }

  /** Returns whether it has woken an operation. */
  #advance(): boolean {
    const [journal, { waiters }] = [this.#journal, this];
    const met = waiters.filter((waiter) => this.#isMet(waiter));
    const { head } = journal.order;
    if (wake(this.#waiters, met) || (head && this.#giveTurn(head))) return true;
    if (journal.isRunning) {
      if (waiters.length > 0) this.#pollIfDue();
      return false;
    }

    const idlers = [...this.#idlers.keys()].filter((quietMs) => quietMs() !== undefined);
    if (!head && idlers.length === 0 && waiters.length > 0)
      journal.suspend(this.#unmet(waiters), waiters.length === 1 && waiters.every(({ needsAll }) => needsAll));
    const due = idlers.filter((quietMs) => this.#isQuietFor(quietMs() ?? 0));
    return wake(this.#idlers, due);
  }

  #giveTurn({ operation, at }: Position): boolean {
    const { order } = this.#journal;
    if (!this.#ready.has(operation) || !this.#isQuietFor(this.patienceMs(at))) return false;
    order.skipBefore(at);
    if (this.#knowsAllBefore(at)) return wake(this.#ready, [operation]);
    if (!this.#isPolling) void this.#poll([]);
    return false;
  }

  #isQuietFor(ms: number): boolean {
    if (this.#hasPassed(this.#changedAt + ms)) return true;
    // A test may have faked the timer.
    if (this.#journal.context.isInline) this.#schedule();
    return false;
  }

  /** Otherwise, checks again at that time. */
  #hasPassed(time: number): boolean {
    const remaining = time - now();
    if (remaining > 0) this.#timers.push(setTimeout(() => this.#schedule(), remaining));
    return remaining <= 0;
  }

  /** Lets deadlines start and pass while other branches run steps. */
  #pollIfDue(): void {
    const isTimed = ({ timeout = 0, isSleep }: wire.Wait) => timeout !== 0 || isSleep;
    const fresh = this.waiters.filter(({ waits, wasPolled }) => !wasPolled && waits.some(isTimed));
    const timed = this.#unmet(this.waiters).filter(isTimed);
    const intervalS = Math.max(MIN_POLL_S, Math.min(MAX_POLL_S, ...timed.map(({ timeout = 0 }) => timeout / POLLS_PER_TIMEOUT)));
    if (this.#isPolling || (fresh.length === 0 && !this.#hasPassed(this.#polledAt + 1000 * intervalS))) return;
    // The server must know which signals were awaited, because those that lose don't pass on to a next task.
    const isSignal = ({ name, topic, child, cancelChild }: wire.Wait) =>
      !(topic || child || cancelChild || this.#journal.values.has(name));
    void this.#poll([...fresh, ...this.waiters.filter(({ waits, wasPolled }) => !wasPolled && waits.every(isSignal))]);
  }

  async #poll(waiters: Waiter[]): Promise<void> {
    this.#isPolling = true;
    for (const waiter of waiters) waiter.wasPolled = true;
    await this.#journal.poll(this.#unmet(waiters)).catch((error) => this.#journal.stop(error));
    this.#isPolling = false;
    this.#polledAt = now();
  }

  #unmet(waiters: Waiter[]): wire.Wait[] {
    const byName = new Map(waiters.flatMap(({ waits }) => waits.map((wait) => [wait.name, wait] as const)));
    return [...byName.values()].filter((wait) => !this.#journal.isOver(wait));
  }

  #isMet({ waits, needsAll }: Waiter): boolean {
    return waits[needsAll ? "every" : "some"]((wait) => this.#journal.isOver(wait));
  }
}

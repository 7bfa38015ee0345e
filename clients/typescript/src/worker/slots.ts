/**
 * The scheduler for concurrency, prefetch and batches, in which a single task is a batch of one. It runs in the
 * application's thread, so that a prefetched task starts without a round trip to the link thread.
 */

import { clearTimeout, setImmediate, setTimeout } from "node:timers";
import {
  type Abort,
  CELL_LENGTH,
  CLEAN_UP_MS,
  type Delivery,
  type HeldTask,
  nameOf,
  now,
  type Setup,
  SLOT_WAIT_MS,
  setSlotDeadline,
  slotDeadline,
  take,
} from "../link/messages.js";
import * as wire from "../wire.js";
import { HandlerCall, type WorkerContext } from "./handler.js";
import type { BatchRule } from "./registry.js";

/** On an ordered queue, a lingering batch blocks the next tasks of its keys. */
const ORDERED_LINGER_MS = 50;

interface Batch {
  tasks: HeldTask[];
  readonly rule: BatchRule | undefined;
  /** Set once the handler call has started. */
  call?: HandlerCall;
  /** Ends the lingering, or abandons the handler. */
  timer?: NodeJS.Timeout;
}

export class Slots {
  /** The handler calls that have not returned, including abandoned ones. */
  readonly calls = new Set<HandlerCall>();
  /** If set, no more tasks start. The link thread releases those that are waiting. */
  isClosed = false;
  readonly #context: WorkerContext;
  readonly #concurrency: number;
  readonly #maxAbandoned: number;
  readonly #rules: BatchRule[];
  readonly #hasOnlyBatches: boolean;
  readonly #byTask = new Map<number, Batch>();
  /** The batches that accept more tasks: they are lingering, or due but not full. */
  readonly #filling = new Map<BatchRule | undefined, Batch>();
  readonly #due = new Set<Batch>();
  readonly #running = new Set<Batch>();
  /** The handlers that have outlived their attempts, oldest first. Those beyond the maximum are also in `#running`. */
  readonly #abandoned = new Set<Batch>();
  #cells: BigInt64Array = new BigInt64Array();
  #received = 0;
  #waiting = 0;
  #reported = 0;
  /** Prefetched tasks with deadlines up to this one are overdue, or would overtake an overdue task. */
  #missedUpTo = 0;

  constructor(context: WorkerContext, { concurrency, maxAbandoned = 1000 }: Setup) {
    const rules = context.handlers.batchRules();
    this.#context = context;
    this.#concurrency = concurrency;
    this.#maxAbandoned = maxAbandoned;
    this.#rules = rules.filter((rule) => rule !== undefined);
    this.#hasOnlyBatches = !rules.includes(undefined);
    this.#schedule();
  }

  /**
   * Returns how many tasks the slots want since the start, without prefetch. A claim can't select a function, so a worker
   * that also has other handlers asks for a whole batch only after its first task has arrived.
   */
  #demand(): number {
    const free = this.#concurrency - this.#running.size;
    const missing = (rule: BatchRule) =>
      rule.size - (this.#filling.get(rule)?.tasks.length ?? (this.#hasOnlyBatches ? 0 : rule.size));
    return this.#received + (free > 0 ? free - 1 + Math.max(1, ...this.#rules.map(missing)) : -this.#waiting);
  }

  add(delivery: Delivery): void {
    const { firstId, firstIndex, tasks, cells = this.#cells, isOrdered } = delivery;
    this.#received += tasks.length;
    this.#cells = cells;
    for (const [offset, task] of tasks.entries()) {
      const [id, index] = [firstId + offset, firstIndex + CELL_LENGTH * offset];
      if (!Atomics.load(cells, index)) continue;
      // A task that has failed before runs alone, so that it can't fail its neighbors again.
      const hasFailed = Number(task.failedAttempts) > 0;
      const rule = hasFailed || this.#rules.length === 0 ? undefined : this.#context.handlers.lookUp(task)?.batch;
      const batch = this.#filling.get(rule) ?? this.#open(rule, isOrdered);
      this.#byTask.set(id, batch);
      this.#waiting++;
      if (batch.tasks.push({ id, task, cells, index }) < (rule?.size ?? 1)) continue;
      this.#seal(batch);
      this.#due.add(batch);
    }
    this.#schedule();
  }

  /** Aborts the signal of a running task, or removes a waiting one. */
  abort({ id, why, name, hasEnded }: Abort): void {
    const batch = this.#byTask.get(id);
    batch?.call?.abort(why, id, name);
    if (hasEnded) this.endAttempt(id);
    if (!batch || batch.call || this.#running.has(batch)) return;

    batch.tasks = batch.tasks.filter((held) => held.id !== id);
    this.#byTask.delete(id);
    this.#waiting--;
    if (batch.tasks.length === 0) this.#seal(batch);
    this.#schedule();
  }

  markCanceling(id: number): void {
    for (const held of this.#byTask.get(id)?.tasks ?? []) if (held.id === id) held.task.isCanceling = true;
  }

  /** A handler can't be killed, but it must not occupy its slot indefinitely. */
  endAttempt(id: number): void {
    const batch = this.#byTask.get(id);
    if (batch?.call?.endAttempt(id)) batch.timer ??= setTimeout(() => this.#abandon(batch), CLEAN_UP_MS).unref();
  }

  #abandon(batch: Batch): void {
    const [{ log }, name] = [this.#context, nameOf((batch.tasks[0] as HeldTask).task)];
    const problem = `${name}: the handler is still running ${CLEAN_UP_MS / 1000} s after its attempt ended`;
    const remedy = "restart the worker, and add timeouts to the calls that hang";
    if (this.#abandoned.add(batch).size <= this.#maxAbandoned) log.warn(`${problem}; reusing its slot`);
    else log.error(`${problem}, and keeps its slot because maxAbandoned is ${this.#maxAbandoned}; ${remedy}`);
    this.#updateAbandoned(batch.tasks);
    this.#schedule();
  }

  #updateAbandoned(added: HeldTask[]): void {
    const [count, freed] = [this.#abandoned.size, [...this.#abandoned].slice(0, this.#maxAbandoned)];
    for (const batch of freed) this.#running.delete(batch);
    const counts = { count, occupiedSlots: count - freed.length };
    this.#context.send({ kind: "abandoned", ids: added.map(({ id }) => id), counts });
  }

  #open(rule: BatchRule | undefined, isOrdered: boolean): Batch {
    const batch: Batch = { tasks: [], rule };
    if (!rule) return batch;
    const onDue = () => {
      this.#due.add(batch);
      this.#schedule();
    };
    batch.timer = setTimeout(onDue, Math.min(rule.lingerMs, isOrdered ? ORDERED_LINGER_MS : Infinity)).unref();
    this.#filling.set(rule, batch);
    return batch;
  }

  /** Makes a batch accept no more tasks. */
  #seal(batch: Batch): void {
    clearTimeout(batch.timer);
    batch.timer = undefined;
    if (this.#filling.get(batch.rule) === batch) this.#filling.delete(batch.rule);
    if (batch.tasks.length === 0) this.#due.delete(batch);
  }

  /** Fills the free slots. The new demand shares a message with the outcomes of a call that has `ended`. */
  #schedule(ended?: HandlerCall): void {
    for (const batch of this.#due) {
      if (this.#running.size >= this.#concurrency) break;
      this.#seal(batch);
      this.#due.delete(batch);
      this.#running.add(batch);
      this.#waiting -= batch.tasks.length;
      // In its own turn, a synchronous handler delays neither the previous outcome nor, for long, the event loop.
      setImmediate(() => this.isClosed || this.#run(batch));
    }
    const demand = this.#demand();
    if (!ended && demand === this.#reported) return;
    this.#reported = demand;
    const { outcomes = [], fallback } = ended ?? {};
    this.#context.send({ kind: "end", outcomes, fallback, demand, endedAt: now() });
  }

  /** Returns whether a task got its slot in time. Otherwise releases it, unless the link already has. */
  #admit(held: HeldTask): boolean {
    const [time, deadline] = [now(), slotDeadline(held)];
    if (time >= deadline && deadline > this.#missedUpTo) this.#missedUpTo = deadline + SLOT_WAIT_MS;
    const isInTime = deadline > this.#missedUpTo;
    if (isInTime) setSlotDeadline(held, 0);
    else if (take(held)) this.#context.send({ kind: "end", outcomes: [{ id: held.id, release: {} }] });
    return isInTime;
  }

  /** The link thread withdraws the tasks that may not start. */
  #confirmStarts(tasks: HeldTask[]): Promise<void> | undefined {
    const maxAttempts = (tasks[0] && this.#context.handlers.lookUp(tasks[0].task)?.fallback?.fallbackMaxAttempts) ?? 0;
    const isSingle = (task: wire.Task) => wire.maxAttemptsOf(task, maxAttempts) === 1 && Number(task.maxAttempts) !== 1;
    const reserved = tasks.filter(({ task }) => task.isReserved || (task.reportsHandler && isSingle(task)));
    if (reserved.length === 0) return undefined;
    const ids = reserved.map(({ id }) => id);
    return this.#context.confirmStarts(ids, maxAttempts);
  }

  async #run(batch: Batch): Promise<void> {
    const tasks = batch.tasks.filter((held) => this.#admit(held));
    const confirming = this.#confirmStarts(tasks);
    if (confirming) await confirming;
    if (this.isClosed) return;
    batch.call = new HandlerCall(this.#context, tasks);
    this.calls.add(batch.call);
    await batch.call.run();
    this.calls.delete(batch.call);
    clearTimeout(batch.timer);
    for (const { id } of batch.tasks) this.#byTask.delete(id);
    this.#running.delete(batch);
    if (this.#abandoned.delete(batch)) this.#updateAbandoned([]);
    this.#schedule(batch.call);
    // The discarded tables of V8's sets keep their entries until a full collection, so each attempt would be promoted.
    batch.call.dispose();
    batch.tasks = [];
  }
}

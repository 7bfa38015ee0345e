/** Offers held tasks to the application's thread, one handler call per slot, and enforces time limits. */

import type { CorndogsError } from "../errors.js";
import type * as wire from "../wire.js";
import { Backlog } from "./backlog.js";
import { HeldTask, type LeaseOwner } from "./held-task.js";
import { CLEAN_UP_MS, type HandlerOutcome, MAX_HELD, now, type Setup, type ToLink, type ToProgram, take } from "./messages.js";

/** Without prefetch, a task that has not started within this time is released to other workers. */
const BEGIN_MS = 2000;
const REMIND_MS = 60_000;

/** One handler call, until its slot is free and the server has acknowledged its outcomes. */
interface Call {
  readonly id: number;
  readonly tasks: HeldTask[];
  /** Set for as long as the call is offered or its handler runs. */
  slot: number | undefined;
  /** The deadline for starting; set only while the application may still start it. */
  beginBy: number | undefined;
  timer?: NodeJS.Timeout;
}

/** The subset of the link that the slots use. */
export interface SlotOwner extends LeaseOwner {
  send(message: ToProgram): void;
  /** Reports that a task has ended, or that more tasks may fit. */
  changed(): void;
}

export class Slots {
  /** The tasks whose outcome the server has not acknowledged, with their calls once they are offered. */
  readonly held = new Map<HeldTask, Call | undefined>();
  readonly backlog: Backlog;
  readonly #owner: SlotOwner;
  readonly #setup: Setup;
  readonly #calls = new Map<number, Call>();
  readonly #free: number[];
  /** The calls without a slot whose outcome may be delayed, for example by a full queue. */
  readonly #ending = new Set<Call>();
  /** The number of tasks whose lease must be confirmed before they start. */
  #unconfirmed = 0;
  #isClosed = false;
  #lastId = 0;
  #saidBlockedAt = -Infinity;

  constructor(owner: SlotOwner, setup: Setup) {
    this.#owner = owner;
    this.#setup = setup;
    this.#free = Array.from({ length: setup.cells.ids.length }, (_, slot) => slot);
    this.backlog = new Backlog(setup, () => this.#offerDue());
  }

  /**
   * Returns how many tasks to claim. A call that is being completed needs no slot, so the next claim is sent with the
   * completion. This applies to at most as many calls as there are slots.
   */
  capacity(): number {
    for (const call of this.#ending) if (!call.tasks.some(({ state }) => state === "ending")) this.#ending.delete(call);
    const { cells, batches, prefetch } = this.#setup;
    const slots = cells.ids.length;
    const taken = slots - this.#free.length + this.#ending.size;
    const free = slots - taken - this.#unconfirmed - Math.max(this.#calls.size - taken - slots, 0);
    let wanted = free > 0 ? free - 1 + this.backlog.capacity() : free;
    // While a slot is free, the backlog contains only the batches that are filling for it.
    if (batches.length > 0) wanted += prefetch - (free > 0 ? 0 : this.backlog.size);
    return Math.max(Math.min(wanted, MAX_HELD - this.held.size), 0);
  }

  async add(task: wire.Task, isLate: boolean): Promise<void> {
    const held = new HeldTask(this.#owner, task);
    this.held.set(held, undefined);
    this.#unconfirmed++;
    const isHeld = !isLate || (await held.extend());
    this.#unconfirmed--;
    if (!isHeld || this.#isClosed) return this.end(held, undefined, false);
    if (this.#setup.batches.length === 0) return this.#offer([held]);
    this.backlog.add(held);
    this.#offerDue();
  }

  #offerDue(): void {
    while (this.#free.length > 0) {
      const tasks = this.backlog.next()?.filter(({ isLost }) => !isLost);
      if (!tasks) break;
      if (tasks.length > 0) this.#offer(tasks);
    }
    this.#owner.changed();
  }

  #offer(tasks: HeldTask[]): void {
    const slot = this.#free.pop();
    if (slot === undefined) {
      this.#release(tasks);
      return;
    }
    this.#lastId = (this.#lastId % 0x7fff_ffff) + 1;
    const call = { id: this.#lastId, tasks, slot, beginBy: undefined };
    this.#calls.set(call.id, call);
    for (const held of tasks) this.held.set(held, call);
    this.#setDeadline(call, slot);
    Atomics.store(this.#setup.cells.ids, slot, call.id);
    this.#owner.send({ kind: "offer", id: call.id, slot, tasks: tasks.map(({ task }) => task) });
  }

  #setDeadline(call: Call, slot: number): void {
    call.beginBy = this.#setup.prefetch > 0 ? Infinity : now() + BEGIN_MS;
    for (const { until } of call.tasks) call.beginBy = Math.min(call.beginBy, until);
    Atomics.store(this.#setup.cells.deadlines, slot, BigInt(Math.floor(call.beginBy)));
  }

  #release(tasks: HeldTask[]): void {
    for (const held of tasks) this.end(held, undefined, false);
  }

  /**
   * Releases a call's tasks unless it has started. Its slot stays occupied until the application's thread acknowledges
   * that, so a blocked thread receives no more tasks.
   */
  #withdraw(call: Call): boolean {
    const { id, slot, beginBy } = call;
    call.beginBy = undefined;
    if (slot === undefined || beginBy === undefined || !take(this.#setup.cells, { id, slot })) return false;
    this.#owner.send({ kind: "drop", id });
    this.#release(call.tasks);
    return true;
  }

  /** Withdraws the offers that have not started in time. With prefetch, their deadlines follow their leases. */
  look(time: number): void {
    for (const call of this.#calls.values()) {
      if (call.slot === undefined || call.beginBy === undefined) continue;
      if (this.#setup.prefetch > 0) this.#setDeadline(call, call.slot);
      else if (time >= call.beginBy && this.#withdraw(call) && time - this.#saidBlockedAt >= REMIND_MS) {
        this.#saidBlockedAt = time;
        this.#owner.log.warn(
          `${call.tasks[0]}: released because the event loop was blocked; use \`concurrency: 1\` for CPU-bound handlers`,
        );
      }
    }
  }

  /** Releases all tasks that have not started, and any that arrive later. */
  close(): void {
    this.#isClosed = true;
    for (const call of this.#calls.values()) this.#withdraw(call);
    for (let tasks = this.backlog.next(true); tasks; tasks = this.backlog.next(true)) this.#release(tasks);
  }

  abort(held: HeldTask, why: string, name?: string): void {
    const call = this.held.get(held);
    if (!call) this.#release([held]);
    else if (!this.#withdraw(call) && call.slot !== undefined) {
      this.#owner.send({ kind: "abort", id: call.id, index: call.tasks.indexOf(held), why, name });
    }
  }

  /** Handles a message about a call from the application's thread. */
  hear(message: Extract<ToLink, { id: number }>): void {
    const call = this.#calls.get(message.id);
    if (message.kind === "step") void this.#step(call, message);
    else if (!call) return;
    else if (message.kind === "progress") (call.tasks[message.index] as HeldTask).progress = message.progress;
    else if (message.kind === "used") (call.tasks[message.index] as HeldTask).used = message.used;
    else if (message.kind === "limit") call.timer = setTimeout(() => this.#timeOut(call, message.limitMs), message.limitMs);
    else {
      this.#withdraw(call);
      for (const [index, held] of call.tasks.entries()) this.end(held, message.endings[index], true);
      this.#vacate(call);
    }
  }

  async #step(call: Call | undefined, message: Extract<ToLink, { kind: "step" }>): Promise<void> {
    // The server accepts the step of an abandoned handler until another attempt has begun.
    const held = call?.tasks[0] ?? new HeldTask(this.#owner, message.task);
    const answer = await held.step(message.operation).catch(({ code, message }: CorndogsError) => ({ code, message }));
    this.#owner.send({ kind: "answer", call: message.call, answer });
    if (call && "suspended" in answer && answer.suspended) {
      this.#abandonSoon(call, "its suspension");
      this.#forget(held);
    }
  }

  #timeOut(call: Call, limitMs: number): void {
    const message = `the attempt exceeded its time limit of ${limitMs / 1000} s`;
    const errorDetails = { errorType: "TimeoutError", location: "", stackTrace: "" };
    for (const held of call.tasks.filter(({ state, isLost }) => state === "working" && !isLost)) {
      this.#owner.log.error(`${held}, attempt ${held.task.attempt}: failed: ${message}`);
      this.abort(held, message, "TimeoutError");
      this.end(held, { fail: { message, errorDetails } }, true);
    }
    this.#abandonSoon(call, "its time limit");
  }

  /** A handler can't be killed, but it must not occupy its slot indefinitely. */
  #abandonSoon(call: Call, event: string): void {
    clearTimeout(call.timer);
    if (call.slot === undefined) return;
    call.timer = setTimeout(() => {
      this.#owner.log.warn(
        `${call.tasks[0]}: the handler is still running ${CLEAN_UP_MS / 1000} s after ${event}; reusing its slot`,
      );
      this.#owner.send({ kind: "drop", id: call.id });
      this.#release(call.tasks);
      this.#vacate(call);
    }, CLEAN_UP_MS);
  }

  end(held: HeldTask, ending: HandlerOutcome | undefined, hasBegun: boolean): void {
    if (held.state === "working") void held.end(ending, hasBegun).then(() => this.#forget(held));
  }

  #vacate(call: Call): void {
    clearTimeout(call.timer);
    if (call.slot !== undefined) this.#free.push(call.slot);
    call.slot = undefined;
    if (call.tasks.some(({ state }) => state === "ending")) this.#ending.add(call);
    this.#retire(call);
    this.#offerDue();
  }

  #forget(held: HeldTask): void {
    this.#retire(this.held.get(held));
    this.held.delete(held);
    this.#owner.changed();
  }

  #retire(call: Call | undefined): void {
    if (call?.slot === undefined && call?.tasks.every(({ state }) => state === "over")) this.#calls.delete(call.id);
  }
}

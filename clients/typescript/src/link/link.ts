/** A worker's slots and the tasks in them, from its start to its end. */

import type { Logger } from "../log.js";
import type { Nodes } from "../nodes.js";
import { sleep } from "../waiting.js";
import type * as wire from "../wire.js";
import { Calls } from "./calls.js";
import type { Lease } from "./channel.js";
import { Held, type Keeper, LOST } from "./held.js";
import { CLEAN_UP_MS, type Ending, now, type Setup, type ToLink, type ToProgram, take } from "./messages.js";
import { BY_CALL, Stream } from "./stream.js";
import { type Act, Flag, type Holder, type Refusal } from "./way.js";

/** A task that has not begun by then goes where somebody is free. */
const BEGIN_MS = 2000;
/** How long a worker that stops waits for tasks that are on their way, to give them back. */
const LAST_TASKS_MS = 500;
/** How long giving tasks back may take at the end. */
const LAST_MS = 10_000;
const REMIND_MS = 60_000;

export class Link implements Holder, Keeper {
  readonly leaseS: number;
  readonly patienceMs: number;
  readonly log: Logger;
  isHalted = false;
  readonly #setup: Setup;
  readonly #tell: (message: ToProgram) => void;
  readonly #stream: Stream;
  readonly #calls: Calls;
  readonly #held = new Map<number, Held>();
  readonly #freeSlots: number[];
  readonly #stopping = new Flag();
  readonly #hurried = new Flag();
  #idle = new Flag();
  #lastId = 0;
  #saidBlockedAt = -Infinity;

  constructor(setup: Setup, nodes: Nodes, log: Logger, tell: (message: ToProgram) => void) {
    this.leaseS = setup.leaseS;
    this.patienceMs = Math.max(setup.settings.retryForMs, setup.leaseS * 1000);
    this.log = log;
    this.#setup = setup;
    this.#tell = tell;
    this.#freeSlots = Array.from({ length: setup.concurrency }, (_, slot) => slot);
    const [queue, ...queues] = setup.queues;
    const claim = { queue, queues, worker: setup.name, overrideTimeout: setup.leaseS };
    this.#stream = new Stream(nodes, this, claim);
    this.#calls = new Calls(nodes, this, claim, log);
  }

  /** Works until it is stopped, and winds down. Throws if the server refuses the worker at its start. */
  async run(): Promise<void> {
    const lookMs = Math.min(250, (this.leaseS * 1000) / 12);
    setInterval(() => this.#look(lookMs), lookMs);
    try {
      await Promise.race([this.#fetchTasks(), this.#stopping.promise]);
    } finally {
      await this.#windDown();
    }
  }

  /** `hurry` ends the grace period. */
  stop(hurry: boolean): void {
    this.#stopping.set();
    if (hurry) this.#hurried.set();
  }

  async #fetchTasks(): Promise<never> {
    const served = new Flag();
    for (let isFirst = true; ; isFirst = false) {
      const why = await this.#stream.run(served);
      if (isFirst)
        this.log.warn(`there is no stream to the server, so the worker goes on by calls, which is slower: ${why.message}`);
      await this.#calls.run(served);
    }
  }

  async act(act: Act, until: number): Promise<Refusal> {
    const answer = await this.#stream.act(act, until);
    return answer === BY_CALL ? this.#calls.act(act, until) : answer;
  }

  /** A task whose completion is under way needs no slot: so the claim of the next one travels with it. That holds for as many as slots. */
  freeSlots(): number {
    if (this.#stopping.isSet) return 0;
    let [taken, completing] = [0, 0];
    for (const { slot, state } of this.#held.values()) {
      if (slot === undefined && state === "completing") completing++;
      else taken++;
    }
    const { concurrency } = this.#setup;
    return Math.max(concurrency - taken - Math.max(completing - concurrency, 0), 0);
  }

  leases(): Lease[] {
    return [...new Map(this.#unfinished().map(({ task: { uuid, attempt } }) => [uuid, { uuid, attempt }])).values()];
  }

  take(task: wire.Task, isLate: boolean): void {
    this.#lastId = (this.#lastId % 0x7fff_ffff) + 1;
    const held = new Held(this, this.#lastId, task);
    this.#held.set(held.id, held);
    if (!isLate) this.#offer(held);
    else void held.extend().then((isHeld) => (isHeld ? this.#offer(held) : this.#end(held, undefined, false)));
  }

  #offer(held: Held): void {
    const slot = this.#stopping.isSet ? undefined : this.#freeSlots.pop();
    if (slot === undefined) {
      this.#end(held, undefined, false);
      return;
    }
    held.slot = slot;
    held.beginBy = Math.min(now() + BEGIN_MS, held.until);
    Atomics.store(this.#setup.offers, slot, held.id);
    this.#tell({ kind: "offer", id: held.id, slot, beginBy: held.beginBy, task: held.task });
  }

  /** Gives a task back unless it has begun. Its slot stays taken until the program has seen that: a blocked one gets no more. */
  #takeBack(held: Held): boolean {
    const { id, slot, beginBy } = held;
    held.beginBy = undefined;
    if (slot === undefined || beginBy === undefined || !take(this.#setup.offers, { id, slot })) return false;
    this.#end(held, undefined, false);
    return true;
  }

  lose({ uuid, attempt }: Lease): void {
    for (const held of this.#held.values()) {
      if (held.task.uuid === uuid && held.task.attempt === attempt) held.lose(LOST);
    }
  }

  abort(held: Held, why: string): void {
    if (!this.#takeBack(held) && held.slot !== undefined) this.#tell({ kind: "abort", id: held.id, why });
  }

  /** What the program says of a task. */
  hear(message: Extract<ToLink, { id: number }>): void {
    const held = this.#held.get(message.id);
    if (!held) return;
    if (message.kind === "progress") held.progress = message.progress;
    else if (message.kind === "used") held.used = message.used;
    else {
      this.#takeBack(held);
      if (!message.goesOn && held.slot !== undefined) {
        this.#freeSlots.push(held.slot);
        held.slot = undefined;
      }
      this.#end(held, message.ending, true);
      this.#changed(held);
    }
  }

  #end(held: Held, ending: Ending | undefined, hasBegun: boolean): void {
    if (held.state === "working") void held.end(ending, hasBegun).then(() => this.#changed(held));
  }

  #changed(held: Held): void {
    if (held.state === "over" && held.slot === undefined) this.#held.delete(held.id);
    this.#stream.flushSoon();
    this.#calls.wake();
    if (this.#stopping.isSet && this.#unfinished().length === 0) this.#idle.set();
  }

  /** Does what is due, with one timer for all tasks. */
  #look(lookMs: number): void {
    const time = now();
    for (const held of this.#held.values()) {
      if (time >= (held.beginBy ?? Infinity) && this.#takeBack(held) && time - this.#saidBlockedAt >= REMIND_MS) {
        this.#saidBlockedAt = time;
        this.log.warn(`${held}: given back, as the event loop was blocked. Handlers that compute need \`concurrency: 1\``);
      }
      held.look(time, time + lookMs);
    }
    this.#stream.look();
  }

  /** Those whose end the server has not confirmed. */
  #unfinished(): Held[] {
    return [...this.#held.values()].filter(({ state }) => state !== "over");
  }

  /** Waits until all tasks have ended, or one of the others has happened. */
  async #untilIdleOr(...others: Promise<void>[]): Promise<void> {
    this.#idle = new Flag();
    if (this.#unfinished().length > 0) await Promise.race([this.#idle.promise, ...others]);
  }

  /** Waits for what is worked on, gives back the rest, and leaves handlers behind that don't end. */
  async #windDown(): Promise<void> {
    this.#stopping.set();
    const grace = sleep(this.#setup.graceMs);
    for (const held of this.#held.values()) this.#takeBack(held);
    const working = this.#unfinished().filter(({ state }) => state === "working").length;
    this.log.info(`stopping: waits up to ${this.#setup.graceMs / 1000} s for what is worked on, tasks: ${working}`);
    this.#tell({ kind: "stopping" });
    this.#stream.drain();
    await Promise.race([this.#stream.drained.promise, sleep(LAST_TASKS_MS)]);
    this.#calls.endClaim();
    await this.#untilIdleOr(grace, this.#hurried.promise);

    this.isHalted = true;
    for (const held of this.#unfinished()) this.abort(held, "the worker stops");
    await this.#untilIdleOr(sleep(CLEAN_UP_MS), this.#hurried.promise);
    for (const held of this.#unfinished().filter(({ state }) => state === "working")) {
      this.log.warn(`${held}: given back, though its handler has not ended`);
      this.#end(held, undefined, true);
    }
    await this.#untilIdleOr(sleep(LAST_MS));
    for (const held of this.#unfinished())
      this.log.warn(`${held}: the server could not be told of its end, so it will be done again`);
  }
}

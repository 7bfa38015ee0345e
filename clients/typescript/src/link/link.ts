/** Connects a worker's slots to the server, from startup to shutdown. */

import { randomUUID } from "node:crypto";
import { sleep } from "../abort.js";
import { type Logger, warnOnce } from "../log.js";
import type { Nodes } from "../nodes.js";
import type * as wire from "../wire.js";
import type { Lease } from "./channel.js";
import { type HeldTask, LOST } from "./held-task.js";
import { CLEAN_UP_MS, now, type Setup, type ToProgram } from "./messages.js";
import { Poller } from "./polling.js";
import { type SlotOwner, Slots } from "./slots.js";
import { BY_CALL, Stream } from "./stream.js";
import { type Holder, Latch, type Operation, type Rejection } from "./transport.js";

/** How long a stopping worker waits for tasks that are still in transit, so that it can release them. */
const LAST_TASKS_MS = 500;
/** How long releasing tasks may take at the end of a shutdown. */
const LAST_MS = 10_000;
/** For this long after the process was suspended, arriving tasks may have been sent before the suspension. */
const AFTER_STALL_MS = 1000;

export class Link implements Holder, SlotOwner {
  readonly leaseS: number;
  readonly retryForMs: number;
  readonly log: Logger;
  readonly nodes: Nodes;
  readonly slots: Slots;
  readonly warn: (message: string) => void;
  readonly send: (message: ToProgram) => void;
  isHalted = false;
  readonly #setup: Setup;
  readonly #stream: Stream;
  readonly #poller: Poller;
  readonly #stopping = new Latch();
  readonly #hurried = new Latch();
  #idle = new Latch();
  #awakeAt = now();
  #stalledAt = -Infinity;

  constructor(setup: Setup, nodes: Nodes, log: Logger, send: (message: ToProgram) => void) {
    this.leaseS = setup.leaseS;
    this.retryForMs = Math.max(setup.settings.retryForMs, setup.leaseS * 1000);
    this.log = log;
    this.#setup = setup;
    this.nodes = nodes;
    this.warn = warnOnce(log);
    this.send = send;
    this.slots = new Slots(this, setup);
    const [queue, ...queues] = setup.queues;
    const claim = { queue, queues, worker: setup.name, overrideTimeout: setup.leaseS };
    this.#stream = new Stream(nodes, this, claim);
    this.#poller = new Poller(nodes, this, claim, log);
  }

  /** Processes tasks until it is stopped, then shuts down. Throws if the server rejects the worker at startup. */
  async run(): Promise<void> {
    const tickMs = Math.min(250, (this.leaseS * 1000) / 12);
    setInterval(() => this.#checkTimers(tickMs), tickMs);
    try {
      await Promise.race([this.#fetchTasks(), this.#stopping.promise]);
    } finally {
      await this.#shutDown();
    }
  }

  /** `hurry` ends the grace period. */
  stop(hurry: boolean): void {
    this.#stopping.set();
    if (hurry) this.#hurried.set();
  }

  async #fetchTasks(): Promise<never> {
    const served = new Latch();
    if (this.#setup.batches.length > 0) await this.#detectFailureCounts();
    for (let isFirst = true; ; isFirst = false) {
      const why = await this.#stream.run(served);
      if (isFirst) this.log.warn(`cannot open a stream to the server; falling back to polling, which is slower: ${why.message}`);
      await this.#poller.run(served);
    }
  }

  async act(act: Operation, until: number): Promise<Rejection> {
    const answer = await this.#stream.act(act, until);
    return answer === BY_CALL ? this.#poller.act(act, until) : answer;
  }

  /** A count of zero is omitted, as is any count by an older server. The version that added it also added steps. */
  async #detectFailureCounts(): Promise<void> {
    let code = "unavailable";
    while (code === "unavailable") {
      code = await this.nodes.call("GetSteps", { uuid: randomUUID() }).then(
        () => "ok",
        (error) => error.code,
      );
      if (code === "unavailable") await sleep(1000);
    }
    this.slots.backlog.knowsFailures = code !== "unimplemented";
  }

  freeSlots(): number {
    return this.#stopping.isSet ? 0 : this.slots.capacity();
  }

  leases(): Lease[] {
    return [...new Map(this.#unfinished().map(({ task: { uuid, attempt } }) => [uuid, { uuid, attempt }])).values()];
  }

  take(task: wire.Task, isLate: boolean): void {
    void this.slots.add(task, this.#hasStalled(now()) || isLate);
  }

  /** Detects that the process was suspended, as on a paused machine, for a significant part of a lease. */
  #hasStalled(time: number): boolean {
    if (time - this.#awakeAt > (this.leaseS * 1000) / 3) this.#stalledAt = time;
    this.#awakeAt = time;
    return time - this.#stalledAt < AFTER_STALL_MS;
  }

  lose({ uuid, attempt }: Lease): void {
    for (const held of this.slots.held.keys()) {
      if (held.task.uuid === uuid && held.task.attempt === attempt) held.lose(LOST);
    }
  }

  abort(held: HeldTask, why: string): void {
    this.slots.abort(held, why);
  }

  died(task: wire.Task): void {
    this.send({ kind: "dead", task });
  }

  changed(): void {
    this.#stream.flushSoon();
    this.#poller.wake();
    if (this.#stopping.isSet && this.slots.held.size === 0) this.#idle.set();
  }

  /** Runs the periodic checks, with one timer for all tasks. */
  #checkTimers(tickMs: number): void {
    const time = now();
    this.#hasStalled(time);
    this.slots.look(time);
    for (const held of this.slots.held.keys()) held.look(time, time + tickMs);
    this.#stream.look();
  }

  /** Returns the tasks whose outcome the server has not acknowledged. */
  #unfinished(): HeldTask[] {
    return [...this.slots.held.keys()];
  }

  /** Waits until all tasks have ended, or one of the other promises settles. */
  async #untilIdleOr(...others: Promise<void>[]): Promise<void> {
    this.#idle = new Latch();
    if (this.#unfinished().length > 0) await Promise.race([this.#idle.promise, ...others]);
  }

  /** Waits for running tasks, releases the rest, and abandons handlers that don't stop. */
  async #shutDown(): Promise<void> {
    this.#stopping.set();
    const grace = sleep(this.#setup.graceMs);
    this.slots.close();
    const working = this.#unfinished().filter(({ state }) => state === "working").length;
    this.log.info(`stopping: waiting up to ${this.#setup.graceMs / 1000} s for running tasks: ${working}`);
    this.send({ kind: "stopping" });
    this.#stream.drain();
    await Promise.race([this.#stream.drained.promise, sleep(LAST_TASKS_MS)]);
    this.#poller.endClaim();
    await this.#untilIdleOr(grace, this.#hurried.promise);

    this.isHalted = true;
    for (const held of this.#unfinished()) this.abort(held, "the worker is shutting down");
    await this.#untilIdleOr(sleep(CLEAN_UP_MS), this.#hurried.promise);
    for (const held of this.#unfinished().filter(({ state }) => state === "working")) {
      this.log.warn(`${held}: released while its handler is still running`);
      this.slots.end(held, undefined, true);
    }
    await this.#untilIdleOr(sleep(LAST_MS));
    for (const held of this.#unfinished())
      this.log.warn(`${held}: cannot report the outcome to the server; the task will be delivered again`);
  }
}

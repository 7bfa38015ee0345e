/** The tasks that a worker holds, from their claim until the server has acknowledged their outcomes. */

import { Latch, sleep } from "../abort.js";
import type { Logger } from "../log.js";
import type { Nodes } from "../nodes.js";
import type * as wire from "../wire.js";
import { ENDED, RUNNING } from "./handler-run.js";
import { Lease, type LeaseOwner } from "./lease.js";
import {
  type AbandonedCounts,
  AFTER_STALL_MS,
  CELL_LENGTH,
  type Cell,
  CLEAN_UP_MS,
  MAX_HELD,
  now,
  type Setup,
  SLOT_WAIT_MS,
  setSlotDeadline,
  type ToLink,
  type ToProgram,
} from "./messages.js";
import { Session } from "./session.js";
import type { Holder } from "./stream.js";
import { TaskLogs } from "./task-logs.js";

/** Without a fixed prefetch, waiting tasks are released to other workers once the event loop has been blocked for this long. */
const BLOCKED_MS = 2000;
/** How many tasks the server may deliver beyond the credit. */
const MAX_AUTO_PREFETCH = 1000;
/** How long releasing tasks may take at the end of a shutdown. */
const LAST_MS = 10_000;
const FLUSH_MS = 1000;
const REMIND_MS = 60_000;
/** Deliveries share a buffer of cells, because passing one to another thread is slow. */
const SPARE_CELLS = 1024;

export class Leases implements Holder, LeaseOwner {
  readonly setup: Setup;
  readonly log: Logger;
  readonly session: Session;
  readonly logs: TaskLogs | undefined;
  readonly send: (message: ToProgram) => void;
  readonly counts = { held: 0, suspending: 0, reporting: 0, completing: 0, over: 0 };
  phase: LeaseOwner["phase"] = "running";
  readonly #byId = new Map<number, Lease>();
  /** The leases whose handlers may be running although the attempt has ended. */
  readonly #followed = new Map<number, { lease: Lease; done: Promise<void> }>();
  /** The leases of both maps, by uuid. */
  readonly #attempts = new Map<string, Lease[]>();
  /** The lost leases in `#byId` that remain only because their abandoned handlers may still complete them. */
  readonly #abandoned = new Set<number>();
  readonly #remindedAt = new Map<string, number>();
  /** The number of tasks since the start, which is also the next id. */
  #accepted = 0;
  #demand = 0;
  #hasPrefetched = false;
  #freeCell: Cell = { cells: new BigInt64Array(), index: 0 };
  #sentCells: BigInt64Array | undefined;
  #idle = new Latch();
  #pingedAt: number | undefined;
  /** The last counts from the application's thread. */
  #slotCounts: AbandonedCounts;
  #awakeAt = now();
  #stalledAt = -Infinity;

  constructor(setup: Setup, nodes: Nodes, log: Logger, send: (message: ToProgram) => void) {
    this.setup = setup;
    this.log = log;
    this.send = send;
    this.session = new Session(setup, nodes, log, this);
    this.logs = setup.logs && new TaskLogs(setup.logs, nodes, log);
    this.#slotCounts = this.session.abandoned;
    const tickMs = Math.min(250, (setup.leaseS * 1000) / 12);
    setInterval(() => this.#tick(tickMs), tickMs);
  }

  get reportsStopping(): boolean {
    return this.phase !== "running" && !this.session.stream.isRunning;
  }

  get #heldCount(): number {
    return this.#byId.size - this.#abandoned.size;
  }

  #held(): Lease[] {
    return [...this.#byId.values()].filter(({ id }) => !this.#abandoned.has(id));
  }

  #find(id: number): Lease | undefined {
    return this.#byId.get(id) ?? this.#followed.get(id)?.lease;
  }

  /** Unacknowledged outcomes reduce the demand, except for one round of completions: the next claim is sent with them. */
  capacity(prefetch: number): number {
    if (this.phase !== "running" || this.#demand === 0) return -Infinity;
    const round = this.setup.concurrency * this.setup.largestBatch + (this.#hasPrefetched ? MAX_AUTO_PREFETCH : prefetch);
    const wanted = this.#demand - this.#accepted - this.counts.reporting - Math.max(this.counts.completing - round, 0);
    return Math.min(wanted, MAX_HELD - this.#heldCount) + prefetch;
  }

  held(): wire.Lease[] {
    return [...new Map(this.#held().map(({ task: { uuid, attempt } }) => [uuid, { uuid, attempt }])).values()];
  }

  async accept(tasks: wire.Task[], isLate: boolean, credit = Infinity): Promise<void> {
    if (this.#freeCell.index + CELL_LENGTH * tasks.length > this.#freeCell.cells.length)
      this.#freeCell = {
        cells: new BigInt64Array(new SharedArrayBuffer(8 * CELL_LENGTH * (tasks.length + SPARE_CELLS))),
        index: 0,
      };
    const [firstId, { cells, index: firstIndex }] = [this.#accepted, this.#freeCell];
    const slotBy = now() + SLOT_WAIT_MS;
    const leases = tasks.map((task, at) => {
      const cell = { cells, index: firstIndex + CELL_LENGTH * at };
      if (at >= credit) setSlotDeadline(cell, slotBy);
      return new Lease(this, this.#accepted++, task, cell);
    });
    this.#hasPrefetched ||= tasks.length > credit;
    this.#freeCell.index += CELL_LENGTH * tasks.length;
    for (const lease of leases) this.#add(lease);

    const isOrdered = this.session.capabilities.includes("ordered_queues");
    if (this.phase !== "running") for (const lease of leases) lease.withdraw();
    else if (this.#hasStalled(now()) || isLate)
      await Promise.all(leases.map(async (one) => (await one.extend()) || one.withdraw()));
    const positions = { firstId, firstIndex, cells: cells === this.#sentCells ? undefined : cells };
    this.#sentCells = cells;
    this.send({ kind: "tasks", tasks, ...positions, isOrdered });
  }

  #add(lease: Lease): void {
    const { task } = lease;
    // A polling worker can receive the next attempt before it learns that it has lost a lease.
    for (const earlier of this.#attempts.get(task.uuid) ?? [])
      if (Number(earlier.task.attempt) < Number(task.attempt)) earlier.withdraw();
    if (this.#runningAttempt(task)) task.isReserved = true;
    this.#attempts.set(task.uuid, [...(this.#attempts.get(task.uuid) ?? []), lease]);
    this.#byId.set(lease.id, lease);
  }

  #prune(uuid = ""): void {
    const rest = this.#attempts.get(uuid)?.filter(({ id }) => this.#byId.has(id) || this.#followed.has(id));
    if (rest?.length) this.#attempts.set(uuid, rest);
    else this.#attempts.delete(uuid);
  }

  /** An earlier attempt whose handler is running, or whose outcome is not acknowledged; otherwise 0. */
  #runningAttempt({ uuid }: wire.Task): number {
    const running = this.#attempts.get(uuid)?.filter(({ run }) => {
      if (!run?.beganAt || run.isSuspending || run.hasOutlivedHold) return false;
      // Past its time limit, a handler can no longer complete the task.
      return !(run.isOverdue && run.isAbandoned);
    });
    return Number(running?.at(-1)?.task.attempt ?? 0);
  }

  follow(lease: Lease): void {
    if (!lease.run || lease.run.hasOutlivedHold || this.#followed.has(lease.id)) return;
    // A suspended task is forgotten before its handler ends, so that end would never arrive here.
    if (!this.#byId.has(lease.id)) lease.run.end();
    const done = lease.run
      .follow(() => lease.lose())
      .then(() => {
        this.#followed.delete(lease.id);
        this.#prune(lease.task.uuid);
      });
    this.#followed.set(lease.id, { lease, done });
  }

  /** Each promise resolves once the end of a followed handler has been reported. */
  following(): Promise<void>[] {
    return [...this.#followed.values()].map(({ done }) => done);
  }

  lose({ uuid, attempt, exceededTimeLimit }: wire.LostLease): void {
    for (const lease of this.#byId.values())
      if (lease.task.uuid === uuid && lease.task.attempt === attempt) lease.lose(Number(exceededTimeLimit ?? 0));
  }

  forget(id: number): void {
    const uuid = this.#byId.get(id)?.task.uuid;
    this.#byId.delete(id);
    this.#abandoned.delete(id);
    this.#prune(uuid);
    this.#onFreed();
  }

  #abandon({ ids, counts }: Extract<ToLink, { kind: "abandoned" }>): void {
    for (const lease of ids.flatMap((id) => this.#find(id) ?? [])) {
      if (lease.run) lease.run.isAbandoned = true;
      if (lease.isActive) this.#abandoned.add(lease.id);
    }
    this.#slotCounts = counts;
    this.session.reportAbandoned(counts);
    this.#onFreed();
  }

  #onFreed(): void {
    this.session.wake();
    if (this.phase !== "running" && this.#heldCount === 0) this.#idle.set();
  }

  remind(topic: string, message: string): void {
    if (now() - (this.#remindedAt.get(topic) ?? -Infinity) < REMIND_MS) return;
    this.#remindedAt.set(topic, now());
    this.log.warn(message);
  }

  onMessage(message: ToLink): void {
    if (message.kind === "end") {
      for (const outcome of message.outcomes) {
        const lease = this.#find(outcome.id);
        this.#abandoned.delete(outcome.id);
        lease?.run?.end(message.endedAt);
        const ending = lease?.end(outcome, message.fallback);
        if (ending && this.logs && outcome.complete && !outcome.isCanceled)
          void ending.then(() => this.logs?.end(outcome.id, Boolean(lease?.hasCompleted)));
        else this.logs?.end(outcome.id, false);
      }
      this.#demand = message.demand ?? this.#demand;
      this.session.wake();
    } else if (message.kind === "limit") {
      for (const id of message.ids) this.#byId.get(id)?.limit(message.limitMs, message.fallback);
    } else if (message.kind === "report") this.#byId.get(message.id)?.record(message.report);
    else if (message.kind === "output") this.logs?.write(message);
    else if (message.kind === "abandoned") this.#abandon(message);
    else if (message.kind === "pong") this.#onPong();
    else if (message.kind === "step") void this.#step(message);
    else if (message.kind === "start") void this.#confirmStarts(message);
  }

  async #confirmStarts({ ids, call, maxAttempts }: Extract<ToLink, { kind: "start" }>): Promise<void> {
    const leases = ids.flatMap((id) => this.#byId.get(id) ?? []);
    await Promise.all(leases.map((lease) => lease.confirmStart(maxAttempts, () => this.#runningAttempt(lease.task))));
    this.send({ kind: "answer", call, answer: {} });
  }

  async #step({ id, call, task, operation }: Extract<ToLink, { kind: "step" }>): Promise<void> {
    // The server accepts the step of an abandoned handler until another attempt has begun.
    const lease = this.#byId.get(id) ?? new Lease(this, id, task, undefined);
    const answer = await lease.step(operation).catch(({ code, message, reason }) => ({ refusal: { code, message, reason } }));
    this.send({ kind: "answer", call, answer });
  }

  /** Detects that the process was suspended, as on a paused machine, for a significant part of a lease. */
  #hasStalled(time: number): boolean {
    if (time - this.#awakeAt > (this.setup.leaseS * 1000) / 3) this.#stalledAt = time;
    this.#awakeAt = time;
    return time - this.#stalledAt < AFTER_STALL_MS;
  }

  /** Runs the periodic checks, with one timer for all tasks. */
  #tick(tickMs: number): void {
    const time = now();
    this.#hasStalled(time);
    this.session.stream.tick(time);
    const prefetched = [...this.#byId.values()].filter((lease) => lease.slotBy < Infinity);
    // The later tasks would overtake an overdue one.
    if (prefetched.some((lease) => time >= lease.slotBy)) for (const lease of prefetched.reverse()) lease.withdraw();
    for (const lease of this.#byId.values()) lease.tick(time, time + tickMs);
    this.#checkEventLoop(time);
  }

  #checkEventLoop(time: number): void {
    const hasBuffer = this.setup.prefetch !== "auto" && this.setup.prefetch > 0;
    if ((hasBuffer || this.#heldCount === 0) && this.#followed.size === 0) return;
    if (this.#pingedAt === undefined) this.send({ kind: "ping" });
    this.#pingedAt ??= time;
    if (time - this.#pingedAt < BLOCKED_MS) return;
    this.#reportBlockedSlots(time);
    if (hasBuffer) return;
    // A blocked thread doesn't raise its demand, so these tasks are not replaced.
    const [first] = [...this.#byId.values()].filter((lease) => lease.slotBy === Infinity && lease.withdraw());
    const hint = this.setup.concurrency > 1 ? "; use `concurrency: 1` for CPU-bound handlers" : "";
    if (first) this.remind("blocked", `${first}: released because the event loop was blocked${hint}`);
  }

  /** A blocked thread can neither abandon its handlers nor use its idle slots. */
  #reportBlockedSlots(time: number): void {
    const isHung = ({ run, abandonAt }: Lease) => time > abandonAt && run?.state === RUNNING && !run.isAbandoned;
    const hung = [...this.#followed.values()].filter(({ lease }) => isHung(lease)).length;
    if (hung === 0) return;
    const leased = this.#held().filter(({ abandonAt }) => abandonAt === Infinity).length;
    const count = this.#slotCounts.count + Math.min(hung, this.setup.concurrency);
    const occupiedSlots = Math.max(this.setup.concurrency - leased, 0);
    const { abandoned } = this.session;
    if (count !== abandoned.count || occupiedSlots !== abandoned.occupiedSlots)
      this.session.reportAbandoned({ count, occupiedSlots });
  }

  #onPong(): void {
    this.#pingedAt = undefined;
    if (this.session.abandoned !== this.#slotCounts) this.session.reportAbandoned(this.#slotCounts);
  }

  /** Waits for running tasks, releases the rest, and abandons handlers that don't stop. `hurried` ends the grace period. */
  async shutDown(hurried: Promise<void>): Promise<void> {
    const running = () => this.#held().filter(({ isActive }) => isActive);
    const grace = sleep(this.setup.graceMs);
    this.phase = "stopping";
    for (const lease of this.#byId.values()) lease.withdraw();
    this.send({ kind: "stopping" });
    this.log.info(`stopping: waiting up to ${this.setup.graceMs / 1000} s for running tasks: ${running().length}`);
    if (this.reportsStopping) for (const lease of running()) void lease.extend();
    await this.session.drain();
    await this.#untilIdleOr(grace, hurried);

    this.phase = "halted";
    for (const { id } of running()) this.send({ kind: "abort", id, why: "the worker is shutting down" });
    await this.#untilIdleOr(sleep(CLEAN_UP_MS), hurried);
    for (const lease of running()) {
      this.log.warn(`${lease}: released while its handler is still running`);
      void lease.run?.shortenHold();
    }
    for (const lease of this.#byId.values()) void lease.end({});

    await this.#untilIdleOr(sleep(LAST_MS));
    // These reports free the handlers' keys, now or soon after the process has exited.
    const reports = [...this.#followed.values()].map(({ lease: { run }, done }) =>
      run?.state === ENDED ? done : run?.shortenHold(),
    );
    await Promise.race([Promise.all(reports), sleep(FLUSH_MS)]);
    this.session.stream.close();
    for (const lease of this.#byId.values())
      this.log.warn(`${lease}: cannot report the outcome to the server; the task will be delivered again`);
  }

  async #untilIdleOr(...others: Promise<void>[]): Promise<void> {
    this.#idle = new Latch();
    if (this.#heldCount > 0) await Promise.race([this.#idle.promise, ...others]);
  }
}

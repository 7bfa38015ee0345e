/** One held task: its heartbeats, its progress and its outcome. */

import { randomUUID } from "node:crypto";
import { sleep } from "../abort.js";
import { type CorndogsError, errorOf } from "../errors.js";
import type { Logger } from "../log.js";
import { truncate } from "../platform.js";
import { loadSteps } from "../task-values.js";
import * as wire from "../wire.js";
import { ENDED, HandlerRun, isLeaseLost, RUNNING } from "./handler-run.js";
import {
  type Cell,
  CLEAN_UP_MS,
  nameOf,
  now,
  type Outcome,
  type Setup,
  type StepOperation,
  slotDeadline,
  type ToProgram,
  take,
} from "./messages.js";
import type { Session } from "./session.js";
import type { Reply } from "./stream.js";
import type { TaskLogs } from "./task-logs.js";

const LOST = "the task was canceled, or its lease was lost";

const PROGRESS_INTERVAL_MS = 1000;
/** How long a failure may wait for the last progress to be stored. It outlasts a failover. */
const LAST_PROGRESS_MS = 10_000;
/** The backoff while a queue or the server's disk is full. */
const FULL_FIRST_MS = 50;
const FULL_MAX_MS = 2000;
const NOT_HELD = ["lease_lost", "task_mismatch"];
const TRANSIENT = ["unauthenticated", "internal", "aborted", "deadline_exceeded", "canceled"];

/**
 * - `held`: the task is waiting or running, as its cell shows.
 * - `suspending`: the server may report the end of the lease before it confirms the suspension that ended it.
 * - `reporting`: the outcome may be delayed, for example by a full queue, so the heartbeats continue.
 * - `completing`: only the acknowledgment is missing.
 */
type State = "held" | "suspending" | "reporting" | "completing" | "over";

export interface LeaseOwner {
  readonly setup: Setup;
  readonly log: Logger;
  readonly session: Session;
  readonly logs: TaskLogs | undefined;
  /** The number of leases in each state. */
  readonly counts: Record<State, number>;
  /** `halted` once the grace period has expired. */
  readonly phase: "running" | "stopping" | "halted";
  /** Whether heartbeats must announce the shutdown, because no stream's `drain` does. */
  readonly reportsStopping: boolean;
  send(message: ToProgram): void;
  forget(id: number): void;
  /** Keeps track of a handler beyond its lease. */
  follow(lease: Lease): void;
  /** Logs at most one warning per minute about a topic. */
  remind(topic: string, message: string): void;
}

function isFull({ code, reason }: CorndogsError): boolean {
  return reason === "disk_full" || (code === "resource_exhausted" && reason !== "message_too_large");
}

export class Lease {
  readonly id: number;
  readonly task: wire.Task;
  /** The progress that the handler has reported, but that has not been sent to the server yet. */
  progress: wire.Progress | undefined;
  used: wire.Amounts | undefined;
  /** Whether the server has accepted the completion. */
  hasCompleted = false;
  /** When a handler that has outlived this attempt counts as abandoned. */
  abandonAt = Infinity;
  /** Set if the server takes reports about the handler. */
  readonly run: HandlerRun | undefined;
  readonly #owner: LeaseOwner;
  readonly #cell: Cell | undefined;
  readonly #startBy: number;
  #state: State = "over";
  #isLost = false;
  /** Whether the server has reported the loss. */
  #hasEnded = false;
  /** Whether the lease ran out on this process's clock before the server reported it as lost. */
  #hasExpired = false;
  #isOverdue = false;
  /** The queue's time limit, if the server has ended the attempt because of it. */
  #exceededLimitS = 0;
  /** The latest completion or move, which a reconnect encodes again. */
  #completion: (wire.Operation & { request: { currentState?: string } }) | undefined;
  /** The earliest time at which the lease expires. */
  #until: number;
  #extendAt: number;
  #reportAt = 0;
  #lastProgress: wire.Progress | undefined;
  #timeLimit: NodeJS.Timeout | undefined;

  /** Without a cell, the lease is already over. */
  constructor(owner: LeaseOwner, id: number, task: wire.Task, cell: Cell | undefined) {
    const [time, leaseMs] = [now(), owner.setup.leaseS * 1000];
    const expiresInMs = task.startBy ? (Number(task.startBy) - Number(task.updateTime)) / 1e6 : 0;
    this.id = id;
    this.task = task;
    this.#owner = owner;
    this.#cell = cell;
    this.#startBy = expiresInMs > 0 ? time + expiresInMs : Infinity;
    this.#until = time + leaseMs;
    this.#extendAt = time + leaseMs / 3;
    if (!cell) return;
    const timeout = owner.setup.leaseS;
    if (task.reportsHandler)
      this.run = new HandlerRun(cell, timeout, (fields, until) => this.#heartbeat({ timeout, ...fields }, until));
    cell.cells[cell.index] = this.#deadline();
    this.#enter("held");
  }

  /** Whether the task has no outcome yet. */
  get isActive(): boolean {
    return this.#state === "held" || this.#state === "suspending";
  }

  /** Finite while an automatically prefetched task waits for a slot. */
  get slotBy(): number {
    return this.#cell && this.isActive ? slotDeadline(this.#cell) : Infinity;
  }

  toString(): string {
    return nameOf(this.task);
  }

  record({ progress, used }: { progress?: wire.Progress; used?: wire.Amounts }): void {
    if (progress) this.progress = this.#lastProgress = progress;
    if (used) this.used = used;
  }

  #deadline(): bigint {
    return BigInt(Math.floor(Math.min(this.#until, this.#startBy)));
  }

  #enter(state: State): void {
    this.#owner.counts[this.#state]--;
    this.#owner.counts[state]++;
    this.#state = state;
    if (!this.isActive) clearTimeout(this.#timeLimit);
    if (state === "over") this.#owner.forget(this.id);
  }

  /** Runs the periodic checks. The lease is considered lost if it would expire before the `next` check. */
  tick(time: number, next: number): void {
    if (this.#isLost || this.run?.isConfirming) return;
    if (this.#owner.session.stream.isRunning) this.run?.sendReceipt(time);
    this.#hasExpired = next >= this.#until;
    this.#dropStaleState();
    if (this.#state === "completing" || (time >= this.#startBy && this.withdraw())) return;
    if (this.#hasExpired) this.#giveUp("no server extended its lease in time");
    else if (time >= this.#extendAt) void this.extend();
    if (this.progress && time >= this.#reportAt && this.isActive) void this.#reportProgress(this.progress);
  }

  /** A timeout changes the task's state, but only a claim changes its attempt. */
  #dropStaleState(): void {
    if (!this.#hasExpired || !this.#completion?.request.currentState) return;
    this.#completion.request.currentState = "";
    // A changed request needs a new idempotency key.
    this.#completion.key &&= randomUUID();
  }

  /** Releases the task unless it has started. Returns whether it did. */
  withdraw(): boolean {
    if (!this.#cell || !take(this.#cell)) return false;
    this.run?.end();
    this.#owner.send({ kind: "abort", id: this.id, why: "the task was released", hasEnded: true });
    void this.end({ release: {} });
    return true;
  }

  /** Records that the server has ended the attempt, possibly at its queue's time limit. */
  lose(exceededLimitS = 0): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#exceededLimitS = exceededLimitS;
    if (exceededLimitS && this.isActive && this.run?.beganAt) this.#timeOut(`its queue's time limit of ${exceededLimitS} s`);
    else this.#giveUp(LOST);
  }

  #giveUp(why: string): void {
    if (!this.#isLost) {
      queueMicrotask(() => this.#owner.follow(this));
      if (this.#state === "held") this.#owner.log.warn(`${this}: ${why}`);
    }
    this.#isLost = true;
    if (this.#state === "held" && !this.withdraw()) this.#abort(why);
  }

  #abort(why: string, name?: string): void {
    const hasEnded = this.#hasEnded || this.#isOverdue;
    if (hasEnded) this.abandonAt = Math.min(this.abandonAt, now() + CLEAN_UP_MS);
    this.#owner.send({ kind: "abort", id: this.id, why, name, hasEnded });
  }

  /** Enforces the time limit in this thread, since the handler may block its own. */
  limit(limitMs: number, fallback: wire.Fallback | undefined): void {
    this.#timeLimit = setTimeout(() => this.#timeOut(`its time limit of ${limitMs / 1000} s`, fallback), limitMs);
  }

  #timeOut(limit: string, fallback?: wire.Fallback): void {
    this.#isOverdue = true;
    if (this.run) this.run.isOverdue = true;
    const fail = this.#failureAt(limit);
    this.#abort(fail.message, "TimeoutError");
    this.#owner.logs?.sendSoon(this.id);
    void this.end({ fail }, fallback);
  }

  /** Logs and returns the failure of an attempt that has exceeded a time limit. */
  #failureAt(limit: string): wire.Fail & { message: string } {
    const message = `the attempt exceeded ${limit}`;
    if (!this.#isLost || this.#exceededLimitS) this.#owner.log.error(`${this}, attempt ${this.task.attempt}: failed: ${message}`);
    return { message, errorDetails: { errorType: "TimeoutError", location: "", stackTrace: "" } };
  }

  /** Finds out why a step or a completion has lost its lease. Only a heartbeat's response has the reason. */
  async #lookUpExceededLimit(): Promise<number> {
    return this.#hasEnded ? this.#exceededLimitS : this.#owner.session.exceededTimeLimit(this.task);
  }

  /** Extends the lease, measured from before the request. Returns whether that succeeded. */
  async extend(): Promise<boolean> {
    const [asked, leaseMs] = [now(), this.#owner.setup.leaseS * 1000];
    this.#extendAt = Infinity;
    const { error } = await this.#heartbeat({ timeout: this.#owner.setup.leaseS, handler: this.run?.report() }, this.#until);
    this.#extendAt = error ? now() + leaseMs / 10 : asked + leaseMs / 3;
    if (!error) this.#renew(asked);
    else if (isLeaseLost(error)) this.lose();
    else if (error.code !== "unavailable") this.#owner.log.warn(`${this}: cannot extend the lease: ${error.message}`);
    return !error;
  }

  #renew(since: number): void {
    const earlier = this.#deadline();
    this.#until = Math.max(this.#until, since + this.#owner.setup.leaseS * 1000);
    if (this.#cell) Atomics.compareExchange(this.#cell.cells, this.#cell.index, earlier, this.#deadline());
  }

  /** Returns once the task may start, or has been withdrawn. */
  async confirmStart(maxAttempts: number, runningAttempt: () => number): Promise<void> {
    if (!this.run) return;
    this.run.isConfirming = true;
    const asked = await this.run.confirmStart(maxAttempts, runningAttempt);
    this.run.isConfirming = false;
    if (asked) this.#renew(asked);
    else if (this.isActive) this.lose();
  }

  async #heartbeat(fields: Record<string, unknown> & { handler?: object }, until: number): Promise<Reply> {
    const stopping = this.#owner.reportsStopping && fields.handler && { handler: { ...fields.handler, isStopping: true } };
    const reply = await this.#send("extend", { ...fields, ...stopping }, until);
    if (Number(reply.exceededTimeLimit)) this.lose(Number(reply.exceededTimeLimit));
    if (reply.isCanceling) this.#owner.send({ kind: "canceling", id: this.id });
    return reply;
  }

  async #reportProgress(progress: wire.Progress): Promise<void> {
    this.progress = undefined;
    this.#reportAt = now() + PROGRESS_INTERVAL_MS;
    const { error } = await this.#heartbeat({ progress, onlyProgress: true }, this.#reportAt);
    if (isLeaseLost(error)) this.lose();
    else if (error?.code === "unavailable") this.progress ??= progress;
  }

  /** Performs an operation on the task's durable values. Throws `not_found` if the lease is lost. */
  async step({ kind, ...fields }: StepOperation): Promise<wire.Answer> {
    if (kind === "load") return this.#loadSteps();
    if (kind === "suspend" && !(fields as wire.Suspend).keepsLease && this.isActive) this.#enter("suspending");
    if (this.run && this.#state === "suspending") this.run.isSuspending = true;
    const { error, ...answer } = await this.#sendUntilItFits(
      kind,
      kind === "suspend" ? { ...fields, used: this.used, handler: this.run?.report(ENDED) } : fields,
    );
    if (this.run && kind === "suspend") this.run.isSuspending = Boolean(answer.suspended);
    if (this.#state === "suspending") this.#enter(answer.suspended ? "over" : "held");
    if (this.#isLost && !answer.suspended) this.#abort(LOST);

    if (isLeaseLost(error)) {
      this.lose(await this.#lookUpExceededLimit());
      throw errorOf("not_found", LOST);
    }
    if (error) throw error;
    if (kind === "saveStep") this.#onSaved(fields as wire.SaveStep);
    return answer;
  }

  #onSaved(step: wire.SaveStep): void {
    if (wire.isProgress(step)) this.task.failedAttempts = 0;
    if (this.isActive && !step.failure && !step.isMarker) this.#timeLimit?.refresh();
  }

  async #loadSteps(): Promise<wire.Answer> {
    const { steps, waits } = await loadSteps(this.#owner.session.nodes, this.task.uuid);
    // A task that was canceled meanwhile has lost its values.
    if (!steps.at(-1)?.value && !(await this.extend())) throw errorOf("not_found", LOST);
    return { steps, waits };
  }

  /** Reports the first outcome. A completion is sent even if the lease seems lost, since it may still be valid. */
  async end({ complete, fail, release = { hasBegun: true } }: Outcome, fallback?: wire.Fallback): Promise<void> {
    if (!this.isActive) return;
    this.#enter(complete && !complete.nextTask ? "completing" : "reporting");
    // After an outage, the server has kept a lease that has expired here.
    const mayBeHeld = !this.#isLost || (this.#hasExpired && this.run?.isOverdue);
    const isHandlerRunning = this.run?.state === RUNNING;
    if (!complete && !fail && release.hasBegun && mayBeHeld && this.#owner.phase !== "running")
      this.#owner.log.info(`${this}: releasing it unfinished because the worker is shutting down`);
    let error: CorndogsError | undefined;
    if (complete) error = await this.#complete(complete, fallback);
    else if (mayBeHeld || this.#exceededLimitS)
      error = await (fail ? this.#fail(fail, fallback) : this.#report("release", release));
    if (this.#isOverdue && !this.#exceededLimitS && (error || this.#isLost)) this.#owner.session.stream.abandon(this.task);
    if (isHandlerRunning) this.#owner.follow(this);
    this.#enter("over");
    if (error && !this.#exceededLimitS && (!this.#isLost || isFull(error)))
      this.#owner.log.warn(`${this}: the server did not confirm the outcome; the task may be delivered again: ${error.message}`);
  }

  async #complete(complete: wire.Complete, fallback: wire.Fallback | undefined): Promise<CorndogsError | undefined> {
    const { move } = complete;
    const report = { used: this.used, handler: this.run?.report() };
    const error = await this.#sendCompletion(move ? "update" : "complete", { ...(move ?? complete), ...report });
    if (error && isFull(error)) return this.#isLost ? error : this.#report("release", { hasBegun: true });
    if (isLeaseLost(error)) this.#exceededLimitS = await this.#lookUpExceededLimit();
    if (error && this.#exceededLimitS) return this.#fail(this.#failureAt(`its queue's time limit of ${this.#exceededLimitS} s`));
    if (!error || error.code === "unavailable" || error.code === "not_found" || NOT_HELD.includes(error.reason)) return error;

    // After a permanent rejection, such as of an invalid next task, a retry would only repeat the finished work.
    const retryAfter = TRANSIENT.includes(error.code) || error.reason === "gateway" ? undefined : -1;
    if (await this.#fail({ message: truncate(error.message, 1024), retryAfter }, fallback)) return error;
    this.#owner.log.error(`${this}: failed because the server rejected its ${move ? "move" : "completion"}: ${error.message}`);
    return undefined;
  }

  /** Finished work outlasts an outage of any length, unless the task has been claimed again. */
  async #sendCompletion(kind: "complete" | "update", fields: object): Promise<CorndogsError | undefined> {
    for (;;) {
      const hadExpired = this.#hasExpired;
      const { error } = await this.#sendUntilItFits(kind, fields);
      this.hasCompleted = !error;
      const isOutage = error?.code === "unavailable" && !isFull(error) && error.reason !== "gateway";
      if (isOutage && this.#owner.phase === "running") await sleep(FULL_FIRST_MS);
      else if (!isLeaseLost(error) || hadExpired || !this.#hasExpired) return error;
    }
  }

  async #fail(
    fail: wire.Fail,
    { fallbackBackoff = {}, fallbackMaxAttempts }: wire.Fallback = {},
  ): Promise<CorndogsError | undefined> {
    if (this.#lastProgress) {
      // With `onlyProgress`, the server has kept it only in memory.
      const fields = { progress: this.#lastProgress, timeout: this.#owner.setup.leaseS };
      // A stream keeps the order, so both share a message.
      if (this.#owner.session.stream.isRunning) void this.#send("extend", fields, this.#until);
      else await this.#send("extend", fields, now() + LAST_PROGRESS_MS);
    }
    return this.#report("fail", { ...fail, fallbackMaxAttempts, ...(!fail.retryAfter && { fallbackBackoff }) });
  }

  async #report(kind: "fail" | "release", fields: wire.Fail | wire.Release): Promise<CorndogsError | undefined> {
    const { error, state } = await this.#sendUntilItFits(kind, { ...fields, used: this.used, handler: this.run?.report() });
    if (state === "dead") {
      const failedAttempts = Number(this.task.failedAttempts ?? 0) + 1;
      this.#owner.send({ kind: "dead", task: { ...this.task, currentState: state, lastError: fields.message, failedAttempts } });
    }
    return error;
  }

  /** A full queue or disk is not a failure of the handler. Gives up if the lease is lost or the grace period expires. */
  async #sendUntilItFits(kind: wire.Operation["kind"], fields: object): Promise<Reply> {
    const { settings, leaseS } = this.#owner.setup;
    for (let pauseMs = FULL_FIRST_MS; ; pauseMs = Math.min(2 * pauseMs, FULL_MAX_MS)) {
      const reply = await this.#send(kind, fields, now() + Math.max(settings.retryForMs, leaseS * 1000));
      if (!reply.error || !isFull(reply.error)) return reply;
      if (this.#state === "completing") this.#enter("reporting");
      this.#owner.remind(reply.error.reason, `${this}: held until the server has capacity: ${reply.error.message}`);
      await sleep((pauseMs * (1 + Math.random())) / 2);
      if (this.#isLost || this.#owner.phase === "halted") return reply;
    }
  }

  #send(kind: wire.Operation["kind"], fields: object, until: number): Promise<Reply> {
    // A resent move must repeat its key.
    if (kind === "update" && this.#completion) return this.#owner.session.act(this.#completion, until);
    const { uuid, queue, currentState, attempt } = this.task;
    const isCompletion = kind === "complete" || kind === "update";
    const checksState = isCompletion || kind === "fail" || kind === "extend";
    const request = checksState ? { uuid, queue, currentState, attempt, ...fields } : { uuid, attempt, ...fields };
    // The frequent operations are idempotent without a key, which the server would have to store.
    const isFrequent =
      kind === "extend" || kind === "saveStep" || kind === "beginStep" || (kind === "complete" && this.#state === "completing");
    const operation = { kind, request, key: isFrequent ? undefined : randomUUID() };
    if (isCompletion) this.#completion = operation;
    this.#dropStaleState();
    return this.#owner.session.act(operation, until);
  }
}

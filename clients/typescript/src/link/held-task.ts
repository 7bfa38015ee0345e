/** One held task: its lease, its progress and its outcome. */

import { randomUUID } from "node:crypto";
import { sleep } from "../abort.js";
import { type CorndogsError, errorOf, isUnknownField } from "../errors.js";
import type { Logger } from "../log.js";
import type { Caller } from "../nodes.js";
import { truncate } from "../platform.js";
import * as wire from "../wire.js";
import { type HandlerOutcome, now, type StepOperation } from "./messages.js";
import type { Operation, Rejection } from "./transport.js";

export const LOST = "the task was canceled, or its lease was lost";

const PROGRESS_INTERVAL_MS = 1000;
/** The backoff while the queue of a next task is full. */
const QUEUE_FULL_FIRST_MS = 50;
const QUEUE_FULL_MAX_MS = 2000;
const REMIND_MS = 60_000;
/** How long error details are omitted after a server was too old for them. */
const DETAILS_AGAIN_MS = 600_000;

/** The subset of the link that a held task uses. */
export interface LeaseOwner {
  readonly leaseS: number;
  /** How long sending an outcome is retried. */
  readonly retryForMs: number;
  /** Whether the grace period has expired. */
  readonly isHalted: boolean;
  readonly log: Logger;
  readonly nodes: Caller;
  /** Logs each distinct warning once. */
  warn(message: string): void;
  /** Reports a failure that made the task dead. */
  died(task: wire.Task): void;
  act(act: Operation, until: number): Promise<Rejection>;
  /** Aborts the handler's signal. */
  abort(held: HeldTask, why: string): void;
}

function isLeaseLost(refusal: Rejection): boolean {
  return (
    refusal?.code === "not_found" || (refusal?.code === "failed_precondition" && !refusal.message.includes("cluster version"))
  );
}

let loggedFullAt = -Infinity;
let sendDetailsFrom = 0;

export class HeldTask {
  readonly task: wire.Task;
  /** A `completing` task waits only for the server's response; an `ending` task may have to wait for queue capacity. */
  state: "working" | "ending" | "completing" | "over" = "working";
  isLost = false;
  /** The progress that the handler has reported, but that has not been sent to the server yet. */
  progress: wire.Progress | undefined;
  used: Record<string, number> | undefined;
  readonly #owner: LeaseOwner;
  #until: number;
  #extendAt: number;
  #reportAt = 0;
  /** The server may report the end of the lease before it confirms the suspension that ended it. */
  #isSuspending = false;

  constructor(owner: LeaseOwner, task: wire.Task) {
    this.#owner = owner;
    this.task = task;
    this.#until = now() + owner.leaseS * 1000;
    this.#extendAt = now() + (owner.leaseS * 1000) / 3;
  }

  /** The earliest time at which its lease expires. */
  get until(): number {
    return this.#until;
  }

  toString(): string {
    return `${this.task.metadata?.[wire.FUNCTION] ?? "task"} ${this.task.uuid}`;
  }

  /** Runs the periodic checks. The lease is considered lost if it would expire before the `next` check. */
  look(time: number, next: number): void {
    if (this.isLost || this.state === "over" || this.state === "completing") return;
    if (next >= this.#until) this.lose("no server extended its lease in time");
    else if (time >= this.#extendAt) void this.extend();
    if (this.progress && time >= this.#reportAt && this.state === "working") void this.#reportProgress(this.progress);
  }

  lose(why: string): void {
    if (this.isLost) return;
    this.isLost = true;
    if (this.state !== "working" || this.#isSuspending) return;
    this.#owner.log.warn(`${this}: ${why}`);
    this.#owner.abort(this, why);
  }

  /** Extends the lease, measured from before the request. Returns whether that succeeded. */
  async extend(): Promise<boolean> {
    const [asked, leaseMs] = [now(), this.#owner.leaseS * 1000];
    this.#extendAt = Infinity;
    const refusal = await this.#act("extend", { timeout: this.#owner.leaseS }, this.#until);
    this.#extendAt = refusal ? now() + leaseMs / 10 : asked + leaseMs / 3;
    if (!refusal) this.#until = asked + leaseMs;
    else if (isLeaseLost(refusal)) this.lose(LOST);
    else if (refusal.code !== "unavailable") this.#owner.log.warn(`${this}: cannot extend the lease: ${refusal.message}`);
    return !refusal;
  }

  async #reportProgress(progress: wire.Progress): Promise<void> {
    this.progress = undefined;
    this.#reportAt = now() + PROGRESS_INTERVAL_MS;
    const refusal = await this.#act("extend", { progress, onlyProgress: true }, this.#reportAt);
    if (isLeaseLost(refusal)) this.lose(LOST);
    else if (refusal?.code === "unavailable" && now() >= this.#reportAt) this.progress ??= progress;
  }

  /** Performs an operation on the task's durable values. Throws `not_found` if the lease is lost. */
  async step({ kind, ...fields }: StepOperation): Promise<wire.Answer> {
    if (kind === "load") return { steps: await this.#loadSteps() };
    const answer: wire.Answer = {};
    const used = kind === "suspend" ? this.used : undefined;
    const send = () => this.#act(kind, { ...fields, used, queue: undefined, currentState: undefined }, undefined, answer);
    this.#isSuspending = kind === "suspend";
    const refusal = await (kind === "suspend" ? this.#whileQueueIsFull(send) : send());
    this.#isSuspending = false;
    if (answer.suspended) this.state = "over";
    else if (this.isLost) this.#owner.abort(this, LOST);
    if (isLeaseLost(refusal)) {
      this.lose(LOST);
      throw errorOf("not_found", LOST);
    }
    if (refusal) throw refusal;
    if (kind === "saveStep") this.task.failedAttempts = 0;
    return answer;
  }

  async #loadSteps(): Promise<wire.Step[]> {
    const steps: wire.Step[] = [];
    let page: { steps?: wire.Step[]; nextPageToken?: string } = {};
    do {
      page = await this.#owner.nodes.call("GetSteps", { uuid: this.task.uuid, pageToken: page.nextPageToken });
      steps.push(...(page.steps ?? []));
    } while (page.nextPageToken);
    // A task that was canceled meanwhile has lost its values.
    if (!steps.at(-1)?.value && !(await this.extend())) throw errorOf("not_found", LOST);
    return steps;
  }

  /**
   * Reports the handler's outcome, or releases the task if there is none. A completion is sent even if the lease seems
   * lost, since the server may still hold the task for this attempt.
   */
  async end(ending: HandlerOutcome | undefined, hasBegun: boolean): Promise<void> {
    this.state = "ending";
    let refusal: Rejection;
    if (this.isLost && !(ending && "complete" in ending)) refusal = undefined;
    else if (!ending) refusal = await this.#release(hasBegun);
    else if ("fail" in ending) refusal = await this.#fail(ending.fail);
    else refusal = await this.#complete(ending.complete);
    this.state = "over";
    if (refusal && !this.isLost)
      this.#owner.log.warn(
        `${this}: the server did not confirm the outcome; the task may be delivered again: ${refusal.message}`,
      );
  }

  async #complete(complete: wire.Complete): Promise<Rejection> {
    if (!complete.nextTask) this.state = "completing";
    const send = () => this.#act("complete", { ...complete, used: this.used });
    const refusal = await (complete.nextTask ? this.#whileQueueIsFull(send) : send());
    if (!refusal || refusal.code === "unavailable" || refusal.code === "not_found") return refusal;
    if (refusal.code !== "resource_exhausted" || !complete.nextTask) return this.#failFor(refusal);
    return this.isLost ? refusal : this.#release(true);
  }

  /** Repeats an operation that submits tasks until they fit, the lease is lost, or the grace period expires. */
  async #whileQueueIsFull(send: () => Promise<Rejection>): Promise<Rejection> {
    for (let pauseMs = QUEUE_FULL_FIRST_MS; ; pauseMs = Math.min(2 * pauseMs, QUEUE_FULL_MAX_MS)) {
      const refusal = await send();
      if (refusal?.code !== "resource_exhausted") return refusal;
      // A proxy's size limit has the same code, but waiting doesn't help.
      if (refusal.message.startsWith("HTTP 413")) return errorOf("invalid_argument", refusal.message);
      // A full queue is not a failure of the handler.
      if (now() - loggedFullAt >= REMIND_MS) {
        loggedFullAt = now();
        this.#owner.log.warn(`${this}: held until the queue has capacity for the tasks it submits: ${refusal.message}`);
      }
      await sleep((pauseMs * (1 + Math.random())) / 2);
      if (this.isLost || this.#owner.isHalted) return refusal;
    }
  }

  /**
   * Fails a task whose completion the server rejected, for example because the next task is too large. If the lease is
   * lost, the server rejects the failure too.
   */
  async #failFor(refusal: CorndogsError): Promise<Rejection> {
    // After a permanent rejection, a retry would only repeat the finished work.
    const retryAfter = ["unauthenticated", "internal", "aborted", "deadline_exceeded", "canceled"].includes(refusal.code)
      ? undefined
      : -1;
    if (await this.#fail({ message: truncate(refusal.message, 1024), retryAfter })) return refusal;
    this.#owner.log.error(`${this}: failed because the server rejected its completion: ${refusal.message}`);
    return undefined;
  }

  async #fail(fail: wire.Fail): Promise<Rejection> {
    // Without a backoff, a failing task would be retried in a tight loop.
    const doublings = this.task.lastError
      ? Number(this.task.failedAttempts ?? (this.task.stepCount ? 0 : Number(this.task.attempt) - 1))
      : 0;
    const retryAfter = fail.retryAfter ?? (this.task.retryBackoff ? 0 : Math.min(2 ** doublings, 3600));
    const errorDetails = now() >= sendDetailsFrom ? fail.errorDetails : undefined;
    const refusal = await this.#act("fail", { ...fail, errorDetails, retryAfter, used: this.used });
    if (errorDetails && isUnknownField(refusal, "errorDetails")) {
      sendDetailsFrom = now() + DETAILS_AGAIN_MS;
      return this.#fail(fail);
    }
    if (!refusal && (retryAfter < 0 || (!fail.notTried && wire.isLastAttempt(this.task)))) {
      const failedAttempts = Number(this.task.failedAttempts ?? 0) + 1;
      this.#owner.died({ ...this.task, currentState: "dead", lastError: fail.message, failedAttempts });
    }
    return refusal;
  }

  /** Releases the unfinished task, which doesn't count as a failure. */
  #release(hasBegun: boolean): Promise<Rejection> {
    const { costs, currentState, autoTargetState, priority } = this.task;
    if (costs || this.used) {
      // Only a failure can report usage to limits. The usage is zero if the work never started.
      const message = hasBegun ? "released unfinished" : "released before the handler started";
      return this.#act("fail", { message, retryAfter: 1, notTried: true, used: hasBegun ? { ...costs, ...this.used } : {} });
    }
    // The claim has swapped the two states.
    return this.#act("update", { newState: autoTargetState, autoTargetState: currentState, priority, timeout: -1 });
  }

  #act(
    kind: Operation["kind"],
    fields: object,
    until = now() + this.#owner.retryForMs,
    answer: wire.Answer = {},
  ): Promise<Rejection> {
    const { uuid, queue, currentState, attempt } = this.task;
    // The frequent operations are idempotent without a key, which the server would have to store.
    const key =
      kind === "extend" || kind === "saveStep" || (this.state === "completing" && kind === "complete") ? undefined : randomUUID();
    const onAnswer = (received: wire.Answer) => {
      Object.assign(answer, received);
      for (const warning of received.warnings ?? []) this.#owner.warn(warning);
    };
    return this.#owner.act({ kind, key, onAnswer, request: { uuid, queue, currentState, attempt, ...fields } }, until);
  }
}

/** Runs one task or batch in the application's thread, and turns what its handler does into outcomes. */

import type { Client } from "../client.js";
import { seconds } from "../duration.js";
import { Dead, describe, InvalidValue, RetryAfter, StepFailed, Suspended } from "../errors.js";
import {
  type HeldTask,
  type LogSetup,
  nameOf,
  now,
  type Outcome,
  recordStart,
  type StepOperation,
  type ToLink,
  take,
} from "../link/messages.js";
import type { Logger } from "../log.js";
import { truncate } from "../platform.js";
import * as wire from "../wire.js";
import { detailsOf, framesOf } from "./error-details.js";
import { Attempt, type Listener } from "./job.js";
import { LogWriter } from "./log-capture.js";
import { UnknownWinner } from "./races.js";
import { argumentsOf, type Batch, type Handlers, type Item, type Registration, type Returned } from "./registry.js";

const MAX_MESSAGE_BYTES = 1024;
/** The link reports to the server once per second, so more frequent updates would only flood it. */
const REPORT_EVERY_MS = 100;

/** The state that all tasks of a worker share. */
export interface WorkerContext {
  readonly client: Client;
  readonly handlers: Handlers;
  readonly log: Logger;
  readonly stopping: AbortSignal;
  readonly logs: LogSetup | undefined;
  send(message: ToLink): void;
  confirmStarts(ids: number[], maxAttempts: number): Promise<void>;
  step(id: number, task: wire.Task, operation: StepOperation): Promise<wire.Answer>;
}

/** Most calls have one task, and each promise is costly while an AsyncLocalStorage is enabled. */
function all(promises: Promise<void>[]): Promise<unknown> | undefined {
  return promises.length === 1 ? promises[0] : Promise.all(promises);
}

export class HandlerCall {
  /** The outcomes of the tasks that the handler received, once `run` has returned. */
  outcomes: TaskRunner["outcome"][] = [];
  fallback: wire.Fallback | undefined;
  readonly #context: WorkerContext;
  readonly #aborter = new AbortController();
  #tasks: TaskRunner[];
  #hasReadSignal = false;

  constructor(context: WorkerContext, tasks: HeldTask[]) {
    this.#context = context;
    this.#tasks = tasks.map((held) => new TaskRunner(context, held));
  }

  /** Aborts the signal of one task, or of all. */
  abort(why: string, id?: number, name = "AbortError"): void {
    for (const { attempt, outcome } of this.#tasks) if (id === undefined || id === outcome.id) attempt.abort(why, name);
    if (this.#tasks.every(({ attempt }) => attempt.isAborted)) this.#aborter.abort(new DOMException(why, name));
  }

  /** Records the end of a task's attempt. Returns whether all attempts have ended. */
  endAttempt(id: number): boolean {
    for (const task of this.#tasks) task.hasEnded ||= task.outcome.id === id;
    return this.#tasks.every(({ hasEnded }) => hasEnded);
  }

  async run(): Promise<void> {
    await all(this.#tasks.map((task) => task.prepare()));
    // Nothing may be awaited between this and the handler call.
    const valid = this.#tasks.filter((task) => task.begin());
    const registration = valid[0]?.registration;
    if (!registration) return;
    const { fallback, timeLimitMs: limitMs } = registration;
    this.#tasks = valid;
    this.outcomes = valid.map(({ outcome }) => outcome);
    this.fallback = fallback;
    if (limitMs) this.#context.send({ kind: "limit", ids: this.outcomes.map(({ id }) => id), limitMs, fallback });

    const batch = registration.batch && this.#batch();
    const results = await this.#context.handlers.call(registration, valid, batch).catch((thrown) => {
      // The retries, in which each task runs alone, show which of them is to blame.
      const error = valid.length > 1 && thrown instanceof Dead ? new Error("the batch failed", { cause: thrown }) : thrown;
      return valid.map(() => ({ error }));
    });
    if (this.#hasReadSignal && this.#aborter.signal.aborted) return;
    await all(valid.map((task, index) => task.finish(registration, results[index] as Returned)));
  }

  /** Drops its references to the attempts. */
  dispose(): void {
    this.#tasks = [];
    this.outcomes = [];
  }

  #batch(): Batch {
    const runner = this;
    return {
      stopping: this.#context.stopping,
      get signal() {
        runner.#hasReadSignal = true;
        return runner.#aborter.signal;
      },
    };
  }
}

/** One task of a handler call. */
class TaskRunner implements Listener, Item {
  readonly attempt: Attempt;
  /** Set if the task has a handler and valid arguments. */
  registration: Registration | undefined;
  args: unknown;
  hasEnded = false;
  readonly outcome: Outcome & { id: number };
  step: Listener["step"];
  readonly #context: WorkerContext;
  readonly #held: HeldTask;
  #log: LogWriter | undefined;
  #reportedAt = -Infinity;
  #progress: wire.Progress | undefined;
  #reportTimer: NodeJS.Timeout | undefined;

  constructor(context: WorkerContext, held: HeldTask) {
    this.#context = context;
    this.#held = held;
    this.outcome = { id: held.id };
    this.attempt = new Attempt(held.task, context.client, context.stopping, this);
  }

  async prepare(): Promise<void> {
    const { task } = this.attempt;
    try {
      const registration = this.#context.handlers.find(task);
      this.args = await this.attempt.within(() => argumentsOf(task, registration.definition));
      this.registration = registration;
      this.attempt.fallback = registration.fallback;
      if (!registration.batch) this.step = (operation) => this.#perform(operation);
    } catch (error) {
      const cause = error instanceof InvalidValue ? "RELEASE_CAUSE_INVALID_ARGUMENTS" : "RELEASE_CAUSE_UNKNOWN_FUNCTION";
      this.#decline(error as Error, cause);
    }
  }

  #decline({ message }: Error, cause: wire.Release["cause"]): void {
    this.#context.log.warn(`${this.#name()}: released for another worker: ${message}`);
    this.outcome.release = { cause, message: truncate(message, MAX_MESSAGE_BYTES) };
  }

  #perform(operation: StepOperation): Promise<wire.Answer> {
    const progress = operation.kind === "suspend" && this.#progress && { progress: this.#latestProgress() };
    return this.#context.step(this.#held.id, this.#held.task, { ...operation, ...progress });
  }

  /** Returns whether the task may start. Otherwise releases it, unless the link already has. */
  begin(): boolean {
    const deadline = take(this.#held);
    if (this.registration && now() < deadline) {
      recordStart(this.#held, this.registration.fallback?.fallbackMaxAttempts);
      const { logs } = this.#context;
      if (logs && !this.registration.batch)
        this.attempt.log = this.#log = new LogWriter(this.#held, logs, (output) => this.#context.send(output));
      return true;
    }
    if (deadline) this.#context.send({ kind: "end", outcomes: [{ release: {}, ...this.outcome }] });
    return false;
  }

  async finish({ definition }: Registration, returned: Returned): Promise<void> {
    const { attempt } = this;
    if ("error" in returned) {
      if (returned.error instanceof UnknownWinner) this.#decline(returned.error, "RELEASE_CAUSE_INVALID_ARGUMENTS");
      else if (!attempt.isAborted && !(returned.error instanceof Suspended))
        this.outcome.fail = { ...attempt.within(() => this.#failed(returned.error)), failedStep: attempt.stepOf(returned.error) };
    } else if (!(attempt.isAborted && attempt.hasReadSignal)) {
      try {
        this.outcome.complete = await attempt.completion(definition, returned.value);
        if (attempt.isCanceled) this.outcome.isCanceled = true;
      } catch (error) {
        // A retry would repeat the finished work, and build the same invalid tasks.
        this.outcome.fail = { ...this.#failed(error), retryAfter: -1 };
      }
    }
    if (this.outcome.fail && this.#reportTimer) this.#report();
    clearTimeout(this.#reportTimer);
    this.#log?.close();
    attempt.hasReturned = true;
  }

  #failed(error: unknown): wire.Fail {
    const { log } = this.#context;
    if (!(error instanceof Dead || error instanceof RetryAfter)) {
      const said = describe(error);
      log.error(`${this.#name()}: failed: ${said}${framesOf(error)}`);
      return { message: truncate(said, MAX_MESSAGE_BYTES), errorDetails: detailsOf(error) };
    }
    const said =
      error.cause === undefined || error instanceof StepFailed
        ? error.message
        : `${error.message}, caused by ${describe(error.cause)}`;
    const message = truncate(said, MAX_MESSAGE_BYTES);
    log.info(`${this.#name()}: ${error instanceof RetryAfter ? "retry requested" : "marked as dead"}: ${said}`);
    const errorDetails = detailsOf(error.cause) ?? detailsOf(error);
    if (!(error instanceof RetryAfter)) return { message, errorDetails, retryAfter: -1 };
    const retryAfter = Math.min(seconds("delay", error.delay) || 1, wire.MAX_DELAY_S);
    return { message, errorDetails, retryAfter, notTried: !error.counts, pauseLimits: error.pause.map(String) };
  }

  #name(): string {
    return `${nameOf(this.#held.task)}, attempt ${this.#held.task.attempt}`;
  }

  /** Checks the clock as well as setting a timer, because timers don't fire while a handler is computing. */
  progress(progress: wire.Progress): void {
    this.#progress = progress;
    if (now() - this.#reportedAt >= REPORT_EVERY_MS) this.#report();
    else this.#reportTimer ??= setTimeout(() => this.#report(), REPORT_EVERY_MS).unref();
  }

  #report(): void {
    clearTimeout(this.#reportTimer);
    this.#reportTimer = undefined;
    this.#reportedAt = now();
    this.#context.send({ kind: "report", id: this.#held.id, report: { progress: this.#latestProgress() } });
  }

  #latestProgress(): wire.Progress {
    return { ...this.#progress, text: truncate(String(this.#progress?.text).replace(/\p{Cc}/gu, " "), 255) };
  }

  used(used: Record<string, number>): void {
    this.#context.send({ kind: "report", id: this.#held.id, report: { used } });
  }
}

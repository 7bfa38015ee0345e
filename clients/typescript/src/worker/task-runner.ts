/** Runs one task or batch in the application's thread, from the link's offer until its handler ends. */

import type { Client } from "../client.js";
import { seconds } from "../duration.js";
import { Dead, describe, InvalidValue, RetryAfter, Suspended } from "../errors.js";
import {
  type HandlerOutcome,
  now,
  type Offer,
  type OfferCells,
  type StepOperation,
  type ToLink,
  take,
} from "../link/messages.js";
import type { Logger } from "../log.js";
import { truncate } from "../platform.js";
import * as wire from "../wire.js";
import { detailsOf, framesOf } from "./error-details.js";
import { argumentsOf, type Batch, type Handlers, type Item, type Registration, type Returned } from "./handlers.js";
import { Attempt, type Listener } from "./job.js";

const MAX_MESSAGE_BYTES = 1024;
const MAX_DELAY_S = 365 * 86_400;
/** About a day, at one delivery per minute. */
const MAX_INVALID_DELIVERIES = 1500;
/** The link reports to the server once per second, so more frequent updates would only flood it. */
const REPORT_EVERY_MS = 100;

/** The state that all tasks of a worker share. */
export interface WorkerContext {
  readonly client: Client;
  readonly handlers: Handlers;
  readonly log: Logger;
  readonly cells: OfferCells;
  readonly stopping: AbortSignal;
  send(message: ToLink): void;
  step(id: number, task: wire.Task, operation: StepOperation): Promise<wire.Answer>;
}

/** Most calls have one task, and each promise is costly while an AsyncLocalStorage is enabled. */
function all(promises: Promise<void>[]): Promise<unknown> | undefined {
  return promises.length === 1 ? promises[0] : Promise.all(promises);
}

/** One handler call. */
export class OfferRunner {
  readonly #context: WorkerContext;
  readonly #offer: Offer;
  readonly #tasks: TaskRunner[];
  readonly #aborter = new AbortController();
  #hasReadSignal = false;

  constructor(context: WorkerContext, offer: Offer) {
    this.#context = context;
    this.#offer = offer;
    this.#tasks = offer.tasks.map((task, index) => new TaskRunner(context, task, { id: offer.id, index }));
  }

  /** Aborts the signal of the task at `index`, or of all tasks. */
  abort(why: string, index?: number, name = "AbortError"): void {
    for (const task of index === undefined ? this.#tasks : [this.#tasks[index]]) task?.attempt.abort(why, name);
    if (!this.#tasks.every(({ attempt, registration }) => attempt.isAborted || !registration)) return;
    this.#aborter.abort(new DOMException(why, name));
  }

  /** Processes the tasks, unless the link has withdrawn them, and reports their outcomes in one message. */
  async run(): Promise<void> {
    await all(this.#tasks.map((task) => task.prepare()));
    const { cells } = this.#context;
    // Nothing may run between this check and the handler call.
    if (now() < Atomics.load(cells.deadlines, this.#offer.slot) && take(cells, this.#offer)) await this.#call();
    this.#context.send({ kind: "end", id: this.#offer.id, endings: this.#tasks.map(({ ending }) => ending) });
  }

  async #call(): Promise<void> {
    const valid = this.#tasks.filter(({ registration }) => registration);
    const registration = valid[0]?.registration;
    if (!registration) return;
    // The link thread enforces the limit, since the handler may block this one.
    if (registration.timeLimitMs) this.#context.send({ kind: "limit", id: this.#offer.id, limitMs: registration.timeLimitMs });
    const batch = registration.batch && this.#batch();
    const results = await this.#context.handlers.call(registration, valid, batch).catch((thrown) => {
      // The retries, in which each task runs alone, show which of them is to blame.
      const error = valid.length > 1 && thrown instanceof Dead ? new Error("the batch failed", { cause: thrown }) : thrown;
      return valid.map(() => ({ error }));
    });
    if (this.#hasReadSignal && this.#aborter.signal.aborted) return;
    await all(valid.map((task, index) => task.finish(registration, results[index] as Returned)));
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
  ending: HandlerOutcome | undefined;
  step: Listener["step"];
  readonly #context: WorkerContext;
  readonly #position: { id: number; index: number };
  #reportedAt = -Infinity;
  #unreported: wire.Progress | undefined;
  #reportTimer: NodeJS.Timeout | undefined;

  constructor(context: WorkerContext, task: wire.Task, position: { id: number; index: number }) {
    this.#context = context;
    this.#position = position;
    this.attempt = new Attempt(task, context.client, context.stopping, this);
  }

  async prepare(): Promise<void> {
    const { task } = this.attempt;
    try {
      const registration = this.#context.handlers.find(task);
      this.args = await this.attempt.within(() => argumentsOf(task, registration.definition));
      this.registration = registration;
      if (!registration.batch) this.step = (operation) => this.#context.step(this.#position.id, task, operation);
    } catch (error) {
      const isHopeless = error instanceof InvalidValue && Number(task.attempt) >= MAX_INVALID_DELIVERIES;
      this.ending = isHopeless
        ? this.#failed(new Dead(`no worker accepted the input: ${error.message}`))
        : this.#notTried(error as Error);
    }
  }

  async finish({ definition }: Registration, returned: Returned): Promise<void> {
    const { attempt } = this;
    clearTimeout(this.#reportTimer);
    if ("error" in returned) {
      if (!attempt.isAborted && !(returned.error instanceof Suspended))
        this.ending = attempt.within(() => this.#failed(returned.error));
    } else if (!(attempt.isAborted && attempt.hasReadSignal)) {
      // A retry would repeat the finished work, and build the same invalid tasks.
      this.ending = await attempt.completion(definition, returned.value).then(
        (complete) => ({ complete }),
        (error) => ({ fail: { ...this.#failed(error).fail, retryAfter: -1 } }),
      );
    }
    attempt.hasReturned = true;
  }

  /**
   * Releases a task that this worker can't run: another worker may be newer, or this one may soon be upgraded. The
   * delay grows so that tasks that no worker can run don't starve the others.
   */
  #notTried({ message }: Error): HandlerOutcome {
    this.#context.log.warn(`${this.#name()}: released for another worker: ${message}`);
    const doublings = Math.max(Number(this.attempt.task.attempt) - 5, 0);
    return { fail: { message: truncate(message, MAX_MESSAGE_BYTES), notTried: true, retryAfter: Math.min(2 ** doublings, 60) } };
  }

  #failed(error: unknown): { fail: wire.Fail } {
    const { log } = this.#context;
    if (!(error instanceof Dead || error instanceof RetryAfter)) {
      const said = describe(error);
      log.error(`${this.#name()}: failed: ${said}${framesOf(error)}`);
      return { fail: { message: truncate(said, MAX_MESSAGE_BYTES), errorDetails: detailsOf(error) } };
    }
    const said = error.cause === undefined ? error.message : `${error.message}, caused by ${describe(error.cause)}`;
    const message = truncate(said, MAX_MESSAGE_BYTES);
    log.info(`${this.#name()}: ${error instanceof RetryAfter ? "retry requested" : "marked as dead"}: ${said}`);
    const errorDetails = detailsOf(error.cause) ?? detailsOf(error);
    if (!(error instanceof RetryAfter)) return { fail: { message, errorDetails, retryAfter: -1 } };
    const retryAfter = Math.min(seconds("delay", error.delay) || 1, MAX_DELAY_S);
    return { fail: { message, errorDetails, retryAfter, notTried: !error.counts, pauseLimits: error.pause.map(String) } };
  }

  #name(): string {
    const { metadata, uuid, attempt } = this.attempt.task;
    return `${metadata?.[wire.FUNCTION] ?? "task"} ${uuid}, attempt ${attempt}`;
  }

  /** Checks the clock as well as setting a timer, because timers don't fire while a handler is computing. */
  progress(progress: wire.Progress): void {
    this.#unreported = progress;
    if (now() - this.#reportedAt >= REPORT_EVERY_MS) this.#report();
    else this.#reportTimer ??= setTimeout(() => this.#report(), REPORT_EVERY_MS).unref();
  }

  #report(): void {
    clearTimeout(this.#reportTimer);
    this.#reportTimer = undefined;
    this.#reportedAt = now();
    const text = truncate(String(this.#unreported?.text).replace(/\p{Cc}/gu, " "), 255);
    this.#context.send({ kind: "progress", ...this.#position, progress: { ...this.#unreported, text } });
  }

  used(used: Record<string, number>): void {
    this.#context.send({ kind: "used", ...this.#position, used });
  }
}

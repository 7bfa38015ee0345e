/** The job that a handler receives in addition to its arguments. */

import { AsyncLocalStorage } from "node:async_hooks";
import type { Client, ResultOptions } from "../client.js";
import { CURRENT, type CurrentAttempt, currentAttempt } from "../current-task.js";
import { Canceled, Dead, describe } from "../errors.js";
import { stringify } from "../json.js";
import type { StepOperation } from "../link/messages.js";
import { toBase64, truncate } from "../platform.js";
import { gatherRequests, type Inherited, inherited, requestOf } from "../requests.js";
import { type Part, type Task, taskOf } from "../responses.js";
import type { AnyDefinition, Submission } from "../types.js";
import { checkRestored } from "../values.js";
import * as wire from "../wire.js";
import { Cancellation } from "./cancellation.js";
import { Journal } from "./journal.js";
import { type MoveOptions, moveOf } from "./move.js";
import type { Registration } from "./registry.js";
import { Scheduler } from "./scheduler.js";
import type { DurableSteps } from "./step-types.js";
import { Steps } from "./steps.js";
import { Waits } from "./waits.js";

/** One attempt at a task. Its members can be destructured: `async (args, { signal, report }) => …`. */
export interface Job extends DurableSteps {
  /** The task, with its `uuid`, `attempt` and `metadata`. */
  readonly task: Task;
  /** Whether a failure makes the task dead. Unlike `task.attempt`, it ignores deliveries that didn't count as failures. */
  readonly isLastAttempt: boolean;
  /** Inside a step, its idempotency key. */
  readonly stepKey: string | undefined;
  /**
   * With `handlesCancel`, whether the task was canceled and `Canceled` is yet to be thrown. A long step can poll it. It
   * is updated with heartbeats and progress reports.
   */
  readonly cancelRequested: boolean;
  /**
   * Aborted when the task is canceled, its lease is lost, or its time limit or the worker's grace period expires. The
   * result of a handler or step that has read this property is then discarded, since it may be incomplete.
   * Read inside a step, it is also aborted by that step's `timeout`.
   */
  readonly signal: AbortSignal;
  /** Aborted when a graceful shutdown begins, so that long-running work can stop at a convenient point. */
  readonly stopping: AbortSignal;
  /** Reports progress, for clients that inspect the task. It is safe to call at any frequency. */
  report(done: number, total?: number, text?: string): void;
  /**
   * Reports the actual cost of the work, such as `{ tokens: 3120 }`, which limits then count instead of the task's
   * `costs`. Calls accumulate.
   */
  used(units: Readonly<Record<string, number>>): void;
  /**
   * Submits tasks atomically with this task's completion: all of them exactly once, or none if it fails. The maximum is
   * 1,000 in total.
   */
  next(...submissions: Submission[]): void;
  /** Like `next`, for parts and a join that starts once they have finished (fan-out/fan-in). */
  gather(parts: Iterable<Submission>, join: Submission): void;
  /**
   * Once the handler has returned, moves the task to `state` instead of completing it, where it waits for the workers of
   * its next stage. The handler's result is discarded. Its durable steps are deleted, so that the next stage doesn't
   * replay them; unread signals and messages stay. The last call counts. A move that is invalid, or is combined with
   * `next` or `gather`, makes the task dead.
   */
  move(state: string, options?: MoveOptions): void;
  /** In a join, returns the outcomes of its parts, in order. Pass their definition to get typed results. */
  parts<Result = unknown>(of?: ResultOptions<Result>["of"]): Promise<Part<Result>[]>;
}

/** Receives a handler's progress and usage reports, and its steps. */
export interface Listener {
  progress(progress: wire.Progress): void;
  used(sums: Record<string, number>): void;
  /** Absent in a batch, whose tasks can't suspend individually. */
  step?: (operation: StepOperation) => Promise<wire.Answer>;
  /** Set by `inPlace`. */
  readonly isInline?: boolean;
  /** Replaces `Date.now` for sleeps. */
  now?: () => number;
}

export const MAX_RESULT_BYTES = 65_536;
const MAX_UNITS = 8;
const MAX_UNIT_AMOUNT = 2 ** 40;

const shared = globalThis as { [CURRENT]?: AsyncLocalStorage<Attempt> };

function attempts(): AsyncLocalStorage<Attempt> {
  shared[CURRENT] ??= new AsyncLocalStorage();
  return shared[CURRENT];
}

/**
 * Returns the job of the handler that is running the calling code, at any call depth. Useful for loggers, and for
 * helpers that report progress.
 */
export function currentJob(): Job | undefined {
  return (currentAttempt() as Attempt | undefined)?.job;
}

function count(value: number): number {
  return Math.min(Math.max(Math.floor(value) || 0, 0), Number.MAX_SAFE_INTEGER);
}

const ATTEMPT = Symbol("attempt");

function getterOf(read: (attempt: Attempt) => unknown): PropertyDescriptor {
  return {
    enumerable: true,
    configurable: true,
    get(this: { [ATTEMPT]: Attempt }) {
      return read(this[ATTEMPT]);
    },
  };
}

interface Durable {
  journal: Journal;
  cancellation: Cancellation;
  steps: Steps;
  waits: Waits;
}

/** A job, with the next tasks and the usage that its handler has recorded. */
export class Attempt implements CurrentAttempt {
  /** Lazy, because most handlers use none of them. All jobs share them, since getters in a literal burden the GC. */
  static readonly #getters = Object.entries({
    task: getterOf((attempt) => (attempt.#shown ??= taskOf(attempt.task))),
    signal: getterOf((attempt) => {
      attempt.hasReadSignal = true;
      (attempt.#durable?.steps.running ?? attempt.#outsideSteps).hasReadSignal = true;
      return attempt.#durable?.steps.running?.timeout?.signal ?? attempt.#aborter.signal;
    }),
    isLastAttempt: getterOf(
      (attempt) =>
        attempt.#durable?.journal.errors.hasUsedAllAttempts ||
        wire.isLastAttempt(attempt.task, attempt.fallback?.fallbackMaxAttempts),
    ),
    stepKey: getterOf((attempt) => attempt.#durable?.steps.running?.key),
    cancelRequested: getterOf((attempt) => attempt.task.isCanceling === true && (attempt.#durable?.steps.isCancelable ?? true)),
  });

  readonly task: wire.Task;
  readonly job: Job;
  readonly #client: Client;
  readonly #aborter = new AbortController();
  readonly #next: Promise<wire.Submit[]>[] = [];
  readonly #used: Record<string, number> = {};
  readonly #listener: Listener;
  readonly #outsideSteps = { hasReadSignal: false };
  #definition: AnyDefinition | undefined;
  #timeLimitMs: number | undefined;
  #durable: Durable | undefined;
  #shown: Task | undefined;
  #move: Promise<wire.Move> | undefined;
  readonly unused = new Set<Submission>();
  fallback: wire.Fallback | undefined;
  log: CurrentAttempt["log"];
  hasReturned = false;
  /** Whether the handler could have noticed an abort. */
  hasReadSignal = false;
  isAborted = false;

  constructor(task: wire.Task, client: Client, stopping: AbortSignal, listener: Listener) {
    this.task = task;
    this.#client = client;
    this.#listener = listener;
    const members: Omit<Job, "task" | "signal" | "isLastAttempt" | "stepKey" | "cancelRequested"> = {
      step: (...given: Parameters<Steps["step"]>) => this.#durably(({ steps }) => steps.step(...given)),
      publish: (...given) => this.#durably(({ steps }) => steps.publish(...given)),
      reply: (...given) => this.#durably(({ steps }) => steps.reply(...given)),
      patched: (...given) => this.#durably(({ steps }) => steps.patched(...given)),
      uncancelable: (...given) => this.#durably(({ steps }) => steps.uncancelable(...given)),
      wait: (...given) => this.#durably(({ waits }) => waits.wait(...given)),
      receive: (...given) => this.#durably(({ waits }) => waits.receive(...given)),
      sleep: (...given) => this.#durably(({ waits }) => waits.sleep(...given)),
      call: (...given) => this.#durably(({ waits }) => waits.call(...given)),
      callAll: (...given) => this.#durably(({ waits }) => waits.callAll(...given)),
      start: (...given) => this.#durably(({ waits }) => waits.start(...given)),
      cancelChild: (...given) => this.#durably(({ waits }) => waits.cancelChild(...given)),
      first: (...given) => this.#durably(({ waits }) => waits.first(...given)),
      stopping,
      report: (done, total = 0, text = "") => listener.progress({ done: count(done), total: count(total), text }),
      used: (units) => listener.used(this.#add(units)),
      next: (...submissions) => this.#follow((from) => Promise.all(submissions.map((each) => requestOf(each, from)))),
      gather: (parts, join) => this.#follow((from) => gatherRequests(parts, join, from)),
      move: (state, options) => this.#recordMove(state, options),
      parts: (of) => client.parts(task, { of, signal: this.#aborter.signal }),
    };
    Object.defineProperty(members, ATTEMPT, { value: this });
    for (const [name, getter] of Attempt.#getters) Object.defineProperty(members, name, getter);
    this.job = members as Job;
  }

  get isCanceled(): boolean {
    return Boolean(this.task.isCanceling || this.#durable?.cancellation.wasThrown);
  }

  abort(why: string, name = "AbortError"): void {
    this.isAborted = true;
    this.#aborter.abort(new DOMException(why, name));
  }

  throwIfAborted(): void {
    // Node.js creates the signal on first use, which costs a tenth of an empty task.
    if (this.isAborted) this.#aborter.signal.throwIfAborted();
  }

  /** Calls the handler in the context of this attempt. A suspension or a misused step overrides its outcome. */
  async run({ definition, timeLimitMs }: Registration, handler: () => unknown): Promise<unknown> {
    this.#definition = definition;
    this.#timeLimitMs = timeLimitMs;
    try {
      const value = await this.within(handler);
      const release = this.#durable?.journal.pendingRelease;
      if (release) throw release;
      return value;
    } catch (error) {
      // The server archives the completion as a cancellation.
      if (error instanceof Canceled && this.#durable?.cancellation.wasThrown) return undefined;
      if (error instanceof Canceled && !this.task.isCanceling)
        this.#warn("threw Canceled, but its task was not canceled, so the attempt fails; to end the task, return or throw Dead");
      const unrecognized = this.#durable?.journal.errors.unrecognizedStep(error);
      if (unrecognized) await this.#durable?.steps.replayWithOriginalError(unrecognized);
      throw error;
    } finally {
      if (this.#durable) await this.#close(this.#durable);
    }
  }

  async #close({ cancellation, journal }: Durable): Promise<void> {
    try {
      if (cancellation.wasThrown) await cancellation.finish();
    } finally {
      await journal.close();
    }
  }

  /** Returns the name of the step or wait that threw an error. */
  stepOf(error: unknown): string | undefined {
    return this.#durable?.journal.errors.nameOf(error);
  }

  #warn(message: string): void {
    this.#client.connection.warn(`${this.#definition?.name}: ${message}`);
  }

  /** Calls a function in the context of this attempt. */
  within<Value>(work: () => Value): Value {
    return attempts().run(this, work);
  }

  /** The result type is `never` so that it fits each signature of {@link DurableSteps}. */
  #durably(use: (durable: Durable) => Promise<unknown>): Promise<never> {
    const { step } = this.#listener;
    if (!step) return Promise.reject(new Dead("a batch handler cannot use durable steps"));
    if (this.hasReturned && !this.#durable) return Promise.reject(new Error("step: the handler has already returned"));
    this.#durable ??= this.#openJournal(step);
    const result = use(this.#durable);
    // The handler may await another step first.
    result.catch(() => {});
    return result as Promise<never>;
  }

  #openJournal(perform: NonNullable<Listener["step"]>): Durable {
    const { isInline = false, now = Date.now } = this.#listener;
    const journal = new Journal({
      task: this.task,
      perform,
      isInline,
      maxPauseMs: (this.#timeLimitMs ?? Infinity) / 4,
      handlesCancel: this.#definition?.options.handlesCancel === "strict",
      fallbackMaxAttempts: this.fallback?.fallbackMaxAttempts,
      signal: this.#aborter.signal,
      stopping: this.job.stopping,
      outsideSteps: this.#outsideSteps,
      inherited: () => inherited(this.#client, this.task),
      warn: (message) => this.#warn(message),
      now,
    });
    const scheduler = new Scheduler(journal);
    const cancellation = new Cancellation(journal, scheduler);
    const steps = new Steps(journal, scheduler, cancellation);
    return { journal, cancellation, steps, waits: new Waits(journal, scheduler, cancellation, steps) };
  }

  #add(units: Readonly<Record<string, number>>): Record<string, number> {
    wire.wholeUnits("used", units, this.#client.connection.warn);
    // The server would reject more units, and with them the task's outcome.
    if (Object.keys({ ...this.#used, ...units }).length > MAX_UNITS)
      throw new RangeError(`used: a task can report at most ${MAX_UNITS} units`);
    for (const [unit, amount] of Object.entries(units))
      this.#used[unit] = Math.min((this.#used[unit] ?? 0) + amount, MAX_UNIT_AMOUNT);
    return wire.wholeUnits("used", this.#used);
  }

  #follow(make: (from: Inherited) => Promise<wire.Submit[]>): void {
    if (this.hasReturned) throw new Error("next: the handler has already returned; check for a missing `await`");
    if (this.#durable?.steps.running)
      this.#warn(
        "a replay skips a saved step, and loses the tasks of a `next` or `gather` inside it; move that call into the handler",
      );
    const requests = this.within(() => make(inherited(this.#client, this.task)));
    // `completion` throws any error in these requests.
    requests.catch(() => {});
    this.#next.push(requests);
  }

  #recordMove(state: string, options: MoveOptions | undefined): void {
    if (this.hasReturned) throw new Error("move: the handler has already returned; check for a missing `await`");
    if (this.#durable?.steps.running)
      this.#warn("a replay skips a saved step, and loses a `move` inside it; call it in the handler");
    this.#move = (async () => moveOf(this.task, state, options))();
    // `completion` throws any error in this request.
    this.#move.catch(() => {});
  }

  /** Adds the fields that end the stage. Throws if the move can't be sent. */
  #completeMove(move: wire.Move): wire.Move {
    if (this.#next.length > 0) throw new TypeError("move: cannot be combined with `next` or `gather`, which need a completion");
    return { ...move, clearSteps: true, readSignals: { names: [...(this.#durable?.waits.readSignals ?? [])] } };
  }

  /** Builds the completion after the handler has returned. Throws if the next tasks or the move are invalid. */
  async completion(definition: AnyDefinition, returned: unknown): Promise<wire.Complete> {
    this.hasReturned = true;
    if (returned && [returned].flat().some((each) => typeof (each as Submission | undefined)?.definition?.queue === "string")) {
      throw new TypeError("the handler returned a task, which does not submit it; pass it to `next`");
    }
    const [unused] = this.unused;
    // A replay builds the tasks of saved steps without submitting them.
    if (unused && !this.#durable) {
      this.#client.connection.warn(
        `${definition.name}: built a ${unused.definition.name} task, but did not submit it; pass it to \`next\``,
      );
    }
    // A task whose handler has received `Canceled` ends, instead of reaching its next stage.
    if (this.#move && !this.#durable?.cancellation.wasThrown) return { move: this.#completeMove(await this.#move) };
    const outcome: wire.Complete = this.task.keepResult && returned !== undefined ? await outcomeOf(definition, returned) : {};
    if (this.#durable || this.task.stepCount || this.#next.length > 0)
      outcome.readSignals = { names: [...(this.#durable?.waits.readSignals ?? [])] };
    if (this.#next.length === 0) return outcome;
    const all = (await Promise.all(this.#next)).flat();
    if (all.length > wire.MAX_BATCH) throw new RangeError(`next: at most ${wire.MAX_BATCH} tasks are allowed, got ${all.length}`);
    const bytes = Buffer.byteLength(JSON.stringify(all));
    if (bytes > wire.MAX_SUBMIT_BYTES)
      throw new RangeError(`next: the next tasks must total at most ${wire.MAX_SUBMIT_BYTES} bytes, got ${bytes}`);
    return { ...outcome, nextTask: all.pop(), furtherTasks: all };
  }
}

/** Encodes the result. If it can't be stored, the task is still completed. */
async function outcomeOf({ options }: AnyDefinition, returned: unknown): Promise<wire.Outcome> {
  try {
    const json = stringify(returned, "result", options.output !== undefined);
    await checkRestored(options.output, returned, json, "result");
    const bytes = Buffer.byteLength(json);
    // Only the server knows whether the task is a child, whose result may be as large as a step's value.
    if (bytes <= wire.MAX_VALUE_BYTES) return { result: toBase64(json) };
    const maximum = `${MAX_RESULT_BYTES}, or ${wire.MAX_VALUE_BYTES} for a child task`;
    return { resultMissing: `the result is too large to store: ${bytes} bytes, maximum ${maximum}` };
  } catch (error) {
    return { resultMissing: truncate(`the result cannot be encoded: ${describe(error)}`, 1024) };
  }
}

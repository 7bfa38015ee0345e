/** The durable operations whose values the worker writes. */

import { AsyncLocalStorage } from "node:async_hooks";
import { setImmediate as nextTurn } from "node:timers/promises";
import { milliseconds, seconds } from "../duration.js";
import { Canceled, Dead, describe, RetryAfter, Suspended } from "../errors.js";
import { checkNames, DEFAULT_ATTEMPTS, DEFAULT_BACKOFF, policyBackoffOf, warnOfBackoff } from "../requests.js";
import type { Schema } from "../schema.js";
import * as wire from "../wire.js";
import type { Cancellation } from "./cancellation.js";
import type { Journal } from "./journal.js";
import type { Operation } from "./order.js";
import type { Scheduler } from "./scheduler.js";
import { failureOf, restore } from "./step-errors.js";
import { StepTimeout } from "./step-timeout.js";
import type { StepOptions } from "./step-types.js";
import { decodeStep, encodeStep } from "./step-values.js";

interface Running {
  name: string;
  key: string;
  hasReadSignal: boolean;
  /** Stays false for a function that was abandoned. */
  hasEnded: boolean;
  timeout: StepTimeout | undefined;
  /** The names used inside the outermost step, which its next try may use again. */
  nested: string[];
}

interface StepCall {
  name: string;
  work: (key: string) => unknown;
  schema: Schema | undefined;
  retry: wire.StepRetry | undefined;
  timeoutMs?: number;
}

type Tried = { value: unknown } | "failure" | "backoff" | "canceled" | "stopping";

interface Scope {
  steps: Steps;
  running?: Running;
  isUncancelable?: boolean;
}

const scopes = new AsyncLocalStorage<Scope>();

/** Names the value whose presence makes replays run a step despite its final failure. */
function unrecognizedMarker(name: string): string {
  return `${name}/unrecognized`;
}

function retryOf(options: StepOptions): wire.StepRetry {
  const { maxAttempts = DEFAULT_ATTEMPTS } = options;
  if (maxAttempts !== Infinity && !(Number.isSafeInteger(maxAttempts) && maxAttempts >= 1))
    throw new RangeError(`maxAttempts: must be an integer of at least 1, got ${maxAttempts}`);
  return { maxAttempts: maxAttempts === Infinity ? 0 : maxAttempts, backoff: policyBackoffOf(options) ?? DEFAULT_BACKOFF };
}

function timeoutOf({ timeout }: StepOptions): number | undefined {
  const ms = timeout === undefined ? undefined : milliseconds("timeout", timeout);
  if (ms === 0) throw new RangeError("timeout: must be positive; omit it for a step without a timeout");
  return ms;
}

function retryAfter(error: unknown, retry: wire.StepRetry): wire.StepRetry {
  if (error instanceof RetryAfter) {
    const initial = Math.min(seconds("delay", error.delay) || 1, wire.MAX_DELAY_S);
    return { ...retry, backoff: { initial, factorPercent: 100 } };
  }
  return error instanceof Dead ? { maxAttempts: 1 } : retry;
}

export class Steps {
  readonly #journal: Journal;
  readonly #scheduler: Scheduler;
  readonly #cancellation: Cancellation;
  readonly #reserved = new Set<string>();
  /** The steps without a policy that have thrown in this run, which the handler may try again. */
  readonly #failed = new Set<string>();

  constructor(journal: Journal, scheduler: Scheduler, cancellation: Cancellation) {
    this.#journal = journal;
    this.#scheduler = scheduler;
    this.#cancellation = cancellation;
  }

  get #scope(): Scope {
    const scope = scopes.getStore();
    return scope?.steps === this ? scope : { steps: this };
  }

  /** The step that is running the calling code. */
  get running(): Running | undefined {
    const { running } = this.#scope;
    return running?.hasEnded ? undefined : running;
  }

  get isCancelable(): boolean {
    return !this.#scope.isUncancelable && !this.#cancellation.wasThrown;
  }

  onCancel(defers = this.#scope.isUncancelable): wire.OnCancel {
    if (!this.#journal.context.handlesCancel) return undefined;
    return defers ? "ON_CANCEL_DEFER" : "ON_CANCEL_STRICT";
  }

  async uncancelable(work: () => unknown): Promise<unknown> {
    return scopes.run({ ...this.#scope, isUncancelable: true }, this.running ? work : () => this.#cancellation.protect(work));
  }

  /** Runs one call of the job. */
  operate<Value>(operation: Operation, work: (operation: Operation) => Promise<Value>): Promise<Value> {
    const { running } = this;
    // An abandoned function that retries in a loop must not block the event loop.
    if (running?.timeout?.error) return nextTurn().then(() => Promise.reject(running.timeout?.error));
    if (running) return work(operation);
    return this.#scheduler.run(operation, work);
  }

  forbidInStep(why: string): void {
    if (this.running) this.#journal.die(this.running.name, why);
  }

  reserve(name: string): void {
    this.#journal.ask(name);
    if (this.#reserved.has(name)) this.usedTwice(name);
    this.#reserved.add(name);
    this.running?.nested.push(name);
  }

  usedTwice(name: string): never {
    this.#journal.die(name, `the name is used twice; in a loop, number it, as in \`${name}-\${n}\``);
  }

  step(name: string, work: (key: string) => unknown, options: StepOptions & { schema?: Schema } = {}): Promise<unknown> {
    const journal = this.#journal;
    let call: StepCall | undefined;
    return this.operate({ names: [name] }, async (operation) => {
      for (;;) {
        const tried = await journal.hold(name, async () => {
          call ??= this.#callOf(name, work, options);
          return this.#try(call);
        });
        if (tried !== "backoff") return this.#deliver(operation, name, tried);
        await this.#scheduler.waitFor([{ name, onCancel: this.onCancel() }], true);
      }
    });
  }

  async #deliver(operation: Operation, name: string, tried: Exclude<Tried, "backoff">): Promise<unknown> {
    const journal = this.#journal;
    if (tried === "canceled") return this.#cancellation.deliver(operation, new Canceled(`step ${name}: the task was canceled`));
    if (tried === "stopping") {
      await this.#scheduler.idle();
      throw journal.stop(journal.pendingRelease as Suspended);
    }
    await this.#scheduler.turn(operation);
    if (tried !== "failure") return tried.value;
    const step = journal.values.get(name) as wire.Step;
    if (!step.failure?.hasPolicy) this.#allowRetry(name);
    throw journal.errors.addSaved(restore(step), step);
  }

  publish(name: string, value: unknown): Promise<void> {
    return this.#write(name, () => this.#publish(name, value, { isPublished: true }));
  }

  reply(name: string, value: unknown): Promise<void> {
    return this.#write(`${name}/reply`, async () => {
      const replyTo = this.#journal.values.get(name)?.messageId;
      if (!replyTo) this.#journal.die(name, "`reply` needs the name under which a message was received");
      return this.#publish(`${name}/reply`, value, { replyTo });
    });
  }

  patched(name: string): Promise<unknown> {
    const journal = this.#journal;
    return this.#write(name, async () => {
      journal.ask(name);
      const step =
        journal.values.get(name) ??
        (await this.#save({ name, value: await encodeStep(journal, name, !journal.isReplaying), isMarker: true }));
      return decodeStep(journal, step, "worker");
    });
  }

  /** Runs an operation that saves a value without a function. */
  #write<Value>(name: string, work: () => Promise<Value | Canceled>): Promise<Value> {
    return this.operate({ names: [name] }, async (operation) => {
      const value = await this.#journal.hold(name, work);
      if (value instanceof Canceled) return this.#cancellation.deliver(operation, value);
      // Such a patch was saved later than the values that follow it in the code.
      if (value !== false) await this.#scheduler.turn(operation);
      return value;
    });
  }

  #save(step: wire.SaveStep): Promise<wire.Step> {
    const { running } = this.#scope;
    if (running?.timeout?.error) throw running.timeout.error;
    return this.#journal.save(step, running !== undefined);
  }

  /** Ends the attempt without a failure, and makes replays call this step's function. */
  async replayWithOriginalError(name: string): Promise<void> {
    const [journal, marker] = [this.#journal, unrecognizedMarker(name)];
    if (journal.has(marker)) return;
    const why = `step ${name}: the handler did not recognize the saved copy of its error, so replays run the step again`;
    journal.context.warn(why);
    await journal.mark(marker);
    throw journal.stop(new Suspended(why));
  }

  #needsOriginalError(name: string): boolean {
    return this.#journal.values.get(unrecognizedMarker(name))?.source === "worker";
  }

  async #publish(name: string, value: unknown, fields: Partial<wire.SaveStep>): Promise<Canceled | undefined> {
    const journal = this.#journal;
    this.reserve(name);
    if (this.#mustRun(name)) {
      const encoded = await encodeStep(journal, name, value ?? null);
      const isCancelable = journal.context.handlesCancel && !this.running;
      await journal.begin(name, isCancelable ? this.onCancel() : this.onCancel(true), !isCancelable);
      if (this.#mustRun(name)) await this.#save({ ...fields, name, value: encoded });
    }
    const step = journal.values.get(name) as wire.Step;
    if (step.source === "canceled") return new Canceled(`step ${name}: the task was canceled`);
    await decodeStep(journal, step, "worker");
    return undefined;
  }

  #callOf(name: string, work: StepCall["work"], options: StepOptions & { schema?: Schema }): StepCall {
    checkNames(options, ["schema", "maxAttempts", "backoff", "timeout"]);
    this.reserve(name);
    this.#journal.errors.forget(name);
    if (this.#needsOriginalError(name)) this.#journal.markUsed(unrecognizedMarker(name));
    const call = { name, work, schema: options.schema, retry: undefined };
    if (options.maxAttempts === undefined && options.backoff === undefined && options.timeout === undefined) return call;
    this.forbidInStep("a step with a retry policy cannot run inside a step; move it into the handler");
    warnOfBackoff(options.backoff, this.#journal.context.warn);
    try {
      return { ...call, retry: retryOf(options), timeoutMs: timeoutOf(options) };
    } catch (error) {
      this.#journal.die(name, describe(error));
    }
  }

  #mustRun(name: string): boolean {
    const step = this.#journal.values.get(name);
    if (step?.source === "failure") return (this.#failed.has(name) || this.#needsOriginalError(name)) && !step.failure?.hasPolicy;
    return !step || (step.source === "pending" && !step.isBackingOff);
  }

  async #try(call: StepCall): Promise<Tried> {
    const [journal, { name }] = [this.#journal, call];
    if (this.#mustRun(name)) journal.makeRoom(name);
    // A nested step is part of work that has already begun.
    if (this.#mustRun(name) && !this.running) {
      if (journal.context.stopping.aborted) {
        journal.pendingRelease ??= new Suspended(`step ${name}: the worker is stopping; rethrow this error`);
        // A release must not lose a failure that the handler has caught.
        if (journal.errors.hasUnsaved) await journal.reportCaught(name);
        return "stopping";
      }
      await journal.begin(name, this.onCancel());
      journal.throwIfHalted();
    }
    if (this.#mustRun(name)) await this.#run(call);

    const step = journal.values.get(name) as wire.Step;
    if (step.source === "pending") return "backoff";
    if (step.source === "canceled" || step.source === "failure") return step.source;
    return { value: await decodeStep(journal, step, "worker", call.schema) };
  }

  /** Runs a step's function, and saves its outcome. */
  async #run(call: StepCall): Promise<void> {
    const [journal, { name, work, schema }, outer] = [this.#journal, call, this.running];
    const { task, signal, outsideSteps } = journal.context;
    const own = call.timeoutMs ? new StepTimeout(call.timeoutMs, signal) : undefined;
    const { hasReadSignal = false, timeout = own, nested = [] } = outer ?? {};
    const running = { name, key: `${task.uuid}/${name}`, hasReadSignal, hasEnded: false, timeout, nested };
    const working = scopes.run({ ...this.#scope, running }, async () => work(running.key));
    const [outcome] = await Promise.allSettled([timeout?.limit(working) ?? working]);
    own?.clear();
    running.hasEnded = !timeout?.error;
    if (call.retry && outcome.status === "rejected") for (const each of nested) this.#reserved.delete(each);
    if (outer) outer.hasReadSignal ||= running.hasReadSignal;

    const mayHaveNoticed = running.hasReadSignal || outsideSteps.hasReadSignal || outcome.status === "rejected";
    if (signal.aborted && mayHaveNoticed) throw journal.stop(signal.reason);
    if (outcome.status === "rejected") await this.#fail(call, outcome.reason);
    else await this.#save({ name, value: await encodeStep(journal, name, outcome.value, schema) });
  }

  async #fail({ name, retry }: StepCall, error: unknown): Promise<void> {
    const journal = this.#journal;
    const { handlesCancel, fallbackMaxAttempts } = journal.context;
    if (journal.halt && error === journal.halt) throw error;
    const failed = { name, ...failureOf(error, journal.values.get(name)) };
    const isUncounted = error instanceof RetryAfter && !error.counts;
    if (error instanceof RetryAfter && !this.running) journal.errors.addUncounted(error, name);
    // The wait for the retry then receives the task's cancellation under this name.
    const policy = error instanceof Canceled && handlesCancel && !this.running ? retryOf({}) : retry;
    if (policy) {
      if (error instanceof RetryAfter && (isUncounted || error.pause.length > 0)) throw journal.stop(error);
      return void (await this.#save({ ...failed, retry: retryAfter(error, policy) }));
    }
    // After a cancellation, a replay would run a step again whose end was not reported.
    if (!this.running && (!isUncounted || handlesCancel))
      journal.errors.addUnsaved(error, { ...failed, fallbackMaxAttempts }, this.#needsOriginalError(name));
    journal.freeRoom(name);
    this.#allowRetry(name);
    throw error;
  }

  #allowRetry(name: string): void {
    this.#reserved.delete(name);
    this.#failed.add(name);
  }
}

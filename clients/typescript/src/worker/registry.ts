/** A worker's handlers, and the lookup of the handler for a task. */

import { types } from "node:util";
import { MAX_TIMER_MS, milliseconds, type Span } from "../duration.js";
import { describe, InvalidValue } from "../errors.js";
import { parse } from "../json.js";
import type { Logger } from "../log.js";
import { fromBase64 } from "../platform.js";
import { backoffOf } from "../requests.js";
import { type Task, taskOf } from "../responses.js";
import { check } from "../schema.js";
import type { AnyDefinition } from "../types.js";
import * as wire from "../wire.js";
import { warningsOf } from "./definition-warnings.js";
import type { Attempt, Job } from "./job.js";
import type { DurableSteps } from "./step-types.js";

/** Middleware around each handler call, for tracing, metrics or a logging context. A returned value replaces the result. */
export type Around = (job: Job, work: () => Promise<unknown>) => unknown;

/** Receives a task that this worker has made dead. Its `lastError` gives the reason. */
export type DeadHook = (task: Task) => unknown;

/** One task of a batch. */
export interface BatchItem<Args> {
  readonly args: Args;
  readonly job: Omit<Job, keyof DurableSteps | "stepKey" | "cancelRequested">;
}

/** The context of a whole batch. Its `signal` is aborted once those of all its tasks are. */
export type Batch = Pick<Job, "signal" | "stopping">;

export interface BatchRule {
  size: number;
  lingerMs: number;
}

export interface Registration {
  definition: AnyDefinition;
  handler: (args: never, context: never) => unknown;
  timeLimitMs: number | undefined;
  batch: BatchRule | undefined;
  fallback: wire.Fallback | undefined;
}

/** An attempt with its validated arguments. */
export interface Item {
  args: unknown;
  attempt: Attempt;
}

/** What a handler returned for one task. */
export type Returned = { value: unknown } | { error: unknown };

function timeLimitOf(timeLimit: Span | "off" = "off"): number | undefined {
  const ms = timeLimit === "off" ? undefined : Math.min(milliseconds("timeLimit", timeLimit), MAX_TIMER_MS);
  if (ms === 0) throw new RangeError("timeLimit: must be greater than zero");
  return ms;
}

function stateOf({ definition }: Registration): string {
  return definition.options.state ?? "";
}

export class Handlers {
  readonly #byName = new Map<string, Registration>();
  readonly #around: Around | undefined;
  readonly #onDead: DeadHook | undefined;
  readonly #timeLimitMs: number | undefined;
  readonly #warn: (message: string) => void;

  constructor(
    around: Around | undefined,
    onDead: DeadHook | undefined,
    timeLimit: Span | undefined,
    warn: (message: string) => void,
  ) {
    this.#warn = warn;
    this.#timeLimitMs = timeLimitOf(timeLimit);
    this.#onDead = onDead;
    this.#around = around;
  }

  add(definition: AnyDefinition, handler: Registration["handler"], batch?: Registration["batch"]): void {
    if (!definition?.options || typeof handler !== "function")
      throw new TypeError("handle: expected a definition returned by defineTask, and a function");
    const { aliases = [], timeLimit, backoff, maxAttempts = 0 } = definition.options;
    const timeLimitMs = timeLimit === undefined ? this.#timeLimitMs : timeLimitOf(timeLimit);
    // The protocol's 0 declares nothing, so unlimited attempts are a large number.
    const declared = Math.min(maxAttempts, 2 ** 32 - 1);
    const fallbackMaxAttempts = Number.isSafeInteger(declared) && declared > 0 ? declared : undefined;
    const fallback = backoff || maxAttempts ? { fallbackBackoff: backoff && backoffOf(backoff), fallbackMaxAttempts } : undefined;
    const registration = { definition, handler, timeLimitMs, batch, fallback };
    const others = [...this.#byName.values()].map((each) => each.definition);
    for (const name of [definition.name, ...aliases]) {
      if (this.#byName.has(name)) throw new TypeError(`handle: ${name} already has a handler`);
      this.#byName.set(name, registration);
    }
    for (const warning of warningsOf(definition, batch !== undefined, others)) this.#warn(warning);
  }

  /** The queues of the definitions that have this state, or else of all. */
  queues(state?: string): string[] {
    const all = [...this.#byName.values()];
    const staged = all.filter((each) => stateOf(each) === state);
    return [...new Set((staged.length > 0 ? staged : all).map(({ definition }) => definition.queue))];
  }

  /** The states of all definitions. The default state is empty. */
  states(): string[] {
    return [...new Set([...this.#byName.values()].map(stateOf))];
  }

  /** Includes `undefined` if there is a handler for single tasks. */
  batchRules(): (BatchRule | undefined)[] {
    return [...this.#byName.values()].map(({ batch }) => batch);
  }

  /** Calls a handler for one task, or a batch handler for one or more. Throws what the handler throws. */
  async call(registration: Registration, items: Item[], context: Batch | undefined): Promise<Returned[]> {
    const { handler, batch } = registration;
    const { args, attempt } = items[0] as Item;
    const { job } = attempt;
    if (batch) return this.#callBatch(handler, items, context);
    const start = () => {
      // `around` may have waited.
      attempt.throwIfAborted();
      return handler(args as never, job as never);
    };
    return [{ value: await attempt.run(registration, () => this.#wrap(job, start)) }];
  }

  async #callBatch(handler: Registration["handler"], items: Item[], context: Batch | undefined): Promise<Returned[]> {
    const { attempt: first } = items[0] as Item;
    let live = items;
    const start = () => {
      live = items.filter(({ attempt }) => !attempt.isAborted);
      if (live.length === 0) first.throwIfAborted();
      // Results are matched by position, so sorting the list in place would give them to the wrong tasks.
      return handler(Object.freeze(live.map(({ args, attempt }) => ({ args, job: attempt.job }))) as never, context as never);
    };
    const results = (await this.#wrap(first.job, start)) ?? live.map(() => undefined);
    if (!Array.isArray(results) || results.length !== live.length) {
      throw new TypeError("a batch handler must return nothing, or an array with one result or error for each task");
    }
    const settled = new Map((await Promise.allSettled(results)).map((each, index) => [live[index], each]));
    return items.map((item) => {
      const each = settled.get(item) ?? { status: "rejected", reason: new Error("the attempt ended before its handler started") };
      return each.status === "rejected" ? { error: each.reason } : returnedOf(each.value, item.attempt.task.keepResult);
    });
  }

  #wrap(job: Job, handler: () => unknown): unknown {
    return this.#around ? this.#callAround(job, handler) : handler();
  }

  async #callAround(job: Job, handler: () => unknown): Promise<unknown> {
    let result: Promise<unknown> | undefined;
    const replaced = await this.#around?.(job, () => {
      result = (async () => handler())();
      // Middleware that catches an error has handled it.
      result.catch(() => {
        result = undefined;
      });
      return result;
    });
    return replaced === undefined ? result : replaced;
  }

  async notifyDead(task: wire.Task, log: Logger): Promise<void> {
    try {
      await this.#onDead?.(taskOf(task));
    } catch (error) {
      log.error(`task ${task.uuid}: onDead failed: ${describe(error)}`);
    }
  }

  /** A task keeps the name of its first stage's function, so the only handler of a stage gets tasks of any name. */
  ofStage({ metadata, queue, stage = wire.DEFAULT_STATE }: wire.Task): Registration | undefined {
    const named = this.#byName.get(metadata?.[wire.FUNCTION] ?? "");
    return named && (stateOf(named) || wire.DEFAULT_STATE) === stage ? named : this.#only(queue, stage);
  }

  /** A task without a name, such as one from the command line, gets the only handler of its stage or queue. */
  lookUp(task: wire.Task): Registration | undefined {
    const name = task.metadata?.[wire.FUNCTION];
    const staged = this.ofStage(task);
    if (staged) return staged;
    const found = name === undefined ? this.#only(task.queue, "") : this.#byName.get(name);
    return found && !stateOf(found) ? found : undefined;
  }

  #only(queue: string, state: string): Registration | undefined {
    const [first, second] = this.#ofQueue(queue).filter((each) => stateOf(each) === state);
    return second ? undefined : first;
  }

  #ofQueue(queue: string): Registration[] {
    return [...new Set(this.#byName.values())].filter(({ definition }) => definition.queue === queue);
  }

  /** Like `lookUp`, but throws if there is no handler. */
  find(task: wire.Task): Registration {
    const found = this.lookUp(task);
    if (found) return found;
    const [name, here] = [task.metadata?.[wire.FUNCTION], this.#ofQueue(task.queue)];
    const what =
      name === undefined
        ? `the task does not specify a function; its metadata must contain ${wire.FUNCTION}=NAME`
        : `this worker has no handler for ${name}`;
    const names = here.map(({ definition }) => definition.name).join(", ") || "none";
    const { stage = wire.DEFAULT_STATE } = task;
    if (stage === wire.DEFAULT_STATE && !this.#byName.has(name ?? ""))
      throw new Error(`${what}; handlers for this queue: ${names}`);
    const remedy = `to handle all of its tasks, give exactly one definition of this queue the option state: "${stage}"`;
    throw new Error(`${what} in the stage ${stage}; ${remedy}; handlers for this queue: ${names}`);
  }
}

function isError(value: unknown): boolean {
  return value instanceof Error || types.isNativeError(value);
}

/** Interprets one entry of a batch handler's array, which may come from `Promise.allSettled`. */
function returnedOf(entry: unknown, keepsResult = false): Returned {
  if (typeof entry === "function")
    return { error: new TypeError(`${entry.name}: expected a result or an error, got a function`) };
  const { status, value, reason } = (entry ?? {}) as Record<string, unknown>;
  const shape = (status === "fulfilled" || status === "rejected") && `${status}: ${Object.keys(entry as object)}`;
  // A stored result may be a verdict such as { status: "rejected", reason: "spam" }.
  if (shape === "rejected: status,reason" && (isError(reason) || !keepsResult)) return { error: reason };
  const result = shape === "fulfilled: status,value" ? value : entry;
  return isError(result) ? { error: result } : { value: result };
}

/** Decodes and validates a task's input. */
export async function argumentsOf({ payload }: wire.Task, { name, options }: AnyDefinition): Promise<unknown> {
  let args: unknown;
  try {
    args = payload ? parse(fromBase64(payload)) : {};
  } catch (error) {
    throw new InvalidValue(`${name}: the payload is not valid JSON: ${describe(error)}`);
  }
  if (typeof args !== "object" || args === null || Array.isArray(args))
    throw new InvalidValue(`${name}: the payload must be a JSON object of named arguments`);
  return options.input ? check(options.input, args, name) : args;
}

/** The public types of durable steps. */

import type { Span } from "../duration.js";
import type { Schema } from "../schema.js";
import type { Submission } from "../types.js";

/** The options of a wait for a signal. */
export interface WaitOptions<Value, Default> {
  /** Validates the signal. A value that doesn't match makes the task dead. */
  schema?: Schema<unknown, Value>;
  /** Counted from the first time that the task waits for the name. Default: none. */
  timeout?: Span;
  /** Returned after a timeout, instead of throwing `WaitTimeout`. */
  default?: Default;
}

/** An event that `first` waits for: the end of a child task, a signal with or without a schema, or a time. */
export type Alternative = Submission | { signal: Schema | true } | { sleep: Span };

type ValueOf<Event> =
  Event extends Submission<infer Result>
    ? Result
    : Event extends { signal: Schema<unknown, infer Value> }
      ? Value
      : Event extends { sleep: Span }
        ? undefined
        : unknown;

/** The alternative that came first. Checking `name` narrows the type of `value`. */
export type Winner<Events> = { [Name in keyof Events]: { name: Name; value: ValueOf<Events[Name]> } }[keyof Events];

/**
 * Durable steps. The handler always runs from the top, and a name that already has a value returns it. Each name may
 * be used once per run. While a task waits, it occupies no slot and uses no attempt.
 */
export interface DurableSteps {
  /**
   * Runs `work` unless its value is saved. It runs again after a crash before the save, so pass `key`, which is the same
   * in all attempts, to external services as an idempotency key. A value that isn't plain JSON needs a `schema`.
   */
  step<Value>(name: string, work: (key: string) => Value): Promise<Awaited<Value>>;
  step<In, Out>(name: string, work: (key: string) => In | PromiseLike<In>, options: { schema: Schema<In, Out> }): Promise<Out>;
  /** Waits for the value that `client.signal` sends under this name. */
  wait<Value = unknown, Default = Value>(name: string, options?: WaitOptions<Value, Default>): Promise<Value | Default>;
  /** Waits for a duration, or until a date. */
  sleep(name: string, until: Span | Date): Promise<void>;
  /** Submits a child task once, and waits for its result. Throws `ChildFailed`. */
  call<Result>(name: string, child: Submission<Result>): Promise<Result>;
  /** Like `call`, for concurrent children named `NAME/0` and so on. Returns or throws once all of them have ended. */
  callAll<const Many extends readonly Submission[]>(
    name: string,
    children: Many,
  ): Promise<{ -readonly [Index in keyof Many]: ValueOf<Many[Index]> }>;
  /** Waits for the earliest of several named events. Unlike `Promise.race`, it has the same winner in every run. */
  first<Events extends Record<string, Alternative>>(name: string, events: Events): Promise<Winner<Events>>;
}

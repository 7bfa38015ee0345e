/** The public types of durable steps. */

import type { Span } from "../duration.js";
import type { Schema } from "../schema.js";
import type { Backoff, Submission } from "../types.js";

/**
 * A step's own retry policy. With any option, the handler sees only the step's final failure, as `StepFailed`, and its
 * failures don't count toward the task's `maxAttempts`.
 */
export interface StepOptions {
  /** `Infinity` retries indefinitely. Default: 25. */
  maxAttempts?: number;
  /** Default: 1 second, doubling up to one hour. */
  backoff?: Backoff;
  /**
   * Fails each try that takes longer, with the error type `TimeoutError`. It aborts the `job.signal` that is read inside
   * the step, and discards a late value. Default: none.
   */
  timeout?: Span;
}

/** The options of a wait for a signal or a message. */
export interface WaitOptions<Value, Default> {
  /** Validates the value. One that doesn't match makes the task dead. */
  schema?: Schema<unknown, Value>;
  /** Counted from the first time that the task waits for the name. Default: none. */
  timeout?: Span;
  /** Returned after a timeout, instead of throwing `WaitTimeout`. */
  default?: Default;
}

/** A child task that `start` has submitted. */
export interface Child<Result = unknown> {
  readonly name: string;
  readonly submission: Submission<Result>;
  /** Waits for its result. Throws `ChildFailed`. */
  result(): Promise<Result>;
}

/**
 * An event that `first` waits for: the end of a child task, a signal, the next message of a topic, or a time. It is saved
 * under its key, unless it has a `name`.
 */
export type Alternative =
  | Submission
  | Child
  | (({ signal: Schema | true } | { topic: string; schema?: Schema } | { sleep: Span | Date }) & { name?: string });

type ValueOf<Event> =
  Event extends Submission<infer Result>
    ? Result
    : Event extends Child<infer Result>
      ? Result
      : Event extends { signal: Schema<unknown, infer Value> } | { schema: Schema<unknown, infer Value> }
        ? Value
        : Event extends { sleep: Span | Date }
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
   * in all attempts, to external services as an idempotency key. Values other than plain JSON and dates need a `schema`.
   */
  step<Value>(
    name: string,
    work: (key: string) => Value,
    options?: StepOptions & { schema?: undefined },
  ): Promise<Awaited<Value>>;
  step<In, Out>(
    name: string,
    work: (key: string) => In | PromiseLike<In>,
    options: StepOptions & { schema: Schema<In, Out> },
  ): Promise<Out>;
  /** Waits for the value that `client.signal` sends under this name. */
  wait<Value = unknown, Default = Value>(name: string, options?: WaitOptions<Value, Default>): Promise<Value | Default>;
  /** Takes the next message that `client.send` has sent to a topic, and saves it under `name`. */
  receive<Value = unknown, Default = Value>(
    name: string,
    topic: string,
    options?: WaitOptions<Value, Default>,
  ): Promise<Value | Default>;
  /** Replies to the message that was received under `name`. Its sender gets the value from `client.reply`. */
  reply(name: string, value: unknown): Promise<void>;
  /** Saves a value for `client.value`, which stays readable after the task has finished. */
  publish(name: string, value: unknown): Promise<void>;
  /** Waits for a duration, or until a date. */
  sleep(name: string, until: Span | Date): Promise<void>;
  /** Submits a child task once, and waits for its result. Throws `ChildFailed`. */
  call<Result>(name: string, child: Submission<Result>): Promise<Result>;
  /** Like `call`, for concurrent children named `NAME/0` and so on. Returns or throws once all of them have ended. */
  callAll<const Many extends readonly Submission[]>(
    name: string,
    children: Many,
  ): Promise<{ -readonly [Index in keyof Many]: ValueOf<Many[Index]> }>;
  /** Submits a child task once, without waiting for it. */
  start<Result>(name: string, child: Submission<Result>): Promise<Child<Result>>;
  /** Cancels the child of this name, and waits for its end. Returns false if it completed first. */
  cancelChild(name: string): Promise<boolean>;
  /** Runs `work`, whose steps and waits begin even if the task is canceled. Put compensations and cleanup in it. */
  uncancelable<Value>(work: () => Value): Promise<Awaited<Value>>;
  /** Guards a code change: returns false if the task passed this point before the call was added. */
  patched(name: string): Promise<boolean>;
  /** Waits for the earliest of several named events, and saves the winner. A loser consumes no message. */
  first<Events extends Record<string, Alternative>>(name: string, events: Events): Promise<Winner<Events>>;
}

/** Definitions of tasks: what submitters and workers both import. */

import type { Client } from "./client.js";
import { rowOf } from "./row.js";
import type { InputOf, OutputOf, Schema } from "./schema.js";
import type { Span } from "./span.js";

/** The waits between attempts. */
export interface Backoff {
  /** The wait after the first failure. */
  initial: Span;
  /** The longest wait; default: a year. */
  cap?: Span;
  /** Each wait is so many times the one before: 1 to 100, and 2 by default. */
  factor?: number;
  /** Each wait is shortened by a random part up to this, from 0 to 1, so that tasks that failed together don't return together. */
  jitter?: number;
}

/** A task, or its uuid. */
export type TaskRef = string | { readonly uuid: string };

/** What a definition says for all of its tasks, and a submit for one. */
export interface CommonOptions {
  /** Default: `default`. */
  queue?: string;
  /** The highest comes first; default: 0. */
  priority?: number | bigint;
  /** After so many failures the task is dead; `Infinity` means never. Default: the queue's, or else 25. */
  maxAttempts?: number;
  /** Default: the queue's, or else 1 second, doubling up to an hour. */
  backoff?: Backoff;
  /** If no worker has begun the task within this time from when it is due, it ends as `expired`. */
  expiresIn?: Span;
  /** Keeps what the handler returns, for a day. Default: whether there is an `output` schema. */
  keepResult?: boolean;
  /**
   * What a submit does if a live task has its unique key. `keep`, the default, returns that task; `replace` gives it the new input;
   * `debounce` also lets it wait for the new `delay`.
   */
  uniqueMode?: "keep" | "replace" | "debounce";
  metadata?: Readonly<Record<string, string>>;
}

/** The options of one task. They go before its definition's. */
export interface SubmitOptions extends CommonOptions {
  /** It is due after this time. */
  delay?: Span;
  /** It is due at this time. */
  notBefore?: Date;
  /** A key that only one live task of the queue may have. */
  unique?: string;
  /** A uuid of your own: a second submit of it makes no second task. */
  uuid?: string;
  /** A name for tasks that belong together. Default within a handler: the run of its task. */
  run?: string;
  /** The most that an attempt may cost, by the units of limits. */
  costs?: Readonly<Record<string, number>>;
  /** Tasks that must be over before this one begins: its parts. */
  after?: readonly TaskRef[];
  /** Joins that get this task as one more part. */
  before?: readonly TaskRef[];
  /** What a join does if a part dies, is canceled or expires: `run`, the default, `wait` for its requeue, or `cancel` itself. */
  ifPartFails?: "run" | "wait" | "cancel";
}

/** The options of a definition. Its functions get the input as the handler will. */
export interface TaskOptions<Args> extends CommonOptions {
  /** A key that only one live task of the queue may have. */
  unique?: string | ((args: Args) => string | undefined);
  /** Arguments to show in the metadata, which limits, turns and order go by. */
  labels?: readonly (keyof Args & string)[] | ((args: Args) => Readonly<Record<string, string | number | bigint>>);
  /** The most that an attempt may cost, by the units of limits. */
  costs?: Readonly<Record<string, number>> | ((args: Args) => Readonly<Record<string, number>>);
  /** An attempt that takes longer has failed, and its `signal` is aborted. */
  timeLimit?: Span;
  /** Earlier names, under which tasks may still wait. */
  aliases?: readonly string[];
}

/** A definition without its types. */
export interface AnyDefinition {
  /** What its tasks have in their metadata, as `function`. */
  readonly name: string;
  readonly queue: string;
  readonly options: TaskOptions<never> & { readonly input?: Schema; readonly output?: Schema };
}

/** The input, which a task without one may leave out, and options. */
export type InputAnd<Input, Options> = undefined extends Input
  ? [input?: Input, options?: Options]
  : [input: Input, options?: Options];

/** A kind of task. Submitters give an `Input` and get a `Result`; handlers get `Args` and give what is `Returned`. */
export interface TaskDefinition<Input = void, Result = void, Args = Input, Returned = Result> extends AnyDefinition {
  /** One task of this kind, not yet submitted: for `submitMany`, `gather`, `next`, schedules and the outbox. */
  with(...given: InputAnd<Input, SubmitOptions>): Submission<Result>;
  /** Only for the compiler. */
  readonly "~types"?: { input: Input; result: Result; args: Args; returned: Returned };
}

/** A task that is not yet submitted. */
export interface Submission<Result = unknown> {
  readonly definition: AnyDefinition;
  readonly input: unknown;
  readonly options: SubmitOptions;
  /**
   * The task as a row of the outbox, which `corndogs relay` submits once its transaction is committed. This submits nothing, and runs
   * nothing in place. A `delay` counts from now, and each call makes a new uuid, unless the task has its own. The client is only asked
   * for its `trace`. What PostgreSQL would refuse, such as a NUL in the metadata, throws an `InvalidValue`.
   */
  row(client?: Client): Promise<Row>;
  /** Only for the compiler. */
  readonly "~result"?: Result;
}

/** What a request is made of. */
export type Unsent = Pick<Submission, "definition" | "input" | "options">;

/** The values of `INSERT INTO corndogs_outbox (uuid, task) VALUES ($1, $2::text::jsonb)`. */
export interface Row {
  /** The one that the task will have. */
  readonly uuid: string;
  /** JSON already. */
  readonly task: string;
}

/**
 * Defines a kind of task by schemas: `input` is checked at the submit and before the work, `output` when somebody reads the result.
 *
 * ```ts
 * const resize = defineTask("resize", { queue: "images", input: z.object({ name: z.string() }), output: z.string() });
 * ```
 */
export function defineTask<In extends Schema, Out extends Schema | undefined = undefined>(
  name: string,
  options: TaskOptions<OutputOf<In>> & { input: In; output?: Out },
): TaskDefinition<InputOf<In>, OutputOf<Out>, OutputOf<In>, InputOf<Out>>;
/**
 * Defines a kind of task by types alone. Its input must be plain JSON.
 *
 * ```ts
 * const sendMail = defineTask<{ order: number }>("send_mail", { queue: "mail", maxAttempts: 5 });
 * ```
 */
export function defineTask<Input = void, Result = void>(
  name: string,
  options?: TaskOptions<Input> & { input?: undefined; output?: Schema<unknown, Result> },
): TaskDefinition<Input, Result>;
export function defineTask(name: string, options: AnyDefinition["options"] = {}): AnyDefinition {
  if (typeof name !== "string" || !name) throw new TypeError("defineTask: the first argument must be the task's name");
  const definition = {
    name,
    queue: options.queue || "default",
    options,
    with: (input?: unknown, options: SubmitOptions = {}): Submission => {
      const unsent: Unsent = { definition, input, options };
      return { ...unsent, row: (client) => rowOf(unsent, client) };
    },
  };
  return definition;
}

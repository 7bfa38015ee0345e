/** The types of task definitions and submissions, which all other modules share. */

import type { Span } from "./duration.js";
import type { Schema } from "./schema.js";
import type { ClientOptions } from "./settings.js";

/** The exponential backoff between attempts. */
export interface Backoff {
  /** The delay after the first failure. */
  initial: Span;
  /** The maximum delay. The default is one hour or `initial`, whichever is longer. */
  cap?: Span;
  /** The multiplier applied to each successive delay, from 1 to 100; default: 2. */
  factor?: number;
  /**
   * Shortens each delay randomly by up to this fraction, from 0 to 1, so that tasks that fail together don't retry
   * together. Default: 0.
   */
  jitter?: number;
}

/** A task, or its uuid. */
export type TaskRef = string | { readonly uuid: string };

/** Options that a definition sets for all of its tasks, or a submit for one task. */
export interface CommonOptions {
  /** Default: `default`. */
  queue?: string;
  /**
   * The state in which the task waits; default: `submitted`. A definition with a state is a stage of a pipeline: its
   * handler also receives the tasks that earlier stages `move` there, whichever function they name.
   */
  state?: string;
  /** Tasks with a higher priority are claimed first; default: 0. */
  priority?: number | bigint;
  /**
   * The number of failures after which the task is dead (moved to the dead-letter queue); `Infinity` retries
   * indefinitely. Default: the setting of the stage or the queue, or else 25.
   * A definition's value also applies to tasks that were moved to its stage.
   */
  maxAttempts?: number;
  /** Default: the setting of the stage or the queue, or else 1 second, doubling up to one hour. */
  backoff?: Backoff;
  /** The task ends as `expired` if no worker has started it within this time after it becomes due. */
  expiresIn?: Span;
  /** Stores the handler's result for one day. Default: true if there is an `output` schema. */
  keepResult?: boolean;
  /**
   * What a submit does if a live task already has its unique key. `keep`, the default, returns that task; `replace`
   * gives it the new input; `debounce` also restarts its wait with the new `delay`.
   */
  uniqueMode?: "keep" | "replace" | "debounce";
  /**
   * Declares that other functions of the queue use the same unique keys on purpose. Otherwise, a submit that meets their
   * task logs a warning, and `result` throws `ResultMissing`.
   */
  sharesKey?: boolean;
  metadata?: Readonly<Record<string, string>>;
}

/** The options of one task. They override those of its definition. */
export interface SubmitOptions extends CommonOptions {
  /** The task becomes due after this duration. */
  delay?: Span;
  /** The task becomes due at this time. */
  notBefore?: Date;
  /** A key that only one live task of the queue may have. */
  unique?: string;
  /** Your own uuid for the task: submitting it again doesn't create a duplicate. */
  uuid?: string;
  /** The name of a workflow that groups related tasks. Inside a handler, it defaults to the run of the current task. */
  run?: string;
  /** The maximum cost of an attempt, in the units that quotas count. */
  costs?: Readonly<Record<string, number>>;
  /** The task's dependencies (its parts), which must finish before it starts. */
  after?: readonly TaskRef[];
  /** Joins to which this task is added as another part. */
  before?: readonly TaskRef[];
  /**
   * What a join does if a part becomes dead, is canceled or expires: `wait` (the default), `cancel` itself, or `run`
   * anyway. With `wait`, it waits until a dead part is requeued and completed, and becomes dead if a part is canceled or
   * expires.
   */
  ifPartFails?: "wait" | "cancel" | "run";
}

/** The options of a definition. Options that are functions receive the same arguments as the handler. */
export interface TaskOptions<Args> extends CommonOptions {
  /** A key that only one live task of the queue may have. */
  unique?: string | ((args: Args) => string | undefined);
  /** Arguments that are copied to the metadata, where limits, fair scheduling and ordering use them. */
  labels?:
    | readonly (keyof Args & string)[]
    | ((args: Args) => Readonly<Record<string, string | number | bigint | null | undefined>>);
  /** The maximum cost of an attempt, in the units that quotas count. */
  costs?: Readonly<Record<string, number>> | ((args: Args) => Readonly<Record<string, number>>);
  /**
   * An attempt that takes longer fails, and its `signal` is aborted. Each saved durable step restarts the time. Default:
   * the worker's `timeLimit`, which `"off"` disables.
   */
  timeLimit?: Span | "off";
  /**
   * With `"strict"`, once the task is canceled, every new step, wait, child, `publish` and `reply` outside `uncancelable`
   * throws `Canceled`, so that the handler can compensate.
   */
  handlesCancel?: false | "strict";
  /** Previous names, which queued tasks may still use. */
  aliases?: readonly string[];
}

/** A definition without its type parameters. */
export interface AnyDefinition {
  /** The name that its tasks store in the metadata key `function`. */
  readonly name: string;
  readonly queue: string;
  readonly options: TaskOptions<never> & { readonly input?: Schema; readonly output?: Schema };
}

/** A parameter list: the input, which is optional if the task has none, followed by the options. */
export type InputAnd<Input, Options> = undefined extends Input
  ? [input?: Input, options?: Options]
  : [input: Input, options?: Options];

/** A task type. Submitters pass an `Input` and receive a `Result`; handlers receive `Args` and return `Returned`. */
export interface TaskDefinition<Input = void, Result = void, Args = Input, Returned = Result> extends AnyDefinition {
  /** Builds a task of this type without submitting it: for `submitMany`, `gather`, `next`, schedules and the outbox. */
  with(...given: InputAnd<Input, SubmitOptions>): Submission<Result>;
  /** Exists only for type checking. */
  readonly "~types"?: { input: Input; result: Result; args: Args; returned: Returned };
}

/** A task that is not yet submitted. */
export interface Submission<Result = unknown> {
  readonly definition: AnyDefinition;
  readonly input: unknown;
  readonly options: SubmitOptions;
  /**
   * Returns the task as an outbox row, which `corndogs relay` submits once the row's transaction has committed. This
   * method submits nothing, and runs nothing under `inPlace`. A `delay` starts now, and each call generates a new uuid
   * unless the task has its own. The client is used only for its `trace` option. Throws `InvalidValue` for values that
   * PostgreSQL would reject, such as a NUL character in the metadata.
   */
  row(client?: ClientRef): Promise<Row>;
  /** Exists only for type checking. */
  readonly "~result"?: Result;
}

/** A `Client`. This module can't import that class, which depends on it. */
export interface ClientRef {
  /** Exists only for type checking, which then rejects other objects, such as a database client. */
  readonly "~client": true;
  /** @internal */
  readonly connection: { readonly trace: ClientOptions["trace"]; readonly warn: (message: string) => void };
}

/** The fields from which a submit request is built. */
export type SubmissionData = Pick<Submission, "definition" | "input" | "options">;

/** The values of `INSERT INTO corndogs_outbox (uuid, task) VALUES ($1, $2::text::jsonb)`. */
export interface Row {
  /** The uuid that the task will have. */
  readonly uuid: string;
  /** The task, already encoded as JSON. */
  readonly task: string;
}

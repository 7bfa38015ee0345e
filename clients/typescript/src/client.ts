/** The client, which submits tasks and fetches their results. */

import { Connection } from "./connection.js";
import { ResultMissing, TaskFailed } from "./errors.js";
import { Limits } from "./limits.js";
import type { CallOptions, ChangeOptions } from "./nodes.js";
import { toBase64 } from "./platform.js";
import { Queues } from "./queues.js";
import { checkNames, gatherRequests, inherited, requestOf, uuidOf, warnOfNames } from "./requests.js";
import {
  type FoundTask,
  isOver,
  type Part,
  partOf,
  type Run,
  type RunResponse,
  resultOf,
  runOf,
  type Status,
  type SubmittedTask,
  type Task,
  taskOf,
} from "./responses.js";
import { Schedules } from "./schedules.js";
import { check, type Schema } from "./schema.js";
import { type ClientOptions, settingsOf } from "./settings.js";
import { collisionOf, warnOfOwnKey } from "./shared-keys.js";
import { bulkFilterOf, changeAll, filtersOf, type ListedTask, type ListOptions, type TaskFilter } from "./task-filter.js";
import {
  addressOf,
  cancelByKey,
  type Receipt,
  readSteps,
  readValue,
  type SavedStep,
  sendMessage,
  type TaskTarget,
  type ValueOptions,
} from "./task-values.js";
import { placeholderFor, restorePayloads } from "./transport/placeholder.js";
import type { AnyDefinition, InputAnd, Submission, SubmissionData, SubmitOptions, TaskDefinition, TaskRef } from "./types.js";
import { timeOrderedUuid } from "./uuid.js";
import { encode } from "./values.js";
import * as wire from "./wire.js";

/** Options that specify the definition with which results are decoded. */
export interface ResultOptions<Result> extends CallOptions {
  of?: AnyDefinition & { readonly "~types"?: { result: Result } };
}

/** The options of `submitMany` and `gather`. */
export interface SubmitManyOptions extends ChangeOptions {
  /**
   * Up to 1,000 tasks are always submitted atomically. For more, `true` throws, and `false` submits batches of 1,000, so
   * a failed call may have submitted some of them. Default: like `false`, with a warning.
   */
  atomic?: boolean;
}

/** The tasks created from a list of submissions, each with its own result type. */
export type TasksOf<Many extends readonly Submission[]> = {
  -readonly [Index in keyof Many]: Many[Index] extends Submission<infer Result> ? Task<Result> : never;
};

/** The property in which a submitted task stores its definition, for `result`. */
const DEFINITION = Symbol.for("corndogs.definition");
/** The property that explains why a submit has returned another function's task. */
const COLLISION = Symbol.for("corndogs.collision");

function defined<Result>(task: wire.Task, { definition }: Partial<SubmissionData>): Task<Result> {
  return Object.defineProperty(taskOf<Result>(task), DEFINITION, { value: definition });
}

/**
 * A client for a cluster or a single node. It connects on the first call, doesn't keep the process alive, and doesn't
 * need to be closed.
 *
 * If a node doesn't respond, the call is retried on the next one; a retry never applies a write twice. Failed calls
 * throw a {@link CorndogsError}.
 */
export class Client {
  /** Exists only for type checking. */
  declare readonly "~client": true;
  /** @internal */
  readonly connection: Connection;
  /** Queue settings and statistics. */
  readonly queues: Queues;
  /** Cron schedules. */
  readonly schedules: Schedules;
  /** Concurrency limits, rate limits and quotas. */
  readonly limits: Limits;

  /**
   * `addresses` are `HOST:PORT`, `HOST` for port 5080, or URLs without a path. Default: the environment variable
   * `CORNDOGS_ADDRESS`, or else localhost.
   */
  constructor(addresses?: string | readonly string[], options?: ClientOptions);
  constructor(options: ClientOptions);
  constructor(first?: string | readonly string[] | ClientOptions, second: ClientOptions = {}) {
    const hasAddresses = typeof first !== "object" || Array.isArray(first);
    const options = hasAddresses ? second : (first as ClientOptions);
    checkNames(options, ["token", "tokenFile", "tls", "retryFor", "tryTimeout", "logger", "trace", "fetch"]);
    this.connection = new Connection(settingsOf(hasAddresses ? (first as string | undefined) : undefined, options), options);
    // Logging a client must not reveal its token.
    Object.defineProperty(this, "connection", { enumerable: false });
    this.queues = new Queues(this.connection);
    this.schedules = new Schedules(this.connection);
    this.limits = new Limits(this.connection);
  }

  /** The nodes, as `HOST:PORT`. */
  get addresses(): readonly string[] {
    return this.connection.settings.addresses;
  }

  /** Submits a task. Once this returns, the task is on disk. */
  async submit<Input, Result, Args, Returned>(
    definition: TaskDefinition<Input, Result, Args, Returned>,
    ...given: InputAnd<TakenAs<Input>, SubmitOptions & ChangeOptions>
  ): Promise<SubmittedTask<Result>> {
    if (typeof definition?.with !== "function")
      throw new TypeError("submit: the first argument must be a definition returned by defineTask");
    const { signal, idempotencyKey, ...options } = given[1] ?? {};
    const submission = definition.with(...([given[0], options] as InputAnd<Input, SubmitOptions>));
    const request = await requestOf(submission, inherited(this));
    const placeholder = placeholderFor([request]);
    const answer = await this.connection.call<{ task: wire.Task; existing?: boolean }>("SubmitTask", request, {
      signal,
      idempotencyKey,
      placeholder,
      mayShare: true,
    });
    restorePayloads([answer.task], [request], placeholder);
    return Object.assign(this.#submitted<Result>(answer.task, request, submission), { existing: answer.existing ?? false });
  }

  #submitted<Result>(task: wire.Task, request: wire.Submit, submission: SubmissionData): Task<Result> {
    warnOfOwnKey(request, task, this.connection.warn);
    const [shown, collision] = [defined<Result>(task, submission), collisionOf(request, task)];
    return collision ? Object.defineProperty(shown, COLLISION, { value: collision }) : shown;
  }

  /** Submits several tasks, such as `[sendMail.with({ order: 7 })]`: atomically, unless there are more than 1,000. */
  async submitMany<const Many extends readonly Submission[]>(
    submissions: Many,
    options: SubmitManyOptions = {},
  ): Promise<TasksOf<Many>> {
    const from = inherited(this);
    const requests = await Promise.all(submissions.map((each) => requestOf(each, from)));
    const tasks = await this.#submitAll("submitMany", requests, options);
    return tasks.map((task, at) =>
      this.#submitted(task, requests[at] as wire.Submit, submissions[at] as Submission),
    ) as TasksOf<Many>;
  }

  /**
   * Submits `parts` and a `join` task that starts once all of them have finished (fan-out/fan-in). Returns the join,
   * whose handler reads their results with `parts`.
   *
   * Up to 999 parts are submitted atomically, together with the join. With more parts, a failed call may already have
   * submitted some of them; pass `atomic: false`, an `idempotencyKey` and your own `uuid`s so that you can repeat the call.
   */
  async gather<Result>(
    parts: Iterable<Submission>,
    join: Submission<Result>,
    options: SubmitManyOptions = {},
  ): Promise<SubmittedTask<Result>> {
    const requests = await gatherRequests(parts, join, inherited(this));
    const last = requests.at(-1) as wire.Submit;
    // A different uuid in the response then identifies an existing task with the same key.
    if (last.uniqueKey) last.uuid ??= timeOrderedUuid();
    const task = (await this.#submitAll("gather", requests, options)).at(-1) as wire.Task;
    const existing = Boolean(last.uniqueKey) && task.uuid !== last.uuid;
    if (existing) {
      this.connection.log.warn(
        `task ${task.uuid} already has the join's unique key; it will not aggregate these ${requests.length - 1} parts`,
      );
    }
    return Object.assign(this.#submitted<Result>(task, last, join), { existing });
  }

  async #submitAll(method: string, requests: wire.Submit[], options: SubmitManyOptions): Promise<wire.Task[]> {
    const { signal, idempotencyKey: key, atomic } = options;
    warnOfNames(method, options, ["atomic", "signal", "idempotencyKey"], this.connection.warn);
    if (requests.length > wire.MAX_BATCH && atomic !== false) {
      const problem = `${method}: more than 1,000 tasks cannot be submitted atomically`;
      if (atomic) throw new RangeError(`${problem}, got ${requests.length}; pass \`atomic: false\` to submit them in batches`);
      this.connection.warn(
        `${problem}, so they are submitted in batches; pass \`atomic: false\` to accept that, or \`atomic: true\` to throw`,
      );
    }
    const made: wire.Task[] = [];
    for (let first = 0; first < requests.length; first += wire.MAX_BATCH) {
      const tasks = requests.slice(first, first + wire.MAX_BATCH);
      const policy = { signal, idempotencyKey: key && first ? `${key}-${first}` : key, placeholder: placeholderFor(tasks) };
      const answer = await this.connection.call<{ tasks: wire.Task[] }>("SubmitTasks", { tasks }, policy);
      restorePayloads(answer.tasks, tasks, policy.placeholder);
      made.push(...answer.tasks);
    }
    return made;
  }

  /**
   * Waits for a task to finish, or for `signal` to abort, and returns its handler's result. Any process can fetch the
   * result by passing the uuid and `{ of: definition }`. Throws {@link TaskFailed} or {@link ResultMissing}.
   */
  async result<Result = unknown>(task: Task<Result> | string, options: ResultOptions<Result> = {}): Promise<Result> {
    const request = { uuid: uuidOf(task), waitMs: wire.MAX_WAIT_MS };
    const collision = (task as { [COLLISION]?: string })[COLLISION];
    if (collision) throw new ResultMissing(collision);
    const of = options.of ?? (task as { [DEFINITION]?: AnyDefinition })[DEFINITION];
    for (;;) {
      const found = await this.connection.call<wire.Found>("GetTask", request, {
        signal: options.signal,
        waitMs: request.waitMs,
        isRepeated: true,
      });
      if (isOver(found)) return (await resultOf(found, of)) as Result;
    }
  }

  /**
   * Returns a live or finished task, or `undefined` if it doesn't exist. A unique key selects the live task that has it,
   * or else the one that finished last.
   */
  async get(task: TaskTarget, options?: CallOptions): Promise<FoundTask | undefined> {
    const request = { ...(await addressOf(task, "get")), withKeptPayload: true };
    const found = await this.connection.call<wire.Found>("GetTask", request, options);
    return found.task && { ...taskOf(found.task), status: found.status as Status };
  }

  /** Submits a copy of a finished task. Without a new `input`, which is plain JSON, its payload must have been kept. */
  async rerun(task: TaskRef, options: ChangeOptions & { input?: unknown } = {}): Promise<SubmittedTask> {
    checkNames(options, ["input", "signal", "idempotencyKey"]);
    const payload = options.input === undefined ? undefined : toBase64((await encode(undefined, options.input, "input")).json);
    const answer = await this.connection.call<{ task: wire.Task; existing?: boolean }>(
      "RerunTask",
      { uuid: uuidOf(task), payload },
      options,
    );
    return { ...taskOf(answer.task), existing: answer.existing ?? false };
  }

  /**
   * Cancels a task, and aborts its handler's `signal` if it has started. A task with `handlesCancel` stays live while it
   * compensates, unless `force` is set. Returns whether the task is canceled or canceling.
   */
  async cancel(task: TaskTarget, { force, ...options }: ChangeOptions & { force?: boolean } = {}): Promise<boolean> {
    const address = await addressOf(task, "cancel");
    if (address.uniqueKey)
      return cancelByKey(this.connection, address, (uuid) => this.cancel(uuid, { force, signal: options.signal }), options);
    const found = await this.connection.call<wire.Found>("CancelTask", { ...address, force: force || undefined }, options);
    return (
      found.task?.currentState === "canceled" || (found.task?.isCanceling === true && found.task.currentState !== "completed")
    );
  }

  /** Iterates over the matching tasks, fetching pages as needed: `list({ of: sendMail, status: "dead" })`. */
  async *list<Args = unknown, Result = unknown>(
    wanted: TaskFilter<Args, Result> = {},
    { order, newestFirst, signal }: ListOptions = {},
  ): AsyncGenerator<ListedTask<Args, Result>, void> {
    const request = { withPayload: true, order: order?.replace("Time", "_time"), newestFirst };
    for (const filter of filtersOf(wanted)) {
      let page: { tasks?: { task: wire.Task; status?: Status }[]; nextPageToken?: string } = {};
      do {
        page = await this.connection.call("ListTasks", { ...request, filter, pageToken: page.nextPageToken }, { signal });
        for (const listed of page.tasks ?? []) {
          const task = defined<Result>(listed.task, { definition: wanted.of });
          const args = await check(wanted.of?.options.input, task.input, task.name).catch(() => undefined);
          yield Object.assign(task, { status: listed.status, args: args as Args | undefined });
        }
      } while (page.nextPageToken);
    }
  }

  /**
   * Retries one dead task, or all that match a filter, with a new set of attempts. Returns their number. Saved steps
   * are kept, except for uncaught failures, and for `fromStep` and the steps that may depend on it. A filter's
   * `status` can select other tasks, such as `retrying` ones.
   */
  async requeue(tasks: TaskRef | Omit<TaskFilter, "state">, options: CallOptions & { fromStep?: string } = {}): Promise<number> {
    checkNames(options, ["fromStep", "signal"]);
    const filter = bulkFilterOf(tasks, "requeue");
    return changeAll(this.connection, "RequeueTasks", filter.status ? filter : { ...filter, state: "dead" }, options);
  }

  /** Ends the delay of one scheduled task, or of all that match a filter. Returns their number. */
  async runNow(tasks: TaskRef | Omit<TaskFilter, "state">, { signal }: CallOptions = {}): Promise<number> {
    return changeAll(this.connection, "RequeueTasks", { status: "scheduled", ...bulkFilterOf(tasks, "runNow") }, { signal });
  }

  /** Cancels the live tasks that match a filter, except running ones unless `includeRunning` is set. Returns their number. */
  async cancelAll(
    filter: TaskFilter,
    options: CallOptions & { includeRunning?: boolean; force?: boolean } = {},
  ): Promise<number> {
    checkNames(options, ["includeRunning", "force", "signal"]);
    return changeAll(this.connection, "CancelTasks", bulkFilterOf(filter, "cancelAll"), {
      ...options,
      force: options.force || undefined,
    });
  }

  /**
   * Sends a value to a task's `wait`, even before it waits. A submission such as `refund.with({ order: 7 })` selects the
   * task with its unique key. Returns false if the name already has a value or has timed out, and throws
   * {@link TaskFailed} if no such task is live.
   */
  async signal<Value = unknown>(
    task: TaskTarget,
    name: string,
    value?: TakenAs<Value>,
    options: ChangeOptions & { schema?: Schema<Value, unknown> } = {},
  ): Promise<boolean> {
    checkNames(options, ["schema", "signal", "idempotencyKey"]);
    const { json } = await encode(options.schema, value ?? null, name);
    const request = { ...(await addressOf(task, "signal")), name, value: toBase64(json) };
    const { step, accepted } = await this.connection.call<{ step?: wire.Step; accepted?: boolean }>(
      "SignalTask",
      request,
      options,
    );
    if (!step) throw new TaskFailed(`cannot send the signal ${name}: the task has finished or does not exist`, "");
    return accepted ?? false;
  }

  /**
   * Appends a message to a task's inbox, from which its handler takes it with `receive`. Throws {@link TaskFailed} if no
   * such task is live, unless `submit` is set: `task` must then be a submission with a unique key.
   */
  async send<Value = unknown>(
    task: TaskTarget,
    topic: string,
    value?: TakenAs<Value>,
    options: ChangeOptions & { schema?: Schema<Value, unknown>; submit?: boolean } = {},
  ): Promise<Receipt> {
    checkNames(options, ["schema", "submit", "signal", "idempotencyKey"]);
    const { json } = await encode(options.schema, value ?? null, topic);
    const target = options.submit
      ? { submit: await requestOf(task as Submission, inherited(this)) }
      : await addressOf(task, "send");
    return sendMessage(this.connection, { ...target, topic, value: toBase64(json) }, options);
  }

  /** Waits for the handler's reply to a message. Throws {@link TaskFailed} if no task is left to reply. */
  async reply<Value = unknown>(receipt: Receipt, options: Omit<ValueOptions<Value>, "prefix" | "wait"> = {}): Promise<Value> {
    checkNames(options, ["schema", "signal"]);
    const request = { uuid: uuidOf(receipt), queue: receipt.queue, uniqueKey: receipt.unique, messageId: receipt.messageId };
    return (await readValue(this.connection, request, "the reply", { ...options, wait: true })) as Value;
  }

  /** Returns a task's durable value, such as one that it has published, or `undefined` if the name has none. */
  value<Value = unknown>(task: TaskTarget, name: string, options: ValueOptions<Value> & { wait: true }): Promise<Value>;
  value<Value = unknown>(task: TaskTarget, name: string, options?: ValueOptions<Value>): Promise<Value | undefined>;
  async value(task: TaskTarget, name: string, options: ValueOptions<unknown> = {}): Promise<unknown> {
    checkNames(options, ["schema", "prefix", "wait", "signal"]);
    return readValue(this.connection, { ...(await addressOf(task, "value")), name, isPrefix: options.prefix }, name, options);
  }

  /** Returns a task's durable values, in the order in which they were written. */
  async steps(task: TaskRef, options?: CallOptions): Promise<SavedStep[]> {
    return readSteps(this.connection, uuidOf(task), options);
  }

  /** Returns the outcomes of a live join's parts (its dependencies), in the order in which they were listed. */
  async parts<Result = unknown>(join: TaskRef, { of, signal }: ResultOptions<Result> = {}): Promise<Part<Result>[]> {
    const parts: Part[] = [];
    let pageToken: string | undefined;
    do {
      const request = { uuid: uuidOf(join), pageSize: wire.MAX_BATCH, pageToken };
      const page = await this.connection.call<{ parts?: wire.Part[]; nextPageToken?: string }>("GetParts", request, { signal });
      parts.push(...(await Promise.all((page.parts ?? []).map((part) => partOf(part, of)))));
      pageToken = page.nextPageToken;
    } while (pageToken);
    return parts as Part<Result>[];
  }

  /**
   * Returns the status of a run (workflow): immediately, or with `wait`, once it has finished. Returns `undefined` if
   * the run doesn't exist.
   */
  async getRun(run: string, { wait, signal }: CallOptions & { wait?: boolean } = {}): Promise<Run | undefined> {
    const waitMs = wait ? wire.MAX_WAIT_MS : 0;
    for (;;) {
      const answer = await this.connection.call<RunResponse>("GetRun", { run, waitMs }, { signal, waitMs, isRepeated: wait });
      if (!answer.isKnown) return undefined;
      if (answer.isOver || !wait) return runOf(answer);
    }
  }

  /**
   * Cancels the tasks of a run, including those submitted later, until a call with `undo`. Returns whether the run
   * exists.
   */
  async cancelRun(run: string, { undo, ...options }: ChangeOptions & { undo?: boolean } = {}): Promise<boolean> {
    const answer = await this.connection.call<{ isKnown?: boolean; othersLeft?: boolean }>("CancelRun", { run, undo }, options);
    if (answer.othersLeft) {
      this.connection.log.warn(
        `run ${run} has tasks in queues where this client is not authorized to cancel; they were not canceled`,
      );
    }
    return answer.isKnown ?? false;
  }

  /**
   * Makes any other API call, in the protocol's JSON format and with the same retries: `call("GetTaskHistory",
   * { uuid })`.
   */
  call<Response = Record<string, unknown>>(method: string, request: object = {}, options: ChangeOptions = {}): Promise<Response> {
    const waitMs = Number((request as { waitMs?: wire.Int64 }).waitMs ?? 0);
    return this.connection.call(method, request, { ...options, waitMs });
  }
}

/** Keeps the compiler from widening the definition's type to whatever is given. */
type TakenAs<Input> = [Input][Input extends unknown ? 0 : never];

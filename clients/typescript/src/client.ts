/** The client: submits tasks, and asks what came of them. */

import {
  isOver,
  type Part,
  partOf,
  type Run,
  type RunResponse,
  resultOf,
  runOf,
  type SubmittedTask,
  type Task,
  taskOf,
} from "./answers.js";
import { Connection } from "./connection.js";
import { Limits } from "./limits.js";
import type { CallOptions, ChangeOptions } from "./nodes.js";
import { Queues } from "./queues.js";
import { checkNames, gathered, inherited, requestOf, uuidOf } from "./requests.js";
import { Schedules } from "./schedules.js";
import { type ClientOptions, settingsOf } from "./settings.js";
import type { AnyDefinition, InputAnd, Submission, SubmitOptions, TaskDefinition, TaskRef, Unsent } from "./task.js";
import * as wire from "./wire.js";

/** Options that name the definition by which results are read. */
export interface ResultOptions<Result> extends CallOptions {
  of?: AnyDefinition & { readonly "~types"?: { result: Result } };
}

/** The tasks of some submissions, each with its own type of result. */
export type TasksOf<Many extends readonly Submission[]> = {
  -readonly [Index in keyof Many]: Many[Index] extends Submission<infer Result> ? Task<Result> : never;
};

/** Where a submitted task keeps its definition, for `result`. */
const DEFINITION = Symbol.for("corndogs.definition");

function defined<Result>(task: wire.Task, { definition }: Unsent): Task<Result> {
  return Object.defineProperty(taskOf<Result>(task), DEFINITION, { value: definition });
}

/**
 * Calls a cluster, or a single node. It connects at its first call, keeps no process alive, and needs no closing.
 *
 * If a node doesn't answer, the next one is asked, and no retry does a change twice. Calls throw a {@link CorndogsError}.
 */
export class Client {
  /** @internal */
  readonly connection: Connection;
  /** The settings and figures of queues. */
  readonly queues: Queues;
  /** Tasks by the calendar. */
  readonly schedules: Schedules;
  /** Rate limits and budgets. */
  readonly limits: Limits;

  /** `addresses` are `HOST:PORT`, `HOST` with the port 5080, or URLs without a path. Default: `CORNDOGS_ADDRESS`, else this machine. */
  constructor(addresses?: string | readonly string[], options?: ClientOptions);
  constructor(options: ClientOptions);
  constructor(first?: string | readonly string[] | ClientOptions, second: ClientOptions = {}) {
    const hasAddresses = typeof first !== "object" || Array.isArray(first);
    const options = hasAddresses ? second : (first as ClientOptions);
    checkNames(options, ["token", "tokenFile", "tls", "retryFor", "tryTimeout", "logger", "trace", "fetch"]);
    this.connection = new Connection(settingsOf(hasAddresses ? (first as string | undefined) : undefined, options), options);
    // Whoever logs a client must not log its token.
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
    if (typeof definition?.with !== "function") throw new TypeError("submit: the first argument must be what defineTask returns");
    const { signal, idempotencyKey, ...options } = given[1] ?? {};
    const submission = { definition, input: given[0], options };
    const request = await requestOf(submission, inherited(this.connection.trace));
    const answer = await this.connection.call<{ task: wire.Task; existing?: boolean }>("SubmitTask", request, {
      signal,
      idempotencyKey,
    });
    return Object.assign(defined<Result>(answer.task, submission), { existing: answer.existing ?? false });
  }

  /** Submits many tasks, such as `[sendMail.with({ order: 7 })]`. Each thousand is submitted all or none. */
  async submitMany<const Many extends readonly Submission[]>(
    submissions: Many,
    options: ChangeOptions = {},
  ): Promise<TasksOf<Many>> {
    const from = inherited(this.connection.trace);
    const tasks = await this.#submitAll(await Promise.all(submissions.map((each) => requestOf(each, from))), options);
    return tasks.map((task, index) => defined(task, submissions[index] as Submission)) as TasksOf<Many>;
  }

  /**
   * Submits tasks, and a join that begins once all of them are over. Returns the join, whose handler gets their results from `parts`.
   *
   * Up to 999 parts are submitted all or none, with the join. If this fails for more, some may be there: an `idempotencyKey` and
   * `uuid`s of your own let you call it again.
   */
  async gather<Result>(
    parts: Iterable<Submission>,
    join: Submission<Result>,
    options: ChangeOptions = {},
  ): Promise<Task<Result>> {
    const requests = await gathered(parts, join, inherited(this.connection.trace));
    const last = requests.at(-1) as wire.Submit;
    // Any other uuid in the answer is that of a task which has the key.
    if (last.uniqueKey) last.uuid ??= crypto.randomUUID();
    const task = (await this.#submitAll(requests, options)).at(-1) as wire.Task;
    if (last.uniqueKey && task.uuid !== last.uuid) {
      this.connection.log.warn(
        `task ${task.uuid} has the unique key of a join of ${requests.length - 1} parts: it won't sum them up`,
      );
    }
    return defined(task, join);
  }

  async #submitAll(requests: wire.Submit[], { signal, idempotencyKey: key }: ChangeOptions): Promise<wire.Task[]> {
    const made: wire.Task[] = [];
    for (let first = 0; first < requests.length; first += wire.MOST_AT_ONCE) {
      const tasks = requests.slice(first, first + wire.MOST_AT_ONCE);
      const policy = { signal, idempotencyKey: key && first ? `${key}-${first}` : key };
      made.push(...(await this.connection.call<{ tasks: wire.Task[] }>("SubmitTasks", { tasks }, policy)).tasks);
    }
    return made;
  }

  /**
   * Waits until a task is over, or the `signal` ends the wait, and returns what its handler returned. Any process may ask, by the uuid
   * and `{ of: definition }`. Throws {@link TaskFailed} or {@link ResultMissing}.
   */
  async result<Result = unknown>(task: Task<Result> | string, options: ResultOptions<Result> = {}): Promise<Result> {
    const request = { uuid: uuidOf(task), waitMs: wire.LONGEST_WAIT_MS };
    const of = options.of ?? (task as { [DEFINITION]?: AnyDefinition })[DEFINITION];
    for (;;) {
      const found = await this.connection.call<wire.Found>("GetTask", request, {
        signal: options.signal,
        waitMs: request.waitMs,
      });
      if (isOver(found)) return (await resultOf(found, of)) as Result;
    }
  }

  /** A task as it is now, live or ended; `undefined` if there is none. */
  async get(task: TaskRef, options?: CallOptions): Promise<Task | undefined> {
    const found = await this.connection.call<wire.Found>("GetTask", { uuid: uuidOf(task) }, options);
    return found.task && taskOf(found.task);
  }

  /** Cancels a task, and aborts its handler's `signal` if it has begun. Returns whether the task is canceled. */
  async cancel(task: TaskRef, options?: ChangeOptions): Promise<boolean> {
    const found = await this.connection.call<wire.Found>("CancelTask", { uuid: uuidOf(task) }, options);
    return found.task?.currentState === "canceled";
  }

  /** What came of the tasks that a live join waits for, in the order in which they were named. */
  async parts<Result = unknown>(join: TaskRef, { of, signal }: ResultOptions<Result> = {}): Promise<Part<Result>[]> {
    const parts: Part[] = [];
    let pageToken: string | undefined;
    do {
      const request = { uuid: uuidOf(join), pageSize: wire.MOST_AT_ONCE, pageToken };
      const page = await this.connection.call<{ parts?: wire.Part[]; nextPageToken?: string }>("GetParts", request, { signal });
      parts.push(...(await Promise.all((page.parts ?? []).map((part) => partOf(part, of)))));
      pageToken = page.nextPageToken;
    } while (pageToken);
    return parts as Part<Result>[];
  }

  /** How far a run is: now, or with `wait`, once it is over. `undefined` if there is no such run. */
  async getRun(run: string, { wait, signal }: CallOptions & { wait?: boolean } = {}): Promise<Run | undefined> {
    const waitMs = wait ? wire.LONGEST_WAIT_MS : 0;
    for (;;) {
      const answer = await this.connection.call<RunResponse>("GetRun", { run, waitMs }, { signal, waitMs });
      if (!answer.isKnown) return undefined;
      if (answer.isOver || !wait) return runOf(answer);
    }
  }

  /** Cancels the tasks of a run, also those that are submitted later, until an `undo`. Returns whether there is such a run. */
  async cancelRun(run: string, { undo, ...options }: ChangeOptions & { undo?: boolean } = {}): Promise<boolean> {
    const answer = await this.connection.call<{ isKnown?: boolean; othersLeft?: boolean }>("CancelRun", { run, undo }, options);
    if (answer.othersLeft) {
      this.connection.log.warn(`the run ${run} has tasks in queues on which this client may not cancel: they are left alone`);
    }
    return answer.isKnown ?? false;
  }

  /** Any other call of the protocol, in its own JSON, with the same retries: `call("RequeueTasks", { filter: { queue: "mail" } })`. */
  call<Response = Record<string, unknown>>(method: string, request: object = {}, options: ChangeOptions = {}): Promise<Response> {
    const waitMs = Number((request as { waitMs?: wire.Int64 }).waitMs ?? 0);
    return this.connection.call(method, request, { ...options, waitMs });
  }
}

/** Keeps the compiler from widening the definition's type to whatever is given. */
type TakenAs<Input> = [Input][Input extends unknown ? 0 : never];

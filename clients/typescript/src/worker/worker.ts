/** The worker, which receives tasks from the server and runs their handlers. */

import { hostname } from "node:os";
import type { Client } from "../client.js";
import { MAX_TIMER_MS, milliseconds, type Span, seconds } from "../duration.js";
import { NOT_RUNNING } from "../link/health.js";
import { MAX_HELD, type Setup } from "../link/messages.js";
import { environmentVariable } from "../platform.js";
import { checkNames } from "../requests.js";
import type { TaskDefinition } from "../types.js";
import type { Job } from "./job.js";
import { LinkThread } from "./link-thread.js";
import { type Around, type Batch, type BatchItem, type DeadHook, Handlers } from "./registry.js";

/** Processes a task. The return value is the result; if the handler throws, the task is retried after its backoff. */
export type Handler<Args, Returned = void> = (
  args: Args,
  job: Job,
) => [Returned] extends [void] ? unknown : Returned | PromiseLike<Returned>;

/**
 * Processes several tasks. It returns one entry for each, in order: a result, an `Error`, a promise of either, or an
 * entry of `Promise.allSettled`. If it returns nothing, all tasks complete; if it throws, all fail.
 */
export type BatchHandler<Args, Returned = void> = (
  items: readonly BatchItem<Args>[],
  batch: Batch,
) => Awaitable<[Returned] extends [void] ? readonly unknown[] | void : readonly BatchEntry<Returned>[]>;

type BatchEntry<Returned> = Awaitable<Returned | Error> | PromiseSettledResult<Returned>;

type Awaitable<Value> = Value | PromiseLike<Value>;

/** The result of `worker.health()`. */
export type Health = { readonly ok: true; readonly problem?: undefined } | { readonly ok: false; readonly problem: string };

/** When a batch starts. */
export interface BatchOptions {
  /** The maximum number of tasks, from 1 to 1,000. */
  size: number;
  /** How long a batch that is not full waits for more tasks after its first. Default: 500 milliseconds. */
  linger?: Span;
}

/** The options of a worker. */
export interface WorkerOptions {
  /** The number of tasks or batches that it processes concurrently, from 1 to 1,000. Default: 8. */
  concurrency?: number;
  /**
   * The number of tasks that it claims beyond its free slots, up to 10,000. They wait behind slow handlers. With
   * `"auto"`, the server chooses the number from the run times, and a prefetched task that gets no slot within half a
   * second is released; a worker with a batch handler then doesn't prefetch. Default: 0.
   */
  prefetch?: number | "auto";
  /** The time limit of the definitions that have no `timeLimit` of their own. Default: none. */
  timeLimit?: Span;
  /**
   * A handler that is still running 5 seconds after its attempt has ended is abandoned, and its slot is reused. Beyond
   * this number, such handlers keep their slots, so with 0 the worker never exceeds its concurrency. Default: 1,000.
   */
  maxAbandoned?: number;
  /** Default: the queues of the definitions that it handles. */
  queues?: readonly string[];
  /** The state from which it claims, as one stage of a pipeline. Default: the state of the definitions that it handles. */
  state?: string;
  /** Weights from 1 to 1,000, in proportion to which its queues are served. An omitted queue has the weight 1. */
  queueWeights?: Readonly<Record<string, number>>;
  /**
   * The visibility timeout: if the process crashes, other workers receive its tasks after this time. A handler may run
   * for longer. Default: 30 seconds.
   */
  lease?: Span;
  /** How long handlers may continue after a graceful shutdown begins. Default: 20 seconds. */
  grace?: Span;
  /** The name shown in the dashboard. Default: the hostname and the process id. */
  name?: string;
  /**
   * Stores what handlers write to `console`, to a `taskLogStream` or through `withTaskLogs` as the logs of their attempts.
   * `"failed"` discards the log of an attempt that completes its task. Default: the environment variable
   * `CORNDOGS_TASK_LOGS`, or else `"off"`.
   */
  logs?: "off" | "failed" | "all";
  around?: Around;
  /** Called after a task's final failure, once the server has confirmed it. It is not called if the worker crashes. */
  onDead?: DeadHook;
  /**
   * While it runs, it responds to any GET request on this port with its `health`: 200, or 503 and the problem. It does
   * so even while the event loop is blocked. 0 selects a free port, which is logged. Default: none.
   */
  healthPort?: number;
  /** The address on which `healthPort` listens. Default: all interfaces. */
  healthHost?: string;
}

const OPTIONS =
  "concurrency prefetch timeLimit maxAbandoned queues state queueWeights lease grace name logs around onDead healthPort healthHost".split(
    " ",
  );

function logModeOf({ logs }: WorkerOptions): string {
  const name = logs === undefined ? "CORNDOGS_TASK_LOGS" : "logs";
  const value = logs === undefined ? (environmentVariable(name) ?? "off") : logs;
  if (typeof value === "string" && /^(off|failed|all)$/i.test(value)) return value.toLowerCase();
  throw new RangeError(`${name}: must be "off", "failed" or "all", got ${describe(value)}`);
}

function healthAddressOf({ healthPort: port, healthHost: host }: WorkerOptions): Setup["healthAddress"] {
  if (port === undefined) return undefined;
  if (!Number.isInteger(port) || port < 0 || port > 65_535)
    throw new RangeError(`healthPort: must be an integer from 0 to 65,535, got ${describe(port)}`);
  if (host !== undefined && typeof host !== "string") throw new TypeError(`healthHost: must be a string, got ${describe(host)}`);
  return { port, host };
}

/**
 * Runs handlers in the application's event loop. A separate thread maintains the connection and the leases, so a
 * handler may block that loop. The worker does not poll.
 */
export class Worker {
  /** The client from which it receives tasks. */
  readonly client: Client;
  /** @internal */
  readonly handlers: Handlers;
  readonly #setup: Pick<Setup, "name" | "concurrency" | "maxAbandoned" | "leaseS" | "graceMs" | "instance" | "queueWeights">;
  readonly #healthAddress: Setup["healthAddress"];
  readonly #prefetch: number | "auto";
  readonly #logMode: string;
  readonly #queues: readonly string[] | undefined;
  readonly #options: WorkerOptions;
  #thread: LinkThread | undefined;

  constructor(client: Client, options: WorkerOptions = {}) {
    if (!client?.connection) throw new TypeError("Worker: the first argument must be a Client");
    checkNames(options, OPTIONS);
    const { concurrency = 8, lease = { seconds: 30 }, grace = { seconds: 20 }, name = `${hostname()}-${process.pid}` } = options;
    if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > 1000) {
      throw new RangeError(`concurrency: must be an integer from 1 to 1,000, got ${describe(concurrency)}`);
    }
    const { prefetch = 0, maxAbandoned } = options;
    if (prefetch !== "auto" && (!Number.isInteger(prefetch) || prefetch < 0 || prefetch > MAX_HELD)) {
      throw new RangeError(`prefetch: must be an integer from 0 to 10,000 or "auto", got ${describe(prefetch)}`);
    }
    if (maxAbandoned !== undefined && (!Number.isInteger(maxAbandoned) || maxAbandoned < 0)) {
      throw new RangeError(`maxAbandoned: must be a non-negative integer, got ${describe(maxAbandoned)}`);
    }
    const [leaseS, graceMs] = [seconds("lease", lease), Math.min(milliseconds("grace", grace), MAX_TIMER_MS)];
    if (leaseS === 0) throw new RangeError("lease: must be greater than zero");
    this.client = client;
    this.handlers = new Handlers(options.around, options.onDead, options.timeLimit, client.connection.warn);
    const queueWeights = Object.keys(options.queueWeights ?? {}).length > 0 ? { ...options.queueWeights } : undefined;
    this.#setup = { name, queueWeights, concurrency, maxAbandoned, leaseS, graceMs, instance: crypto.randomUUID() };
    this.#healthAddress = healthAddressOf(options);
    if (options.healthHost && !this.#healthAddress) client.connection.warn("healthHost has no effect without healthPort");
    this.#options = { ...options };
    this.#prefetch = prefetch;
    this.#logMode = logModeOf(options);
    this.#queues = options.queues && [options.queues].flat();
  }

  /** Registers the handler for a task type. */
  handle<Input, Result, Args, Returned>(
    definition: TaskDefinition<Input, Result, Args, Returned>,
    handler: Handler<Args, Returned>,
  ): this {
    if (this.#thread) throw new TypeError("handle: the worker is already running");
    this.handlers.add(definition, handler);
    return this;
  }

  /** Registers a handler that receives tasks in batches. A batch occupies one slot. A task that has failed runs alone. */
  handleBatch<Input, Result, Args, Returned>(
    definition: TaskDefinition<Input, Result, Args, Returned>,
    options: BatchOptions,
    handler: BatchHandler<Args, Returned>,
  ): this {
    if (this.#thread) throw new TypeError("handleBatch: the worker is already running");
    checkNames(options, ["size", "linger"]);
    const { size, linger = { milliseconds: 500 } } = options;
    if (!Number.isInteger(size) || size < 1 || size > 1000) {
      throw new RangeError(`size: must be an integer from 1 to 1,000, got ${describe(size)}`);
    }
    this.handlers.add(definition, handler, { size, lingerMs: Math.min(milliseconds("linger", linger), MAX_TIMER_MS) });
    return this;
  }

  /**
   * Processes tasks until SIGTERM or Ctrl-C. If `signal` is given, runs until it is aborted instead, and doesn't handle
   * process signals. It then shuts down gracefully: it stops claiming, waits for the grace period, and releases
   * unfinished tasks. A second Ctrl-C ends the wait.
   *
   * It keeps retrying while the server is unreachable or doesn't know its token. It throws if the server rejects its
   * options or denies access to its queues at startup, or if it cannot listen on `healthPort`.
   */
  async run({ signal }: { signal?: AbortSignal } = {}): Promise<void> {
    if (this.#thread) throw new TypeError("run: the worker is already running");
    if (this.handlers.queues().length === 0) throw new TypeError("run: the worker has no handlers; register one with `handle`");
    if (this.#queues?.length === 0) throw new TypeError("queues: at least one is required");
    const [state, ...others] = this.#states();
    if (others.length > 0)
      throw new TypeError("state: a worker claims from one state, but its definitions have several; select one");
    if (signal?.aborted) return;
    const thread = new LinkThread(this.client, this.handlers, {
      ...this.#setup,
      settings: this.client.connection.settings,
      queues: [...(this.#queues ?? this.handlers.queues(state))],
      state: state || undefined,
      prefetch: this.#prefetch === "auto" && this.handlers.batchRules().some(Boolean) ? 0 : this.#prefetch,
      handlesSignals: !signal,
      healthAddress: this.#healthAddress,
      logs:
        this.#logMode === "off"
          ? undefined
          : { keepsAll: this.#logMode === "all", backlog: new Int32Array(new SharedArrayBuffer(4)) },
      largestBatch: Math.max(...this.handlers.batchRules().map((rule) => rule?.size ?? 1)),
    });
    const stop = () => thread.send({ kind: "stop", hurry: false });
    this.#thread = thread;
    signal?.addEventListener("abort", stop);
    try {
      await thread.ended;
    } finally {
      signal?.removeEventListener("abort", stop);
      this.#thread = undefined;
    }
  }

  #states(): string[] {
    return this.#options.state === undefined ? this.handlers.states() : [this.#options.state];
  }

  /** @internal Returns a worker for each of its states. */
  stages(): Worker[] {
    const states = this.#states();
    if (states.length < 2) return [this];
    const options = { ...this.#options, healthPort: undefined, healthHost: undefined };
    return states.map((state) => Object.assign(new Worker(this.client, { ...options, state }), { handlers: this.handlers }));
  }

  /**
   * Reports whether the worker is running and able to run tasks. It fails if the event loop has been blocked for 30
   * seconds, or if it has as many abandoned handlers as slots, beyond an explicit `maxAbandoned`. It doesn't fail during a
   * server outage or a graceful shutdown.
   */
  health(): Health {
    const problem = this.#thread ? this.#thread.problem : NOT_RUNNING;
    return problem ? { ok: false, problem } : { ok: true };
  }

  /** Stops the worker as a signal does, and waits until it has stopped. With `now`, there is no grace period. */
  async stop({ now = false }: { now?: boolean } = {}): Promise<void> {
    this.#thread?.send({ kind: "stop", hurry: now });
    // `run` throws any error.
    await this.#thread?.ended.catch(() => {});
  }
}

/** Shows an invalid option. JSON would show NaN as null, and throws for a bigint. */
function describe(value: unknown): string {
  return typeof value === "string" ? JSON.stringify(value) : typeof value === "bigint" ? `${value}n` : String(value);
}

/** The worker: takes tasks from the server, and runs their handlers. */

import { hostname } from "node:os";
import type { Client } from "../client.js";
import type { Setup } from "../link/messages.js";
import { checkNames } from "../requests.js";
import { LONGEST_TIMER_MS, milliseconds, type Span, seconds } from "../span.js";
import type { TaskDefinition } from "../task.js";
import { type Around, Handlers } from "./handlers.js";
import type { Job } from "./job.js";
import { Shift } from "./shift.js";

/** Works on a task. What it returns is the result; if it throws, the task is tried again after its backoff. */
export type Handler<Args, Returned = void> = (
  args: Args,
  job: Job,
) => [Returned] extends [void] ? unknown : Returned | PromiseLike<Returned>;

/** How a worker works. */
export interface WorkerOptions {
  /** How many tasks it works on at once: 1 to 1,000, and 8 by default. */
  concurrency?: number;
  /** Default: the queues of the definitions that it handles. */
  queues?: readonly string[];
  /** If the process dies, others get its tasks after this time: 30 seconds by default. A handler may take longer. */
  lease?: Span;
  /** How long handlers may go on after the worker was told to stop: 20 seconds by default. */
  grace?: Span;
  /** For the dashboard. Default: the host's name and the process's id. */
  name?: string;
  around?: Around;
}

/**
 * Runs handlers in the program's event loop. Its connection and leases have a thread of their own, so a handler may block that loop.
 * It never holds more tasks than it has slots, and does not poll.
 */
export class Worker {
  /** Where its tasks come from. */
  readonly client: Client;
  /** @internal */
  readonly handlers: Handlers;
  readonly #setup: Pick<Setup, "name" | "concurrency" | "leaseS" | "graceMs">;
  readonly #queues: readonly string[] | undefined;
  #shift: Shift | undefined;

  constructor(client: Client, options: WorkerOptions = {}) {
    if (!client?.connection) throw new TypeError("Worker: the first argument must be a Client");
    checkNames(options, ["concurrency", "queues", "lease", "grace", "name", "around"]);
    const { concurrency = 8, lease = { seconds: 30 }, grace = { seconds: 20 }, name = `${hostname()}-${process.pid}` } = options;
    if (!Number.isInteger(concurrency) || concurrency < 1 || concurrency > 1000) {
      throw new RangeError(`concurrency: must be a whole number from 1 to 1,000, got ${JSON.stringify(concurrency)}`);
    }
    const [leaseS, graceMs] = [seconds("lease", lease), Math.min(milliseconds("grace", grace), LONGEST_TIMER_MS)];
    if (leaseS === 0) throw new RangeError("lease: must be longer than nothing");
    this.client = client;
    this.handlers = new Handlers(options.around);
    this.#setup = { name, concurrency, leaseS, graceMs };
    this.#queues = options.queues && [options.queues].flat();
  }

  /** Names the handler of a kind of task. */
  handle<Input, Result, Args, Returned>(
    definition: TaskDefinition<Input, Result, Args, Returned>,
    handler: Handler<Args, Returned>,
  ): this {
    if (this.#shift) throw new TypeError("handle: the worker runs already");
    this.handlers.add(definition, handler as Handler<unknown>);
    return this;
  }

  /**
   * Works until SIGTERM or Ctrl-C; with a `signal`, until that is aborted, and the process's signals are left alone. Then it takes no more
   * tasks, waits for the grace period, and gives back what isn't done. A second Ctrl-C ends the wait.
   *
   * It waits for a server that can't be reached, and throws only if the server refuses it at its start.
   */
  async run({ signal }: { signal?: AbortSignal } = {}): Promise<void> {
    if (this.#shift) throw new TypeError("run: the worker runs already");
    if (this.handlers.queues().length === 0) throw new TypeError("run: the worker has no handler: `handle` names one");
    if (this.#queues?.length === 0) throw new TypeError("queues: at least one is needed");
    if (signal?.aborted) return;
    const shift = new Shift(this.client, this.handlers, {
      ...this.#setup,
      settings: this.client.connection.settings,
      queues: [...(this.#queues ?? this.handlers.queues())],
      hearsSignals: !signal,
      offers: new Int32Array(new SharedArrayBuffer(4 * this.#setup.concurrency)),
    });
    const stop = () => shift.tell({ kind: "stop", hurry: false });
    this.#shift = shift;
    signal?.addEventListener("abort", stop);
    try {
      await shift.ended;
    } finally {
      signal?.removeEventListener("abort", stop);
      this.#shift = undefined;
    }
  }

  /** Stops the worker as a signal does, and waits for its end. With `now`, there is no grace period. */
  async stop({ now = false }: { now?: boolean } = {}): Promise<void> {
    this.#shift?.tell({ kind: "stop", hurry: now });
    // What went wrong is thrown by `run`.
    await this.#shift?.ended.catch(() => {});
  }
}

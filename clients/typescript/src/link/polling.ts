/** The fallback when streams are unavailable: long-polling claims, and a unary call for each operation. */

import { sleep } from "../abort.js";
import { CorndogsError, errorOf } from "../errors.js";
import { retryDelayOf } from "../http.js";
import type { Logger } from "../log.js";
import { isFatalAtStart, type Nodes } from "../nodes.js";
import * as wire from "../wire.js";
import { now } from "./messages.js";
import { type Holder, Latch, type Operation, type Rejection } from "./transport.js";

const METHODS = {
  complete: "CompleteTask",
  fail: "FailTask",
  extend: "ExtendTask",
  update: "UpdateTask",
  saveStep: "SaveStep",
  suspend: "SuspendTask",
};
const MAX_PAUSE_MS = 2000;
/** After this time, an idle worker tries a stream again. */
const STREAM_AGAIN_MS = 300_000;

export class Poller {
  readonly #nodes: Nodes;
  readonly #holder: Holder;
  readonly #claim: object;
  readonly #log: Logger;
  readonly #ending = new AbortController();
  #freed = new Latch();

  constructor(nodes: Nodes, holder: Holder, claim: object, log: Logger) {
    this.#nodes = nodes;
    this.#holder = holder;
    this.#claim = claim;
    this.#log = log;
  }

  /**
   * Claims tasks until it is time to retry a stream. Throws a rejection if the server has never accepted the worker.
   */
  async run(served: Latch): Promise<void> {
    const until = now() + STREAM_AGAIN_MS;
    let said = "";
    while (now() < until || this.#holder.leases().length > 0) {
      this.#freed = new Latch();
      const maxTasks = Math.min(this.#holder.freeSlots(), wire.MAX_BATCH);
      try {
        if (maxTasks === 0) await this.#freed.promise;
        else await this.#claimUpTo(maxTasks).then(() => served.set());
        said = "";
      } catch (error) {
        if (this.#ending.signal.aborted) continue;
        if (!(error instanceof CorndogsError)) throw error;
        if (!served.isSet && (isFatalAtStart(error.code) || error.code === "unimplemented")) throw error;
        // The client already logs that no node responds.
        if (error.code !== "unavailable" && error.message !== said) this.#log.warn(`claim failed; retrying: ${error.message}`);
        said = error.message;
        await sleep((retryDelayOf(error) ?? 0) + Math.random() * MAX_PAUSE_MS);
      }
    }
  }

  async #claimUpTo(maxTasks: number): Promise<void> {
    // The response to a retry may date from the first try.
    let isLate = false;
    const onRetry = () => {
      isLate = true;
    };
    const waitMs = wire.MAX_WAIT_MS;
    const request = { next: { ...this.#claim, waitMs }, maxTasks };
    const policy = { waitMs, onRetry, signal: this.#ending.signal };
    const { tasks = [] } = await this.#nodes.call<{ tasks?: wire.Task[] }>("GetNextTasks", request, policy);
    for (const task of tasks) this.#holder.take(task, isLate);
  }

  /** Signals that a slot may be free. */
  wake(): void {
    this.#freed.set();
  }

  /** Aborts the waiting claim. */
  endClaim(): void {
    this.#ending.abort();
  }

  /** Sends an operation, and waits for its response until the deadline `until`. */
  async act({ kind, request, key, onAnswer }: Operation, until: number): Promise<Rejection> {
    const signal = AbortSignal.timeout(Math.ceil(Math.min(Math.max(until - now(), 1), this.#nodes.settings.retryForMs)));
    try {
      type Response = wire.Found & wire.Answer & { step?: wire.Step };
      const { task, step, ...fields } = await this.#nodes.call<Response>(METHODS[kind], request, { signal, idempotencyKey: key });
      if (!task && !step) return errorOf("not_found", "the task is no longer held");
      onAnswer(step ? { steps: [step] } : fields);
      return undefined;
    } catch (error) {
      return error instanceof CorndogsError ? error : errorOf("unavailable", "timed out waiting for a response");
    }
  }
}

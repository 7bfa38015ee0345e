/** A worker's connection: a stream if possible, and otherwise long-polling claims with a call for each operation. */

import { Latch, sleep } from "../abort.js";
import { CorndogsError, errorOf } from "../errors.js";
import { retryDelayOf } from "../http.js";
import { type Logger, warnOnce } from "../log.js";
import { isFatalAtStart, type Nodes } from "../nodes.js";
import * as wire from "../wire.js";
import type { WorkResponse } from "./channel.js";
import { type AbandonedCounts, now, type Setup } from "./messages.js";
import { type Holder, type Reply, Stream, type StreamOwner } from "./stream.js";

const METHODS = {
  complete: "CompleteTask",
  fail: "FailTask",
  release: "ReleaseTask",
  extend: "ExtendTask",
  update: "UpdateTask",
  beginStep: "BeginStep",
  saveStep: "SaveStep",
  suspend: "SuspendTask",
};
const MAX_PAUSE_MS = 2000;
const LOOK_UP_MS = 5000;
/** After this time, an idle worker tries a stream again. */
const STREAM_AGAIN_MS = 300_000;
/** How long a stopping worker waits for tasks that are still in transit, so that it can release them. */
const LAST_TASKS_MS = 500;

export class Session implements StreamOwner {
  readonly nodes: Nodes;
  readonly holder: Holder;
  readonly stream: Stream;
  capabilities: readonly string[] = [];
  isAccepted = false;
  abandoned: AbandonedCounts = { count: 0, occupiedSlots: 0 };
  readonly #setup: Setup;
  readonly #log: Logger;
  readonly #warn: (message: string) => void;
  readonly #ending = new AbortController();
  #freed = new Latch();

  constructor(setup: Setup, nodes: Nodes, log: Logger, holder: Holder) {
    this.nodes = nodes;
    this.holder = holder;
    this.stream = new Stream(this, setup);
    this.#setup = setup;
    this.#log = log;
    this.#warn = warnOnce(log);
  }

  /** Claims tasks until the stream is closed. Throws a rejection if the server has never accepted the worker. */
  async run(): Promise<void> {
    for (;;) {
      const why = await this.stream.run();
      if (!why) return;
      this.#warn(`cannot open a stream to the server; falling back to polling, which is slower: ${why.message}`);
      await this.#poll();
    }
  }

  claim(): object {
    const { queues, state: currentState, queueWeights, name: worker, leaseS: overrideTimeout } = this.#setup;
    return { queue: queues[0], queues: queues.slice(1), currentState, worker, overrideTimeout, queueWeights };
  }

  reportAbandoned(counts: AbandonedCounts): void {
    this.abandoned = counts;
    if (counts.count > 0) this.nodes.headers["corndogs-abandoned"] = `${counts.count},${counts.occupiedSlots}`;
    else delete this.nodes.headers["corndogs-abandoned"];
    this.stream.flushSoon();
  }

  /** Signals that more tasks may fit. */
  wake(): void {
    this.stream.flushSoon();
    this.#freed.set();
  }

  /** Stops claiming, and waits for the tasks in transit. */
  async drain(): Promise<void> {
    await Promise.race([this.stream.drain(), sleep(LAST_TASKS_MS)]);
    this.#ending.abort();
  }

  /** Sends an operation, and waits for its response until the deadline `until`. */
  async act(operation: wire.Operation, until: number): Promise<Reply> {
    const reply = (await this.stream.act(operation, until)) ?? (await this.#call(operation, until));
    for (const warning of reply.warnings ?? []) this.#warn(warning);
    return reply;
  }

  /** Returns the queue's time limit in seconds if that has ended the attempt, and otherwise 0. */
  async exceededTimeLimit({ uuid, attempt }: wire.Lease): Promise<number> {
    type Response = { task?: { overrun?: { attempt: string; timeLimit: string } } };
    const policy = { signal: AbortSignal.timeout(LOOK_UP_MS) };
    const overrun = (await this.nodes.call<Response>("GetTask", { uuid }, policy).catch(() => undefined))?.task?.overrun;
    return overrun && overrun.attempt === attempt ? Number(overrun.timeLimit) : 0;
  }

  async #call({ kind, request, key }: wire.Operation, until: number): Promise<Reply> {
    const signal = AbortSignal.timeout(Math.ceil(Math.min(Math.max(until - now(), 1), this.nodes.settings.retryForMs)));
    try {
      type Response = wire.Found & wire.Answer & { step?: wire.Step };
      const policy = { signal, idempotencyKey: key, failsIfDiskFull: true };
      const body = kind === "extend" ? { ...request, omitPayload: true } : request;
      const { task, step, ...fields } = await this.nodes.call<Response>(METHODS[kind], body, policy);
      if (!task && !step) return { ...fields, error: errorOf("not_found", "the task is no longer held") };
      return step
        ? { steps: [step], warnings: fields.warnings }
        : { ...fields, state: task?.currentState, isCanceling: task?.isCanceling, isReserved: task?.isReserved };
    } catch (error) {
      return { error: error instanceof CorndogsError ? error : errorOf("unavailable", "timed out waiting for a response") };
    }
  }

  /** Claims tasks until it is time to retry a stream. */
  async #poll(): Promise<void> {
    const until = now() + STREAM_AGAIN_MS;
    let logged = "";
    while (now() < until || this.holder.held().length > 0) {
      this.#freed = new Latch();
      const maxTasks = Math.min(this.holder.capacity(0), wire.MAX_BATCH);
      try {
        await (maxTasks <= 0 ? this.#freed.promise : this.#claimUpTo(maxTasks));
        logged = "";
      } catch (error) {
        if (this.#ending.signal.aborted) continue;
        if (!(error instanceof CorndogsError)) throw error;
        if (!this.isAccepted && (isFatalAtStart(error.code) || error.code === "unimplemented")) throw error;
        // The client already logs that no node responds.
        if (error.code !== "unavailable" && error.message !== logged) this.#log.warn(`claim failed; retrying: ${error.message}`);
        logged = error.message;
        await sleep((retryDelayOf(error) ?? 0) + Math.random() * MAX_PAUSE_MS);
      }
    }
  }

  async #claimUpTo(maxTasks: number): Promise<void> {
    let retries = 0;
    const lateAt = now() + (this.#setup.leaseS * 1000) / 2;
    const request = { next: { ...this.claim(), waitMs: wire.MAX_WAIT_MS }, maxTasks };
    const policy = { waitMs: wire.MAX_WAIT_MS, onRetry: () => retries++, signal: this.#ending.signal };
    const { tasks, capabilities = [] } = await this.nodes.call<WorkResponse>("GetNextTasks", request, policy);
    this.isAccepted = true;
    if (!tasks?.length) return;
    this.capabilities = capabilities;
    // The response to a retry may date from the first try.
    this.holder.accept(tasks, retries > 0 || now() >= lateAt);
  }
}

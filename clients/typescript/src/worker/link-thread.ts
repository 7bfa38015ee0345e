/** One run of a worker: starts the link thread and handles its messages. */

import { setMaxListeners } from "node:events";
import { clearInterval, setInterval } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { isMainThread, Worker as Thread } from "node:worker_threads";
import { Latch } from "../abort.js";
import type { Client } from "../client.js";
import { errorOf } from "../errors.js";
import { NOT_RUNNING, PULSE_MS, Vitals } from "../link/health.js";
import {
  CLEAN_UP_MS,
  DUPLICATE_SIGNAL_MS,
  type LogSetup,
  type Setup,
  SIGNALS,
  type StepAnswer,
  type StepOperation,
  type ToLink,
  type ToProgram,
} from "../link/messages.js";
import type { Logger } from "../log.js";
import type * as wire from "../wire.js";
import type { WorkerContext } from "./handler.js";
import { source } from "./link-source.js";
import { captureConsole } from "./log-capture.js";
import type { Handlers } from "./registry.js";
import { Slots } from "./slots.js";

const STOPPED = "the worker has stopped";

/** The workers of this process that a signal stops, and the slots of those that left a handler running. */
const active = { workers: 0, unfinished: [] as Slots[] };

function startThread(workerData: Setup): Thread {
  // The application's loaders and agents must not run in the thread.
  const options = { eval: true, workerData, env: { ...process.env, NODE_OPTIONS: "" } };
  try {
    // link/main.ts explains the flag.
    if (workerData.handlesSignals) return new Thread(source, { ...options, execArgv: ["--expose-internals"] });
  } catch {
    // Deno rejects it.
  }
  return new Thread(source, { ...options, execArgv: [] });
}

/** Runs if the process is still alive some time after a signal has stopped a worker. */
function exitOrExplain(log: Logger): void {
  // The tasks of the remaining handlers belong to other workers by now.
  if (active.unfinished.some(({ calls }) => calls.size > 0)) {
    log.warn("exiting, because a handler is still running; this also ends any cleanup that follows `run`");
    process.exit();
  }
  const resources = [...new Set(process.getActiveResourcesInfo?.())].join(", ");
  log.warn(
    `the worker has stopped, but open resources keep the process alive (${resources}); close them after \`run\`, or call process.exit()`,
  );
}

export class LinkThread implements WorkerContext {
  readonly client: Client;
  readonly handlers: Handlers;
  readonly log: Logger;
  readonly stopping: AbortSignal;
  readonly logs: LogSetup | undefined;
  /** Rejects if the server rejects the worker. */
  readonly ended: Promise<void>;
  readonly #thread: Thread;
  readonly #stopper = new AbortController();
  readonly #stopped = new Latch();
  readonly #slots: Slots;
  readonly #vitals: Vitals;
  readonly #stepCalls = new Map<number, (answer: StepAnswer) => void>();
  readonly #hooks = new Map<Promise<void>, wire.Task>();
  readonly #hurried = new Latch();
  readonly #maxAbandoned: number | undefined;
  readonly #handlesSignals: boolean;
  #lastCall = 0;
  #graceLeftMs = 0;
  #outcome: { bySignal: boolean; error?: unknown } | undefined;

  constructor(client: Client, handlers: Handlers, setup: Setup) {
    this.client = client;
    this.handlers = handlers;
    this.log = client.connection.log;
    this.stopping = this.#stopper.signal;
    setMaxListeners(0, this.stopping);
    this.logs = setup.logs;
    if (setup.logs) captureConsole();
    const handlesSignals = setup.handlesSignals && isMainThread;
    this.#handlesSignals = handlesSignals;
    this.#maxAbandoned = setup.maxAbandoned;
    this.#vitals = new Vitals(setup.concurrency);
    this.#vitals.pulse();
    this.#thread = startThread({ ...setup, handlesSignals, vitals: this.#vitals.memory });
    this.#slots = new Slots(this, setup);
    this.#thread.on("message", (message: ToProgram) => this.#onMessage(message));
    this.#thread.on("exit", () => this.#stopped.set());
    this.#thread.on("error", (error) => {
      this.#outcome ??= { bySignal: false, error };
    });
    this.ended = this.#untilEnd(handlesSignals ? SIGNALS : []);
  }

  get problem(): string | undefined {
    return this.#outcome ? NOT_RUNNING : this.#vitals.problem();
  }

  send(message: ToLink): void {
    if (message.kind === "abandoned") this.#vitals.setAbandoned(message.counts, this.#maxAbandoned);
    if (message.kind === "stop" && message.hurry) this.#hurried.set();
    if (message.kind === "stop" || message.kind === "signal") this.#slots.isClosed = true;
    this.#thread.postMessage(message);
  }

  async step(id: number, { uuid, queue, attempt }: wire.Task, operation: StepOperation): Promise<wire.Answer> {
    if (this.#outcome) throw new Error(STOPPED);
    const call = ++this.#lastCall;
    this.send({ kind: "step", id, call, task: { uuid, queue, attempt }, operation });
    const answer = await new Promise<StepAnswer>((resolve) => this.#stepCalls.set(call, resolve));
    this.#stepCalls.delete(call);
    if (answer.refusal) throw errorOf(answer.refusal.code, answer.refusal.message, answer.refusal);
    if (answer.suspended) this.#slots.endAttempt(id);
    return answer;
  }

  async confirmStarts(ids: number[], maxAttempts: number): Promise<void> {
    const call = ++this.#lastCall;
    this.send({ kind: "start", ids, call, maxAttempts });
    await new Promise<StepAnswer>((resolve) => this.#stepCalls.set(call, resolve));
    this.#stepCalls.delete(call);
  }

  #notifyDead(task: wire.Task): void {
    const hook: Promise<void> = this.handlers.notifyDead(task, this.log).then(() => void this.#hooks.delete(hook));
    this.#hooks.set(hook, task);
  }

  /** Lets the `onDead` hooks use the rest of the grace period. */
  async #awaitHooks(): Promise<void> {
    const after = (ms: number) => sleep(Math.max(ms, 0), undefined, { ref: false });
    const patience = Promise.all([after(CLEAN_UP_MS), Promise.race([after(this.#graceLeftMs), this.#hurried.promise])]);
    await Promise.race([Promise.all(this.#hooks.keys()), patience]);
    for (const { uuid } of this.#hooks.values())
      this.log.warn(`task ${uuid}: the worker stops before its onDead hook has finished`);
  }

  #onMessage(message: ToProgram): void {
    if (message.kind === "tasks") this.#slots.add(message);
    else if (message.kind === "abort") this.#slots.abort(message);
    else if (message.kind === "canceling") this.#slots.markCanceling(message.id);
    else if (message.kind === "ping") this.send({ kind: "pong" });
    else if (message.kind === "answer") this.#stepCalls.get(message.call)?.(message.answer);
    else if (message.kind === "dead") this.#notifyDead(message.task);
    else if (message.kind === "log") this.log[message.level](message.message);
    else if (message.kind === "stopping") this.#stopper.abort(new DOMException("the worker is shutting down", "AbortError"));
    else if (message.kind === "idle") void this.#thread.terminate();
    else {
      const { bySignal, refusal, isFollowing } = message;
      this.#graceLeftMs = message.graceLeftMs;
      this.#outcome = { bySignal, error: refusal && errorOf(refusal.code, refusal.message, refusal) };
      if (isFollowing) this.#detach();
      else void this.#thread.terminate();
    }
  }

  /** Lets the thread report on the remaining handlers, for as long as something else keeps the process alive. */
  #detach(): void {
    this.send({ kind: "detach" });
    this.#thread.unref();
    this.#stopped.set();
  }

  async #untilEnd(signals: readonly string[]): Promise<void> {
    const passOn = () => this.send({ kind: "signal" });
    for (const signal of signals) process.on(signal, passOn);
    if (this.#handlesSignals) active.workers++;
    const pulse = setInterval(() => this.#vitals.pulse(), PULSE_MS).unref();
    await this.#stopped.promise;
    clearInterval(pulse);
    this.#slots.isClosed = true;
    const { bySignal, error } = this.#outcome ?? { error: new Error("the worker thread exited unexpectedly") };
    for (const signal of signals) {
      // A duplicate signal must not kill the process while the application cleans up.
      if (bySignal) setTimeout(() => process.off(signal, passOn), DUPLICATE_SIGNAL_MS).unref();
      else process.off(signal, passOn);
    }
    for (const call of this.#slots.calls) call.abort(STOPPED);
    if (this.#handlesSignals && this.#slots.calls.size > 0) active.unfinished.push(this.#slots);
    for (const resolve of this.#stepCalls.values()) resolve({ refusal: { code: "unavailable", message: STOPPED } });
    if (this.#hooks.size > 0) await this.#awaitHooks();
    if (this.#handlesSignals) active.workers--;
    if (error) throw error;
    if (bySignal && active.workers === 0) setTimeout(() => exitOrExplain(this.log), CLEAN_UP_MS).unref();
  }
}

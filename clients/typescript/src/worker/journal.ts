/** The durable values of one attempt. It decides when steps run and when the task suspends. */

import { setImmediate as nextTurn } from "node:timers/promises";
import { CorndogsError, Dead, Suspended } from "../errors.js";
import type { StepOperation } from "../link/messages.js";
import type * as wire from "../wire.js";

/** How long the steps that a handler left running may delay its outcome. */
const LAST_STEPS_MS = 60_000;
const PERMANENT = [
  "invalid_argument",
  "permission_denied",
  "failed_precondition",
  "already_exists",
  "unimplemented",
  "out_of_range",
];

function isPermanent({ code, reason }: CorndogsError, { kind }: StepOperation): boolean {
  return reason === "message_too_large" ? kind === "suspend" : PERMANENT.includes(code) && reason !== "gateway";
}

interface Waiter {
  waits: wire.Wait[];
  needsAll: boolean;
  wake(): void;
}

let unwinding: NodeJS.Timeout | undefined;

function onUnhandled(reason: unknown): void {
  if (!(reason instanceof Suspended) && process.listenerCount("unhandledRejection") === 1) throw reason;
}

/** A suspension rejects all branches of a handler, including those it doesn't await yet. That must not end the process. */
function tolerateSuspensions(): void {
  process.off("unhandledRejection", onUnhandled).on("unhandledRejection", onUnhandled);
  clearTimeout(unwinding);
  unwinding = setTimeout(() => process.off("unhandledRejection", onUnhandled), LAST_STEPS_MS).unref();
}

export class Journal {
  /** In the order in which they were written. */
  values = new Map<string, wire.Step>();
  /** Why no more steps may run. It decides the attempt's outcome even if the handler catches it. */
  halt: Error | undefined;
  readonly #task: wire.Task;
  readonly #perform: (operation: StepOperation) => Promise<wire.Answer>;
  readonly #running = new Set<Promise<unknown>>();
  readonly #waiters = new Set<Waiter>();
  /** The load or suspension in progress, during which no step may start. It never rejects. */
  #busy: Promise<unknown> | undefined;
  #isClosed = false;

  constructor(task: wire.Task, perform: (operation: StepOperation) => Promise<wire.Answer>) {
    this.#task = task;
    this.#perform = perform;
    if (Number(task.stepCount) > 0) this.#exclusively(this.#load());
  }

  /** Prevents further steps, and ends all waits. Returns the first reason. */
  stop(reason: Error): Error {
    this.halt ??= reason;
    if (this.halt instanceof Suspended) tolerateSuspensions();
    for (const { wake } of this.#waiters) wake();
    return this.halt;
  }

  /** Calls `work` once the values are current. The task does not suspend until it has finished. */
  async hold<Value>(work: () => Promise<Value>): Promise<Value> {
    while (this.#busy) await this.#busy;
    if (this.halt || this.#isClosed) {
      // A handler that retries in a loop must not block the event loop.
      await nextTurn();
      throw this.halt ? this.stop(this.halt) : new Error("step: the handler has already returned; check for a missing `await`");
    }
    const running = work();
    this.#running.add(running);
    try {
      return await running;
    } finally {
      this.#running.delete(running);
      this.#suspendSoon();
    }
  }

  /** Returns the stored step, which is an earlier one if the name already had a value. */
  async save(name: string, value: string): Promise<wire.Step> {
    const { steps = [] } = await this.#send({ kind: "saveStep", name, value }, `step ${name}`);
    this.#task.failedAttempts = 0;
    return steps[0] as wire.Step;
  }

  /** Returns once any or all of the names have values. Throws `Suspended` if the task must wait for them. */
  async waitFor(waits: wire.Wait[], needsAll: boolean): Promise<void> {
    if (!this.halt && !this.#isMet({ waits, needsAll })) {
      await new Promise<void>((wake) => {
        this.#waiters.add({ waits, needsAll, wake });
        this.#suspendSoon();
      });
    }
    if (this.halt) throw this.halt;
  }

  /** Waits until running steps are saved, since they have been paid for. Throws the reason for a halt. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#busy;
    await new Promise((resolve) => {
      const timer = setTimeout(resolve, LAST_STEPS_MS);
      void Promise.allSettled(this.#running).then(() => resolve(clearTimeout(timer)));
    });
    if (this.halt) throw this.halt;
  }

  #isMet({ waits, needsAll }: Omit<Waiter, "wake">): boolean {
    return waits[needsAll ? "every" : "some"](({ name }) => this.values.has(name));
  }

  /** Concurrent branches get one turn of the event loop to start their next step or wait. */
  #suspendSoon(): void {
    if (this.#waiters.size === 0) return;
    void nextTurn().then(() => {
      const isIdle = this.#running.size === 0 && !this.#busy && !this.halt && !this.#isClosed;
      if (isIdle && this.#waiters.size > 0) this.#exclusively(this.#suspend([...this.#waiters]));
    });
  }

  #exclusively(work: Promise<void>): void {
    this.#busy = work
      .catch((error) => this.stop(error))
      .then(() => {
        this.#busy = undefined;
        this.#suspendSoon();
      });
  }

  async #suspend(waiters: Waiter[]): Promise<void> {
    const byName = new Map(waiters.flatMap(({ waits }) => waits.map((wait) => [wait.name, wait] as const)));
    const waits = [...byName.values()].filter(({ name }) => !this.values.has(name));
    const waitForAll = waiters.length === 1 && waiters.every(({ needsAll }) => needsAll);
    await this.#send({ kind: "suspend", waits, waitForAll }, `step ${waits[0]?.name}`);
    await this.#load();
    for (const waiter of this.#waiters) if (this.#isMet(waiter) && this.#waiters.delete(waiter)) waiter.wake();
  }

  async #load(): Promise<void> {
    const { steps = [] } = await this.#send({ kind: "load" }, "cannot load the steps");
    this.values = new Map(steps.map((step) => [step.name, step]));
  }

  async #send(operation: StepOperation, subject: string): Promise<wire.Answer> {
    const answer = await this.#perform(operation).catch((error) => {
      if (!(error instanceof CorndogsError && isPermanent(error, operation))) throw this.stop(error);
      const reason = error.code === "unimplemented" ? "the server is too old for durable steps" : error.message;
      throw this.stop(new Dead(`${subject}: ${reason}`));
    });
    if (answer.suspended) throw this.stop(new Suspended(`${subject}: the task is suspended; rethrow this error`));
    return answer;
  }
}

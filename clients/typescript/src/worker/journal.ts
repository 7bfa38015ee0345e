/** The durable values of one attempt, and the calls that read and write them. */

import { setImmediate as nextTurn } from "node:timers/promises";
import { Canceled, CorndogsError, Dead, Suspended } from "../errors.js";
import type { StepOperation } from "../link/messages.js";
import { toBase64 } from "../platform.js";
import type { Inherited } from "../requests.js";
import * as wire from "../wire.js";
import { numberOf, Order } from "./order.js";
import { ThrownErrors } from "./step-errors.js";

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

/** What durable steps need from their attempt. */
export interface StepContext {
  task: wire.Task;
  perform(operation: StepOperation): Promise<wire.Answer>;
  isInline: boolean;
  /** The longest wait for branches that may not exist. It must not exhaust the time limit. */
  maxPauseMs: number;
  handlesCancel: boolean;
  fallbackMaxAttempts: number | undefined;
  signal: AbortSignal;
  stopping: AbortSignal;
  /** A signal that the handler has read outside of steps may be in use in all of them. */
  outsideSteps: { hasReadSignal: boolean };
  inherited(): Inherited;
  warn(message: string): void;
  now(): number;
}

let unwinding: NodeJS.Timeout | undefined;

function onUnhandled(reason: unknown): void {
  if (!(reason instanceof Suspended || reason instanceof Canceled) && process.listenerCount("unhandledRejection") === 1)
    throw reason;
}

/** A suspension rejects all branches of a handler, including those it doesn't await yet. That must not end the process. */
export function tolerateSuspensions(): void {
  process.off("unhandledRejection", onUnhandled).on("unhandledRejection", onUnhandled);
  clearTimeout(unwinding);
  unwinding = setTimeout(() => process.off("unhandledRejection", onUnhandled), LAST_STEPS_MS).unref();
}

export class Journal {
  readonly context: StepContext;
  readonly errors = new ThrownErrors();
  /** In the order in which they were written. */
  readonly values = new Map<string, wire.Step>();
  /** Why no more steps may run. It decides the attempt's outcome even if the handler catches it. */
  halt: Error | undefined;
  isClosed = false;
  /** Called when work ends, and when the journal halts or closes. */
  onChange = () => {};
  /** Set once a step was left for the next attempt. The task must not complete, even if that step is not awaited. */
  pendingRelease: Suspended | undefined;
  /** The names of the task's values and open waits. */
  readonly #stored = new Set<string>();
  /** The names that this run has used. */
  readonly #asked = new Set<string>();
  readonly order = new Order(this.values, this.#asked);
  /** The stored names, and those that are about to be. */
  readonly #counted = new Set<string>();
  readonly #failedAttempt: number | undefined;
  readonly #running = new Set<Promise<unknown>>();
  /** The load or suspension in progress, during which no step may start. It never rejects. */
  #busy: Promise<unknown> | undefined;
  #isWaiting = false;
  /** Positive in the turns of the event loop in which the halt is thrown. */
  #unwinding = 0;

  constructor(context: StepContext) {
    const { stepCount, failedAttempts, attempt } = context.task;
    this.context = context;
    this.#failedAttempt = Number(failedAttempts) > 0 ? Number(attempt) - 1 : undefined;
    // The count omits open waits, which a resumed task may have.
    if (Number(stepCount) > 0 || Number(attempt) > 1) this.#exclusively(this.#load());
  }

  get isOpen(): boolean {
    return !(this.#busy || this.halt || this.isClosed);
  }

  get isRunning(): boolean {
    return this.#running.size > 0;
  }

  /** Prevents further steps, and ends all waits. Returns the first reason. */
  stop(reason: Error): Error {
    this.halt ??= reason;
    if (this.halt instanceof Suspended) tolerateSuspensions();
    this.#unwinding++;
    void nextTurn().then(() => this.#unwinding--);
    this.onChange();
    return this.halt;
  }

  die(name: string, why: string): never {
    throw this.stop(new Dead(`step ${name}: ${why}`));
  }

  throwIfHalted(): void {
    if (this.context.signal.aborted) this.stop(this.context.signal.reason);
    if (this.halt) throw this.stop(this.halt);
  }

  /** Validates a name, and notes that this run has used it. */
  ask(name: string): void {
    if (typeof name !== "string" || !/^[^\p{Cc}\p{Cs}]+$/u.test(name) || Buffer.byteLength(name) > 255) {
      this.die(JSON.stringify(name), "a name must have 1 to 255 bytes, without control characters");
    }
    this.markUsed(name);
    this.errors.noteReached(name, this.values);
  }

  markUsed(name: string): void {
    this.#asked.add(name);
  }

  /** Ensures that the task can store a name, before its step is paid for. */
  makeRoom(name: string): void {
    if (this.#counted.add(name).size > wire.MAX_STEPS && !this.has(name))
      this.die(name, `too many steps: a task can have at most ${wire.MAX_STEPS} values; continue in a next task`);
  }

  /** Gives up the room of a step that saved nothing. */
  freeRoom(name: string): void {
    if (!this.has(name)) this.#counted.delete(name);
  }

  has(name: string): boolean {
    return this.#stored.has(name);
  }

  isFinal(name: string): boolean {
    return this.values.has(name) && this.values.get(name)?.source !== "pending";
  }

  isOver({ name, child, topic }: wire.Wait): boolean {
    // A deploy may have turned a step that is still pending into such a wait.
    if (child || topic) return this.isFinal(name);
    return this.values.has(name) && !this.values.get(name)?.isBackingOff;
  }

  /** Whether an earlier run got further than this one has so far. */
  get isReplaying(): boolean {
    const isEarlySignal = (step?: wire.Step) => step?.source === "signal" && !step.wasAwaited;
    return [...this.#stored].some((name) => !this.#asked.has(name) && !isEarlySignal(this.values.get(name)));
  }

  /** Calls `work` once the values are current. The task does not suspend until it has finished. */
  async hold<Value>(name: string, work: () => Promise<Value>): Promise<Value> {
    while (this.#busy) await this.#busy;
    if (this.halt || this.isClosed || this.context.signal.aborted) await this.#refuse(name);
    const running = work();
    this.#running.add(running);
    try {
      return await running;
    } finally {
      this.#running.delete(running);
      this.onChange();
    }
  }

  async #refuse(name: string): Promise<never> {
    if (this.#isWaiting && (this.isClosed || this.#unwinding === 0)) {
      const hint = "a concurrent branch must await only steps and waits, so move its other asynchronous work into a step";
      this.context.warn(`step ${name} did not run, because the task was already suspended; ${hint}`);
    }
    // A handler that retries in a loop must not block the event loop.
    await nextTurn();
    this.throwIfHalted();
    throw new Error("step: the handler has already returned; check for a missing `await`");
  }

  /** Precedes a step's function. Makes caught errors durable, and may receive the cancellation as the step's value. */
  async begin(name: string, onCancel: wire.OnCancel, onlyIfCaught = false): Promise<void> {
    const hasCaught = this.#hasCaught(!this.has(name) || this.errors.hasUnsaved);
    if (hasCaught) await this.#letErrorsPropagate(name);
    else if (!onCancel || onlyIfCaught) return;
    this.#merge(await this.#sendWithCaught({ kind: "beginStep", name, onCancel }, name, hasCaught));
  }

  /** Reports the errors before a step that won't run. If it were begun, it would run despite a cancellation. */
  async reportCaught(name: string): Promise<void> {
    await this.#letErrorsPropagate(name);
    await this.#poll([], true);
  }

  /** Returns the stored step, which is an earlier one if the name already had a value. */
  async save(step: wire.SaveStep, isOptional = step.isMarker): Promise<wire.Step> {
    const request = { ...step, hasDiverged: this.#hasDiverged() || undefined };
    const { steps = [] } = await this.#send(
      { kind: "saveStep", ...request, ...this.#orderField(isOptional) },
      `step ${step.name}`,
    );
    if (wire.isProgress(request)) this.context.task.failedAttempts = 0;
    this.#merge(steps);
    return steps[0] as wire.Step;
  }

  /** Saves a value whose presence changes later runs. */
  async mark(name: string): Promise<void> {
    await this.hold(name, () => this.save({ name, value: toBase64("true"), isMarker: true }));
  }

  /** Opens a wait without suspending the task. */
  async open(wait: wire.Wait): Promise<void> {
    if (this.#hasCaught(true)) await this.#letErrorsPropagate(wait.name);
    this.#merge(await this.#sendWaits({ waits: [wait], waitForAll: true, keepsLease: true }));
    this.#note(wait.name);
  }

  /** Lets the server compare the alternatives of a race, one of which has a value. */
  async resolve(name: string, request: Pick<wire.Suspend, "waits" | "race">): Promise<void> {
    this.#merge(
      await this.#sendWithCaught(
        { kind: "suspend", ...request, waitForAll: false, keepsLease: true, ...this.#orderField() },
        name,
        false,
      ),
    );
  }

  /** Opens the waits, and fetches the values of other writers. */
  poll(waits: wire.Wait[]): Promise<void> {
    return this.hold("poll", () => this.#poll(waits));
  }

  async #poll(waits: wire.Wait[], reportsCaught = false): Promise<void> {
    const { horizon, latest } = this.order;
    const request = { waits, waitForAll: false, keepsLease: true, poll: { fromNumber: horizon + 1 } };
    const steps = await this.#sendWaits(request, reportsCaught);
    this.#merge(steps.filter(({ name }) => !this.isFinal(name)));
    // The response may be truncated, but not to nothing.
    this.order.advance(steps.map(numberOf).at(-1) ?? latest);
  }

  /** Halts the journal, unless the server already has the values. */
  suspend(waits: wire.Wait[], waitForAll: boolean): void {
    this.#exclusively(this.#sendWaits({ waits, waitForAll }).then((steps) => this.#merge(steps)));
  }

  /** Waits until running steps are saved, since they have been paid for. Throws the reason for a halt. */
  async close(): Promise<void> {
    this.isClosed = true;
    this.onChange();
    await this.#busy;
    await new Promise((resolve) => {
      const timer = setTimeout(resolve, LAST_STEPS_MS);
      void Promise.allSettled(this.#running).then(() => resolve(clearTimeout(timer)));
    });
    if (this.halt) throw this.halt;
  }

  /** A sibling of a failed step must not reset the count of failures either, or the last attempt would not be the last. */
  #hasDiverged(): boolean {
    const isSkipped = ({ name, source, attempt }: wire.Step) =>
      source === "worker" && Number(attempt) === this.#failedAttempt && !this.#asked.has(name);
    return this.errors.preventsProgress || (this.#failedAttempt !== undefined && [...this.values.values()].some(isSkipped));
  }

  #hasCaught(isNewWork: boolean): boolean {
    return isNewWork && this.errors.unreported.length > 0;
  }

  /** An error of another branch may be about to end the handler, and has then not been caught. */
  async #letErrorsPropagate(name: string): Promise<void> {
    await nextTurn();
    if (this.isClosed || this.halt) await this.#refuse(name);
  }

  #orderField(isOptional = false): { order: wire.StepOrder } {
    if (isOptional) return { order: "STEP_ORDER_OPTIONAL" };
    return { order: this.order.hasBranches ? "STEP_ORDER_CONCURRENT" : "STEP_ORDER_SEQUENTIAL" };
  }

  async #sendWaits(request: wire.Suspend, reportsCaught = false): Promise<wire.Step[]> {
    const names = request.waits.map(({ name }) => name);
    const hasCaught = this.#hasCaught(reportsCaught || names.some((name) => !this.has(name)));
    const steps = await this.#sendWithCaught(
      { kind: "suspend", ...request, ...this.#orderField() },
      names[0] ?? "poll",
      hasCaught,
    );
    // A child may not have been submitted, and `start` would then skip it.
    for (const { name, child } of request.waits) if (!child) this.#note(name);
    return steps;
  }

  async #sendWithCaught(operation: StepOperation, name: string, hasCaught: boolean): Promise<wire.Step[]> {
    const caught = hasCaught ? this.errors.unreported : [];
    if (caught.some(({ failure }) => failure))
      this.context.warn(
        "the handler caught the error of a step without a retry policy, which a replay may run again; give that step `maxAttempts`",
      );
    const { steps = [] } = await this.#send({ ...operation, ...(hasCaught && { caught }) }, `step ${name}`);
    this.errors.markReported(caught);
    this.#merge(caught.filter(({ failure }) => failure).map(({ name, failure }) => ({ name, failure, source: "pending" })));
    return steps;
  }

  #merge(steps: wire.Step[]): void {
    for (const step of steps) {
      this.values.delete(step.name);
      this.values.set(step.name, step);
      this.#note(step.name);
    }
    this.order.record(steps);
  }

  #note(name: string): void {
    this.#stored.add(name);
    this.#counted.add(name);
  }

  #exclusively(work: Promise<void>): void {
    this.#busy = work
      .catch((error) => this.stop(error))
      .then(() => {
        this.#busy = undefined;
        this.onChange();
      });
  }

  async #load(): Promise<void> {
    const { steps = [], waits = [] } = await this.#send({ kind: "load" }, "cannot load the steps");
    this.#merge(steps);
    this.order.advance(this.order.latest);
    for (const { name } of waits) this.#note(name);
  }

  async #send(operation: StepOperation, subject: string): Promise<wire.Answer> {
    const answer = await this.context.perform(operation).catch((error) => {
      if (!(error instanceof CorndogsError && isPermanent(error, operation))) throw this.stop(error);
      throw this.stop(new Dead(`${subject}: ${error.message}`));
    });
    if (answer.suspended && operation.kind === "suspend") this.#isWaiting = true;
    if (answer.suspended) throw this.stop(new Suspended(`${subject}: the task is suspended; rethrow this error`));
    return answer;
  }
}

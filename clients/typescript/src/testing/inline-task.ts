/** The server's rules for steps, waits and cancellation, for a task that runs without a server. */

import { randomUUID } from "node:crypto";
import type { StepOperation } from "../link/messages.js";
import { toBase64 } from "../platform.js";
import * as wire from "../wire.js";
import { InlineValues, type Message } from "./inline-values.js";
import type { VirtualClock } from "./virtual-clock.js";

const MAX_OPENED_LOSERS = 32;

export interface TaskHost {
  readonly replay: boolean;
  /** The encoded signals that every task receives as soon as it waits for them. */
  readonly signals: ReadonlyMap<string, string>;
  /** By message id. */
  readonly replies: Map<string, wire.Step>;
  startChild(parent: InlineTask, wait: wire.Wait): InlineTask;
}

export class InlineTask {
  readonly task: wire.Task;
  readonly submit: wire.Submit;
  readonly clock: VirtualClock;
  readonly values = new InlineValues();
  outcome: wire.Outcome = {};
  next: InlineTask | undefined;
  /** Set while the task is suspended. */
  suspension: (wire.Suspend & { wake(error?: Error): void }) | undefined;
  wasToldOfCancel = false;
  handlesCancel = false;
  readonly #host: TaskHost;
  /** All names that the task has waited for. */
  readonly #awaited = new Set<string>();
  readonly #timed = new Set<string>();
  readonly #children = new Map<string, InlineTask>();
  /** The children that were canceled because this task was. */
  readonly #canceledChildren = new Set<string>();
  #openedLosers = 0;

  /** `moved` is the task of an earlier stage, which this one continues. */
  constructor(submit: wire.Submit, clock: VirtualClock, host: TaskHost, moved?: wire.Task) {
    const stage = submit.currentState || wire.DEFAULT_STATE;
    const time = String(BigInt(Math.floor(clock.now)) * 1_000_000n);
    this.task = moved ?? {
      ...submit,
      uuid: submit.uuid ?? randomUUID(),
      currentState: `${stage}-working`,
      stage,
      attempt: 1,
      submitTime: time,
      updateTime: time,
    };
    this.submit = submit;
    this.clock = clock;
    this.#host = host;
  }

  get isLive(): boolean {
    return this.task.currentState === `${this.task.stage}-working`;
  }

  /** The last of its next tasks so far. */
  get latest(): InlineTask {
    let last: InlineTask = this;
    while (last.next) last = last.next;
    return last;
  }

  async perform(operation: StepOperation): Promise<wire.Answer> {
    const { steps } = this.values;
    if (!this.isLive) return { suspended: true };
    if (operation.kind === "load") return { steps: [...steps.values()], waits: [...this.#awaited].map((name) => ({ name })) };
    if (operation.kind === "suspend") {
      this.values.order = operation.order;
      if (operation.race) return this.#race(operation.race, operation.waits);
      return operation.poll ? this.#poll(operation, operation.poll.fromNumber) : this.#suspend(operation);
    }
    if (operation.kind === "beginStep") this.#begin(operation);
    else this.#save(operation);
    const suspended = this.#host.replay && operation.kind === "saveStep" && !operation.failure && !operation.hasDiverged;
    return { steps: [steps.get(operation.name) as wire.Step], suspended };
  }

  signal(name: string, value: string, isByUuid = false): boolean {
    if (this.values.steps.has(name) || this.#children.has(name)) return false;
    if (isByUuid && this.#awaited.has(name)) this.values.ownSignals.add(name);
    this.#settle({ name, value, source: "signal", wasAwaited: this.#awaited.has(name) });
    return true;
  }

  send(message: Message): void {
    this.values.append(message);
    this.#resumeIfDue();
  }

  cancel(force = false): void {
    if (!this.isLive) return;
    if (this.handlesCancel && !force) this.task.isCanceling = true;
    else {
      this.task.currentState = "canceled";
      for (const child of this.#children.values()) child.latest.cancel(force && !this.wasToldOfCancel);
    }
    this.#resumeIfDue();
  }

  childEnded(name: string, { task, outcome }: InlineTask): void {
    const step: wire.Step = { name, source: "child", childUuid: task.uuid, childOutcome: task.currentState };
    if (task.currentState === "canceled" && this.#canceledChildren.has(name)) {
      this.#children.delete(name);
      this.#resumeIfDue();
    } else if (this.values.fits(outcome.result))
      this.#settle({ ...step, value: outcome.result, childError: task.lastError ?? outcome.resultMissing });
    else this.#settle({ ...step, childError: "the result exceeds the limit of 4 MiB for all values of a task" });
  }

  #noteCaught(caught: wire.CaughtError[] = []): void {
    for (const { name, failure, value } of caught) {
      const maxAttempts = Number(this.task.maxAttempts) || Infinity;
      const source = Number(failure?.count) >= maxAttempts ? "failure" : "pending";
      if (failure) this.values.write({ name, failure, value, source });
      Object.assign(this.values.steps.get(name) ?? {}, { isHandled: true });
    }
  }

  #mayCancelAt(onCancel: wire.OnCancel): boolean {
    return onCancel === "ON_CANCEL_STRICT" && this.task.isCanceling === true;
  }

  #tellOfCancel(name: string): void {
    this.wasToldOfCancel = true;
    this.values.write({ name, source: "canceled", childUuid: this.#canceledChildren.has(name) ? randomUUID() : undefined });
  }

  #begin({ name, onCancel, caught }: wire.BeginStep): void {
    this.#noteCaught(caught);
    this.handlesCancel ||= onCancel !== undefined;
    // A replay must get the error that the handler has caught, to reach the later values.
    const isLast = () => [...this.values.steps.values()].findLast(({ source }) => source !== "canceled")?.name === name;
    const { failure, value } = this.values.steps.get(name) ?? {};
    if (this.values.isFinal(name)) return;
    if (failure && !failure.hasPolicy && !isLast()) {
      if (this.#mayCancelAt(onCancel)) this.values.write({ name, value, failure, source: "failure", isHandled: true });
    } else if (this.#mayCancelAt(onCancel)) this.#tellOfCancel(name);
    else if (!this.values.steps.has(name)) this.values.write({ name, source: "pending" });
  }

  #save({ name, value, failure: reported, retry, replyTo, order }: wire.SaveStep): void {
    const failure = reported && { ...reported, hasPolicy: true };
    if (this.values.isFinal(name) && this.values.steps.get(name)?.source !== "failure") return;
    if (replyTo) this.#host.replies.set(replyTo, { name, value, source: "worker" });
    if (!failure) this.values.write({ name, value, source: "worker", order });
    else if (Number(failure.count) >= (retry?.maxAttempts || Infinity))
      this.values.write({ name, value, source: "failure", failure, order });
    else {
      const { initial = 1, cap = 0, factorPercent = 200 } = retry?.backoff ?? {};
      const delay = Number(initial) * (Number(factorPercent) / 100) ** (Number(failure.count) - 1);
      this.values.write({ name, source: "pending", failure, isBackingOff: true });
      this.clock.after(1000 * Math.min(delay, Number(cap) || wire.MAX_DELAY_S), () =>
        this.#settle({ name, source: "pending", failure }),
      );
    }
  }

  #fresh(waits: wire.Wait[]): wire.Wait[] {
    return waits.filter(({ name }) => !this.#awaited.has(name) && !this.values.steps.has(name));
  }

  #sendSignals(waits: wire.Wait[]): void {
    for (const [name, value] of this.#host.signals) if (waits.some((wait) => wait.name === name)) this.signal(name, value);
  }

  #race(name: string, waits: wire.Wait[]): wire.Answer {
    const winner = this.values.winnerOf(waits);
    if (!winner) return {};
    this.#save({ name, value: toBase64(JSON.stringify(winner.name)), order: "STEP_ORDER_OPTIONAL" });
    for (const wait of this.#fresh(waits))
      if (!wait.topic && wait.timeout !== -1 && this.#openedLosers++ < MAX_OPENED_LOSERS) this.#open(wait);
    return { steps: [winner, this.values.steps.get(name) as wire.Step], suspended: this.#host.replay };
  }

  #poll({ waits, caught }: wire.Suspend, fromNumber: number): wire.Answer {
    this.#noteCaught(caught);
    const opened = this.#fresh(waits).filter(({ onCancel }) => !this.#mayCancelAt(onCancel));
    for (const wait of opened) this.#open(wait);
    this.#sendSignals(opened);
    return { steps: [...this.values.steps.values()].filter(({ number = -1 }) => Number(number) >= fromNumber) };
  }

  async #suspend(request: wire.Suspend): Promise<wire.Answer> {
    const { waits, keepsLease, caught } = request;
    this.#noteCaught(caught);
    this.handlesCancel = waits.some(({ onCancel }) => onCancel);
    const fresh = this.#fresh(waits);
    for (const { name } of fresh) this.values.reserve(name);
    if (!this.#holds(request)) this.#deliverCancel(waits);
    for (const wait of fresh) this.#open(wait);
    // The loser of a race may get its first timeout now.
    for (const wait of waits) if (wait.timeout && !wait.child && !this.#timed.has(wait.name)) this.#open(wait);
    this.#sendSignals(waits);

    if (!keepsLease && !this.#advance(request)) await this.#block(request);
    const steps = waits.flatMap(({ name }) => this.values.steps.get(name) ?? []);
    return { steps, suspended: !this.isLive || (this.#host.replay && !keepsLease) };
  }

  async #block(request: wire.Suspend): Promise<void> {
    let failure: Error | undefined;
    await this.clock.block((resume) => {
      const wake = (error?: Error) => {
        [failure, this.suspension] = [error, undefined];
        resume();
      };
      this.suspension = { ...request, wake };
    });
    if (failure) throw failure;
  }

  #open(wait: wire.Wait): void {
    const { name, timeout, child, cancelChild } = wait;
    if (this.values.steps.has(name)) return;
    this.#awaited.add(name);
    if (timeout) this.#timed.add(name);
    if (timeout) this.clock.after(1000 * Math.max(timeout, 0), () => this.#settle({ name, source: "timeout" }));
    if (child) this.#children.set(name, this.#host.startChild(this, wait));
    if (!cancelChild) return;
    if (this.#children.has(cancelChild)) this.#children.get(cancelChild)?.latest.cancel();
    else this.#settle({ name: cancelChild, source: "child", childOutcome: "canceled" });
  }

  #holds({ waits, waitForAll }: wire.Suspend): boolean {
    return waits[waitForAll ? "every" : "some"](({ name }) => this.values.isOver(name));
  }

  /** Live children end first, since they may still complete. */
  #deliverCancel(waits: wire.Wait[]): void {
    const names = waits
      .filter(({ name, onCancel }) => this.#mayCancelAt(onCancel) && !this.values.isOver(name))
      .map(({ name }) => name);
    const children = names.filter((name) => this.#children.has(name));
    for (const name of children) {
      this.#canceledChildren.add(name);
      this.#children.get(name)?.latest.cancel();
    }
    if (children.length === 0) for (const name of names) this.#tellOfCancel(name);
  }

  /** Writes the values that are due. Returns whether the task can continue. */
  #advance(request: wire.Suspend): boolean {
    for (const { name, cancelChild = "" } of request.waits) {
      const ended = this.values.steps.get(cancelChild);
      if (ended && !this.values.isFinal(name))
        this.values.write({ name, source: "child", childOutcome: ended.childOutcome ?? "canceled" });
    }
    if (!this.#holds(request)) this.#deliverCancel(request.waits);
    if (!this.#holds(request)) this.values.receive(request.waits);
    return this.#holds(request);
  }

  #settle(step: wire.Step): void {
    if (!this.isLive || this.values.isFinal(step.name)) return;
    this.values.write(step);
    this.#resumeIfDue();
  }

  #resumeIfDue(): void {
    if (this.suspension && (!this.isLive || this.#advance(this.suspension))) this.suspension.wake();
  }
}

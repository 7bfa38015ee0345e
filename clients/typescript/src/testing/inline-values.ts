/** The durable values and the inbox of a task that runs without a server, within the server's limits. */

import { errorOf } from "../errors.js";
import * as wire from "../wire.js";

const MAX_TOTAL_BYTES = 4 << 20;
const MAX_MESSAGES = 1000;

export interface Message {
  topic: string;
  value: string;
  messageId: string;
}

function bytesOf(values: { value?: string }[]): number {
  return values.reduce((sum, { value = "" }) => sum + Buffer.byteLength(value, "base64"), 0);
}

export class InlineValues {
  readonly steps = new Map<string, wire.Step>();
  readonly inbox: (Message & { arrival: number })[] = [];
  /** The signals that were sent to this task's uuid after it had asked. The next task may ask a different question. */
  readonly ownSignals = new Set<string>();
  /** For the values that end waits. */
  order: wire.StepOrder | undefined = "STEP_ORDER_SEQUENTIAL";
  /** Includes the names of open waits. */
  readonly #names = new Set<string>();
  /** By name, the last message that had arrived when its value was written. */
  readonly #arrivals = new Map<string, number>();
  #lastArrival = 0;
  #nextNumber = 0;

  reserve(name: string): void {
    if (!this.#names.has(name) && this.#names.size >= wire.MAX_STEPS)
      throw errorOf("invalid_argument", `too many steps: a task can have at most ${wire.MAX_STEPS} values`);
    this.#names.add(name);
  }

  fits(value: string | undefined): boolean {
    return bytesOf([{ value }]) <= wire.MAX_VALUE_BYTES && bytesOf([...this.steps.values(), { value }]) <= MAX_TOTAL_BYTES;
  }

  write(step: wire.Step, arrival = this.#lastArrival): void {
    this.reserve(step.name);
    if (!this.fits(step.value)) throw errorOf("invalid_argument", "a value can have 256 KiB, and all values of a task 4 MiB");
    if (step.source !== "pending") this.steps.delete(step.name);
    const isEarly = step.source === "signal" && !step.wasAwaited;
    const order = step.source === "worker" || step.source === "failure" ? step.order : this.order;
    const place = step.source !== "pending" && {
      number: this.#nextNumber++,
      order: isEarly ? ("STEP_ORDER_OPTIONAL" as const) : order,
    };
    this.steps.set(step.name, { ...step, ...place });
    this.#arrivals.set(step.name, arrival);
  }

  /** Whether a wait for the name has ended. */
  isOver(name: string): boolean {
    return this.steps.has(name) && !this.steps.get(name)?.isBackingOff;
  }

  isFinal(name: string): boolean {
    return this.steps.has(name) && this.steps.get(name)?.source !== "pending";
  }

  append(message: Message): void {
    if (bytesOf([message]) > wire.MAX_VALUE_BYTES) throw errorOf("invalid_argument", "a message can have at most 256 KiB");
    if (this.inbox.length >= MAX_MESSAGES || bytesOf([...this.inbox, message]) > MAX_TOTAL_BYTES)
      throw errorOf("resource_exhausted", "the task's inbox is full", { reason: "inbox_full" });
    this.inbox.push({ ...message, arrival: ++this.#lastArrival });
  }

  /** Gives the oldest matching message to one of the waits, unless it arrived after the value of `before`. */
  receive(waits: wire.Wait[], before = ""): void {
    for (const [index, { arrival, ...message }] of this.inbox.entries()) {
      if (arrival > (this.#arrivals.get(before) ?? Infinity)) return;
      const wait = waits.find(({ name, topic }) => topic === message.topic && !this.steps.has(name));
      if (!wait) continue;
      this.write({ ...message, name: wait.name, source: "message" });
      this.inbox.splice(index, 1);
      return;
    }
  }

  /** Returns the earliest alternative of a race. A message counts from its arrival. */
  winnerOf(waits: wire.Wait[]): wire.Step | undefined {
    const names = new Set(waits.map(({ name }) => name));
    const ended = () => [...this.steps.values()].filter(({ name }) => names.has(name) && this.isFinal(name));
    const message = () => ended().find(({ source }) => source === "message");
    const [first] = ended();
    if (first && !message()) this.receive(waits, first.name);
    return message() ?? first;
  }

  /** Passes what the handler has not read to the task that continues it. */
  handOver(next: InlineValues, readSignals: string[]): void {
    next.inbox.push(...this.inbox.splice(0));
    next.#lastArrival = this.#lastArrival;
    for (const step of this.steps.values())
      if (step.source === "signal" && !readSignals.includes(step.name) && !this.ownSignals.has(step.name))
        next.write({ ...step, wasAwaited: false }, this.#arrivals.get(step.name));
  }
}

/** The order in which a handler's concurrent operations return; see proto/step-order.md. */

import type * as wire from "../wire.js";

/** Marks the point at which a cancellation had reached all concurrent operations. */
export const BRANCHES = "cancellation/branches";
/** Saved by workers up to 0.7.0. It must not count as a value that a replay has yet to reach. */
export const UNPROTECTED = "cancellation/unprotected";

/** One call of the job, until it returns to the handler. */
export interface Operation {
  /** Without any, it precedes all other operations. */
  names: string[];
  isRace?: boolean;
}

/** An operation returns `at` the `number` of its value, unless that is a cancellation. */
export interface Position {
  operation: Operation;
  at: number;
  number: number;
}

export function numberOf(step: wire.Step): number {
  return Number(step.number ?? 0);
}

export class Order {
  /** Those in progress. */
  readonly operations = new Set<Operation>();
  readonly skipped = new Set<string>();
  hasBranches = false;
  /** All values up to this number are known. */
  horizon = -1;
  /** The highest known number. */
  latest = -1;
  /** Canceled operations return after the values up to this number. */
  cancelsAt = Infinity;
  readonly #values: ReadonlyMap<string, wire.Step>;
  readonly #reached: ReadonlySet<string>;
  readonly #numbers = new Set<number>();
  /** The values that a replay should reach, earliest last. */
  readonly #expected: wire.Step[] = [];

  constructor(values: ReadonlyMap<string, wire.Step>, reached: ReadonlySet<string>) {
    this.#values = values;
    this.#reached = reached;
  }

  record(steps: wire.Step[]): void {
    for (const step of steps.filter(({ source }) => source !== "pending")) {
      this.#numbers.add(numberOf(step));
      this.latest = Math.max(this.latest, numberOf(step));
      this.hasBranches ||= step.order === "STEP_ORDER_CONCURRENT";
      if (step.name === BRANCHES) this.cancelsAt = numberOf(step);
      if (step.order && step.order !== "STEP_ORDER_OPTIONAL" && !this.#reached.has(step.name)) this.#expected.push(step);
    }
    this.#expected.sort((a, b) => numberOf(b) - numberOf(a));
    this.advance(this.horizon);
  }

  advance(horizon: number): void {
    this.horizon = Math.max(this.horizon, horizon);
    while (this.#numbers.has(this.horizon + 1)) this.horizon++;
  }

  /** Returns `undefined` if the operation has no value yet, or keeps no order. */
  positionOf(operation: Operation): Position | undefined {
    const { names, isRace } = operation;
    const needed = isRace ? 1 : names.length;
    const steps = names.map((name) => this.#values.get(name)).filter((step) => step && step.source !== "pending") as wire.Step[];
    if (!this.operations.has(operation) || steps.length < needed) return undefined;

    const last = steps.sort((a, b) => numberOf(a) - numberOf(b))[needed - 1];
    if (last && !last.order) return undefined;
    const number = last ? numberOf(last) : -1;
    const isCanceled = steps.slice(0, needed).some(({ source }) => source === "canceled");
    return { operation, number, at: isCanceled ? Math.max(number, this.cancelsAt) : number };
  }

  /** The operation that returns next. It is never one that holds back a cancellation. */
  get head(): Position | undefined {
    let head: Position | undefined;
    for (const operation of this.operations) {
      const each = this.positionOf(operation);
      if (each && each.at < Infinity && (!head || (each.at - head.at || each.number - head.number) < 0)) head = each;
    }
    return head;
  }

  /** Whether this run has yet to reach a name with an earlier value. */
  expectsBefore(number: number): boolean {
    for (let step = this.#expected.at(-1); step; step = this.#expected.at(-1)) {
      if (!this.#reached.has(step.name)) return numberOf(step) < number;
      this.#expected.pop();
    }
    return false;
  }

  skipBefore(number: number): void {
    while (this.expectsBefore(number)) this.skipped.add((this.#expected.pop() as wire.Step).name);
  }
}

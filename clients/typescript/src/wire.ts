/** The protocol's messages in JSON, as far as they are used. 64-bit numbers come as texts, and what is 0 or empty is left out. */

export type Int64 = string | number;
export type Amounts = Record<string, Int64>;

/** The metadata key that names a task's function. */
export const FUNCTION = "function";
/** How many tasks a call takes or returns at most. */
export const MOST_AT_ONCE = 1000;
/** How long the server waits at a time. With one try's time on top, a link that went silent is left within 15 s. */
export const LONGEST_WAIT_MS = 8000;

export interface Backoff {
  initial?: Int64;
  cap?: Int64;
  factorPercent?: Int64;
  jitterPercent?: Int64;
}

export interface Progress {
  done?: Int64;
  total?: Int64;
  text?: string;
}

/** What a task and its submit have in common. */
interface Common {
  queue: string;
  payload?: string;
  priority?: Int64;
  notBefore?: Int64;
  uniqueKey?: string;
  metadata?: Record<string, string>;
  maxAttempts?: Int64;
  retryBackoff?: Backoff;
  keepResult?: boolean;
  run?: string;
  costs?: Amounts;
}

export interface Task extends Common {
  uuid: string;
  currentState?: string;
  autoTargetState?: string;
  submitTime?: Int64;
  updateTime?: Int64;
  attempt?: Int64;
  worker?: string;
  lastError?: string;
  progress?: Progress;
  used?: Amounts;
}

export interface Submit extends Common {
  uuid?: string;
  queueMaxAttempts?: boolean;
  queueRetryBackoff?: boolean;
  expiresIn?: Int64;
  uniqueMode?: string;
  after?: string[];
  before?: string[];
  ifPartFails?: string;
}

/** What came of a task. */
export interface Outcome {
  result?: string;
  resultMissing?: string;
}

export interface Found extends Outcome {
  task?: Task;
  isArchived?: boolean;
  isInFlight?: boolean;
}

export interface Part extends Outcome {
  uuid: string;
  state?: string;
  isOver?: boolean;
  lastError?: string;
}

export interface Complete extends Outcome {
  nextTask?: Submit;
  furtherTasks?: Submit[];
}

export interface Fail {
  message: string;
  retryAfter?: number;
  notTried?: boolean;
  pauseLimits?: readonly string[];
}

/** The time of so many nanoseconds since 1970; 0 is none. */
export function dateOf(nanoseconds: Int64 | undefined): Date | undefined {
  return Number(nanoseconds ?? 0) ? new Date(Number(BigInt(nanoseconds ?? 0) / 1_000_000n)) : undefined;
}

/** A `number` if that is exact. */
export function exact(value: Int64 = 0): number | bigint {
  return Number.isSafeInteger(Number(value)) ? Number(value) : BigInt(value);
}

export function numbers(amounts: Amounts = {}): Record<string, number> {
  return Object.fromEntries(Object.entries(amounts).map(([key, amount]) => [key, Number(amount)]));
}

/** Costs in whole numbers, rounded up. */
export function wholeUnits(name: string, units: Readonly<Record<string, number>>): Record<string, number> {
  const whole = Object.entries(units).map(([unit, amount]) => {
    if (typeof amount === "number" && amount >= 0 && amount < Infinity) return [unit, Math.ceil(amount)];
    throw new RangeError(`${name}.${unit}: must be a number of 0 or more, got ${amount}`);
  });
  return Object.fromEntries(whole);
}

/**
 * The JSON form of the protocol messages and fields that this client uses. 64-bit integers arrive as strings, and zero
 * or empty fields are omitted.
 */

export type Int64 = string | number;
export type Amounts = Record<string, Int64>;

/** The metadata key that names a task's function. */
export const FUNCTION = "function";
/** The stage of a task that was submitted without a state, unless the server has another default. */
export const DEFAULT_STATE = "submitted";
/** The maximum number of tasks in one request or response. */
export const MAX_BATCH = 1000;
/** The JSON size of the tasks in one worker operation. A larger one is rejected with the same code as for a full queue. */
export const MAX_SUBMIT_BYTES = 4 << 20;
/** The duration of one long poll. Together with the timeout of a try, it detects a dead connection within 15 s. */
export const MAX_WAIT_MS = 8000;
export const MAX_DELAY_S = 365 * 86_400;
/** The limits of a task's durable values. */
export const MAX_STEPS = 1000;
export const MAX_VALUE_BYTES = 256 << 10;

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

/** The fields that a task and its submit request share. */
interface Common {
  queue: string;
  currentState?: string;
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
  autoTargetState?: string;
  stage?: string;
  hasDefaultAttempts?: boolean;
  submitTime?: Int64;
  updateTime?: Int64;
  startBy?: Int64;
  attempt?: Int64;
  failedAttempts?: Int64;
  stepCount?: Int64;
  payloadOmitted?: boolean;
  isCanceling?: boolean;
  reportsHandler?: boolean;
  isReserved?: boolean;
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

/** The outcome of one submit in a `SubmitEach`. The task has no payload. */
export interface SubmitResult {
  task?: Task;
  existing?: boolean;
  warnings?: string[];
  code?: number;
  message?: string;
  reason?: string;
}

/** The result of a task, or the reason why it is missing. */
export interface Outcome {
  result?: string;
  resultMissing?: string;
}

export interface Found extends Outcome {
  task?: Task;
  status?: string;
  isArchived?: boolean;
  isInFlight?: boolean;
  errorDetails?: Partial<Fail["errorDetails"]>;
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
  readSignals?: { names: string[] };
  /** Sent as an update instead of the completion. */
  move?: Move;
}

export interface Move {
  newState: string;
  payload?: string;
  priority?: Int64;
  clearSteps?: boolean;
  readSignals?: { names: string[] };
}

export type Lease = Pick<Task, "uuid" | "attempt">;

/** `exceededTimeLimit` is the queue's time limit in seconds, if that has ended the attempt. */
export type LostLease = Lease & { exceededTimeLimit?: string };

/** The retry policy for a task that has none of its own. */
export interface Fallback {
  fallbackBackoff?: Backoff;
  fallbackMaxAttempts?: number;
}

export interface Release {
  hasBegun?: boolean;
  used?: Amounts;
  cause?: "RELEASE_CAUSE_UNKNOWN_FUNCTION" | "RELEASE_CAUSE_INVALID_ARGUMENTS";
  message?: string;
}

export interface Fail extends Fallback {
  used?: Amounts;
  message: string;
  retryAfter?: number;
  notTried?: boolean;
  pauseLimits?: readonly string[];
  failedStep?: string;
  errorDetails?: { errorType: string; location: string; stackTrace: string };
}

export type StepOrder = "STEP_ORDER_SEQUENTIAL" | "STEP_ORDER_CONCURRENT" | "STEP_ORDER_OPTIONAL";

export interface Step {
  name: string;
  value?: string;
  source: "worker" | "signal" | "message" | "child" | "timeout" | "failure" | "canceled" | "pending";
  number?: Int64;
  order?: StepOrder;
  time?: Int64;
  attempt?: Int64;
  failure?: StepFailure;
  isHandled?: boolean;
  isBackingOff?: boolean;
  wasAwaited?: boolean;
  messageId?: string;
  childUuid?: string;
  childOutcome?: string;
  childError?: string;
}

export interface StepFailure {
  errorType?: string;
  message?: string;
  count: Int64;
  hasPolicy?: boolean;
}

export interface StepRetry {
  maxAttempts: number;
  backoff?: Backoff;
}

export interface CaughtError {
  name: string;
  failure?: StepFailure;
  value?: string;
  fallbackMaxAttempts?: number;
}

export type OnCancel = "ON_CANCEL_DEFER" | "ON_CANCEL_STRICT" | undefined;

export interface BeginStep {
  name: string;
  onCancel: OnCancel;
  caught?: CaughtError[];
}

export interface SaveStep {
  name: string;
  value: string;
  failure?: StepFailure;
  retry?: StepRetry;
  isMarker?: boolean;
  hasDiverged?: boolean;
  isPublished?: boolean;
  replyTo?: string;
  order?: StepOrder;
}

export interface Suspend {
  waits: Wait[];
  waitForAll: boolean;
  caught?: CaughtError[];
  keepsLease?: boolean;
  order?: StepOrder;
  race?: string;
  poll?: { fromNumber: number };
  progress?: Progress;
}

export interface Wait {
  name: string;
  timeout?: number;
  child?: Submit;
  isSleep?: boolean;
  topic?: string;
  cancelChild?: string;
  onCancel?: OnCancel;
  hasOwnPriority?: boolean;
}

/** A worker's operation on a task. */
export interface Operation {
  kind: "complete" | "fail" | "release" | "extend" | "update" | "beginStep" | "saveStep" | "suspend";
  request: object;
  /** The idempotency key: a resent operation gets its original response. */
  key?: string;
}

/** The fields of the response to a successful worker operation. */
export interface Answer {
  warnings?: string[];
  steps?: Step[];
  suspended?: boolean;
  isReserved?: boolean;
  isCanceling?: boolean;
  /** The open waits, if the steps were loaded. */
  waits?: { name: string }[];
  state?: string;
  /** As in `LostLease`, but only in the response to a unary heartbeat. */
  exceededTimeLimit?: string;
}

/** The maximum that the server applies if the task's definition declares this one; 0 declares none. */
export function maxAttemptsOf({ maxAttempts, retryBackoff, hasDefaultAttempts }: Task, declared = 0): number {
  // Before cluster version 11, no task is marked.
  const isUnset = !Number(maxAttempts) && !retryBackoff;
  return ((hasDefaultAttempts || isUnset) && declared) || Number(maxAttempts) || Infinity;
}

/** Whether a failure of the running attempt makes the task dead. */
export function isLastAttempt(task: Task, fallbackMaxAttempts?: number): boolean {
  return Number(task.failedAttempts ?? 0) + 1 >= maxAttemptsOf(task, fallbackMaxAttempts);
}

/** Whether saving a step resets its task's count of failed attempts. */
export function isProgress({ failure, isMarker, hasDiverged }: SaveStep): boolean {
  return !(failure || isMarker || hasDiverged);
}

/** Converts nanoseconds since 1970 to a `Date`; 0 becomes `undefined`. */
export function dateOf(nanoseconds: Int64 | undefined): Date | undefined {
  if (typeof nanoseconds === "string" && nanoseconds.length > 7) return new Date(Number(nanoseconds.slice(0, -6)));
  return Number(nanoseconds ?? 0) ? new Date(Number(BigInt(nanoseconds ?? 0) / 1_000_000n)) : undefined;
}

/** Returns a `number` if that is exact, and a `bigint` otherwise. */
export function exact(value: Int64 = 0): number | bigint {
  return Number.isSafeInteger(Number(value)) ? Number(value) : BigInt(value);
}

export function numbers(amounts: Amounts | undefined): Record<string, number> {
  if (!amounts) return {};
  return Object.fromEntries(Object.entries(amounts).map(([key, amount]) => [key, Number(amount)]));
}

/** Validates costs and rounds them up to integers. */
export function wholeUnits(
  name: string,
  units: Readonly<Record<string, number>>,
  warn?: (message: string) => void,
): Record<string, number> {
  const whole = Object.entries(units).map(([unit, amount]) => {
    if (Number(amount) % 1 > 0)
      warn?.(`${name}.${unit}: fractions are rounded up; use a smaller unit, or round the amount yourself`);
    if (typeof amount === "number" && amount >= 0 && amount < Infinity) return [unit, Math.ceil(amount)];
    throw new RangeError(`${name}.${unit}: must be a non-negative number, got ${amount}`);
  });
  return Object.fromEntries(whole);
}

/** The errors that calls throw, and those that a handler throws to control retries. */

import { nonNegative, type Span } from "./duration.js";

const KINDS = Symbol.for("corndogs.kinds");

export const IS_INSTANCE: unique symbol = Symbol.for("corndogs.isInstance");

/** An error that can pass `instanceof` for further classes. */
export interface Matchable {
  [IS_INSTANCE]?: (of: { prototype: object; kind?: string }) => boolean;
}

/** Makes `instanceof` work even if an application loads this package twice, by `import` and by `require`. */
class BrandedError extends Error {
  /** @internal */
  static readonly kind: string = "Error";

  constructor(message?: string, options?: { cause?: unknown }) {
    super(message, options);
    const kinds: string[] = [];
    for (let each = new.target; each !== BrandedError; each = Object.getPrototypeOf(each)) kinds.push(each.kind);
    Object.defineProperty(this, KINDS, { value: kinds });
    Object.defineProperty(this, "name", { value: new.target.kind, writable: true, configurable: true });
  }

  /** @internal */
  static override [Symbol.hasInstance](value: unknown): boolean {
    // biome-ignore-start lint/complexity/noThisInStatic: it is the subclass that was asked for
    if ((value as Matchable | undefined)?.[IS_INSTANCE]?.(this) === true) return true;
    if (!Object.hasOwn(this, "kind")) return Function.prototype[Symbol.hasInstance].call(this, value);
    return (value as { [KINDS]?: string[] } | undefined)?.[KINDS]?.includes(this.kind) ?? false;
    // biome-ignore-end lint/complexity/noThisInStatic: see above
  }
}

/** A call failed. */
export class CorndogsError extends BrandedError {
  /** @internal */
  static override readonly kind: string = "CorndogsError";
  /** The code of the Connect protocol, such as `invalid_argument`. */
  readonly code: string;
  /** The machine-readable reason, such as `queue_full`, or `gateway` for a proxy's response. Default: the code. */
  readonly reason: string;

  constructor(message: string, code: string, options?: { cause?: unknown; reason?: string }) {
    super(message, options);
    this.code = code;
    this.reason = options?.reason || code;
  }
}

/** The server rejected the request; the message names the field and its constraint. */
export class InvalidArgument extends CorndogsError {
  /** @internal */
  static override readonly kind = "InvalidArgument";
}

/** A value doesn't match its schema, or wouldn't survive a JSON round trip. Nothing was sent. */
export class InvalidValue extends CorndogsError {
  /** @internal */
  static override readonly kind = "InvalidValue";

  constructor(message: string, options?: { cause?: unknown }) {
    super(message, "invalid_argument", options);
  }
}

/** Another task has the uuid. */
export class AlreadyExists extends CorndogsError {
  /** @internal */
  static override readonly kind = "AlreadyExists";
}

/** The server rejected the call because of the current state. Nothing was done. */
export class FailedPrecondition extends CorndogsError {
  /** @internal */
  static override readonly kind = "FailedPrecondition";
}

/** A queue or an inbox is full, or a message is too large. Nothing was done. */
export class ResourceExhausted extends CorndogsError {
  /** @internal */
  static override readonly kind = "ResourceExhausted";
}

/** Authentication failed: the token is missing or invalid. */
export class Unauthenticated extends CorndogsError {
  /** @internal */
  static override readonly kind = "Unauthenticated";
}

/** The caller is authenticated, but not authorized to make this call. */
export class PermissionDenied extends CorndogsError {
  /** @internal */
  static override readonly kind = "PermissionDenied";
}

/** No node responded within `retryFor`. The call may or may not have taken effect. */
export class Unavailable extends CorndogsError {
  /** @internal */
  static override readonly kind = "Unavailable";
}

/** The awaited task ended without completing. The message contains its last error. */
export class TaskFailed extends CorndogsError {
  /** @internal */
  static override readonly kind = "TaskFailed";
  /** `dead`, `canceled` or `expired`; empty if there is no such task. */
  readonly state: string;
  /** For a dead task, the name or class of its handler's last error, if the worker reported it. */
  declare readonly errorType: string | undefined;
  /** The stack trace of that error, in the worker. */
  declare readonly stackTrace: string | undefined;

  constructor(message: string, state: string, details: { errorType?: string; stackTrace?: string } = {}) {
    super(message, state ? "aborted" : "not_found");
    // Not enumerable, so that an application that serializes the error does not reveal them.
    Object.defineProperties(this, { errorType: { value: details.errorType }, stackTrace: { value: details.stackTrace } });
    this.state = state;
  }
}

/** The task completed, but its result was not stored; the message gives the reason. */
export class ResultMissing extends CorndogsError {
  /** @internal */
  static override readonly kind = "ResultMissing";

  constructor(message: string) {
    super(message, "not_found");
  }
}

/**
 * Thrown by a handler to fail the task permanently. The task moves to the state `dead` (the dead-letter queue), with
 * this message.
 */
export class Dead extends BrandedError {
  /** @internal */
  static override readonly kind: string = "Dead";
}

/** A `wait` without a default timed out. Uncaught, it makes the task dead, since a retry would get the same timeout. */
export class WaitTimeout extends Dead {
  /** @internal */
  static override readonly kind = "WaitTimeout";
}

/** A step has failed for the last time. Every replay throws it again. Uncaught, it makes the task dead. */
export class StepFailed extends Dead {
  /** @internal */
  static override readonly kind = "StepFailed";
  readonly step: string;
  /** The name or class of the step's last error. */
  readonly errorType: string;
  /** The number of times that the step has failed. */
  readonly count: number;
  /** A copy of that error, with its `name`, `message` and plain properties such as `code`, but without its class. */
  declare readonly cause: Error & Readonly<Record<string, unknown>>;

  constructor(step: string, errorType: string, count: number, cause: Error) {
    super(`step ${step} failed ${count === 1 ? "once" : `${count} times`}: ${errorType}: ${cause.message}`, { cause });
    this.step = step;
    this.errorType = errorType;
    this.count = count;
  }
}

/** The task was canceled, and its definition has `handlesCancel`. The handler can compensate inside `uncancelable`. */
export class Canceled extends BrandedError {
  /** @internal */
  static override readonly kind = "Canceled";
  /** From `callAll`: the outcome of each child. */
  outcomes: readonly PromiseSettledResult<unknown>[] = [];
}

/** A child task ended without completing, or lost its result. Uncaught, it makes the parent dead. */
export class ChildFailed extends Dead {
  /** @internal */
  static override readonly kind: string = "ChildFailed";
  /** The name under which the parent has submitted it. */
  readonly step: string;
  readonly uuid: string;
  /** `dead`, `canceled` or `expired`; `completed` in a {@link ChildResultMissing}. */
  readonly state: string;
  /** From `callAll`: the outcome of each child. */
  outcomes: readonly PromiseSettledResult<unknown>[] = [];

  constructor(message: string, uuid: string, state: string, step = "") {
    super(message);
    this.step = step;
    this.uuid = uuid;
    this.state = state;
  }
}

/** A child task completed, but its result could not be stored. */
export class ChildResultMissing extends ChildFailed {
  /** @internal */
  static override readonly kind = "ChildResultMissing";

  constructor(message: string, uuid: string, step = "") {
    super(message, uuid, "completed", step);
  }
}

/** Unwinds the handler of a suspended task. It is not a failure: rethrow it. The task stays suspended in any case. */
export class Suspended extends BrandedError {
  /** @internal */
  static override readonly kind: string = "Suspended";
}

/** Additional options of a {@link RetryAfter}. */
export interface RetryOptions {
  /** Limits to pause for this task's keys, for the same duration. Use this when a service responds with HTTP 429. */
  pause?: string | readonly string[];
  /** With `false`, the attempt doesn't count toward `maxAttempts`. */
  counts?: boolean;
  cause?: unknown;
}

/** Thrown by a handler to retry the task after this delay, instead of after its backoff. */
export class RetryAfter extends BrandedError {
  /** @internal */
  static override readonly kind = "RetryAfter";
  readonly delay: Span;
  readonly pause: readonly string[];
  readonly counts: boolean;

  constructor(delay: Span, message = "the handler requested a retry", options: RetryOptions = {}) {
    super(message, options);
    this.delay = nonNegative("RetryAfter", delay);
    this.pause = [options.pause ?? []].flat();
    this.counts = options.counts ?? true;
  }
}

/** Error code names, indexed by their gRPC numbers. */
export const CODES =
  `ok canceled unknown invalid_argument deadline_exceeded not_found already_exists permission_denied resource_exhausted
  failed_precondition aborted out_of_range unimplemented internal unavailable data_loss unauthenticated`.split(/\s+/);

/** Whether the call may succeed on another node. */
export function isRetryable(code: string): boolean {
  return ["unavailable", "unknown", "deadline_exceeded", "canceled"].includes(code);
}

const BY_CODE = new Map<string, typeof CorndogsError>([
  ["invalid_argument", InvalidArgument],
  ["already_exists", AlreadyExists],
  ["failed_precondition", FailedPrecondition],
  ["resource_exhausted", ResourceExhausted],
  ["unauthenticated", Unauthenticated],
  ["permission_denied", PermissionDenied],
  ["unavailable", Unavailable],
]);

/** The error for a code. */
export function errorOf(code: string, message: string, options?: { cause?: unknown; reason?: string }): CorndogsError {
  return new (BY_CODE.get(code) ?? CorndogsError)(message, code, options);
}

/** Describes any thrown value briefly, with its causes. */
export function describe(thrown: unknown, depth = 10): string {
  try {
    if (typeof thrown !== "object" || thrown === null) return String(thrown);
    const { name, message, cause, errors } = thrown as Partial<AggregateError>;
    let said = typeof message === "string" ? [name, message].filter(Boolean).join(": ") : JSON.stringify(thrown);
    if (depth === 0) return said;
    // Errors may reference each other in a cycle.
    if (Array.isArray(errors)) said += `: ${errors.map((each) => describe(each, depth >> 2)).join("; ")}`;
    return cause === undefined ? said : `${said}, caused by ${describe(cause, depth - 1)}`;
  } catch {
    return "an error that cannot be displayed";
  }
}

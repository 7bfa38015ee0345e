/** The errors that calls throw, and those by which a handler says what becomes of its task. */

import { milliseconds, type Span } from "./span.js";

const KINDS = Symbol.for("corndogs.kinds");

/** A program may have this package twice, by `import` and by `require`: `instanceof` holds across both. */
class Known extends Error {
  /** @internal */
  static readonly kind: string = "Error";

  constructor(message?: string, options?: { cause?: unknown }) {
    super(message, options);
    const kinds: string[] = [];
    for (let each = new.target; each !== Known; each = Object.getPrototypeOf(each)) kinds.push(each.kind);
    Object.defineProperty(this, KINDS, { value: kinds });
    Object.defineProperty(this, "name", { value: new.target.kind, writable: true, configurable: true });
  }

  /** @internal */
  static override [Symbol.hasInstance](value: unknown): boolean {
    // biome-ignore-start lint/complexity/noThisInStatic: it is the subclass that was asked for
    if (!Object.hasOwn(this, "kind")) return Function.prototype[Symbol.hasInstance].call(this, value);
    return (value as { [KINDS]?: string[] } | undefined)?.[KINDS]?.includes(this.kind) ?? false;
    // biome-ignore-end lint/complexity/noThisInStatic: see above
  }
}

/** A call has failed. */
export class CorndogsError extends Known {
  /** @internal */
  static override readonly kind: string = "CorndogsError";
  /** The code of the Connect protocol, such as `invalid_argument`. */
  readonly code: string;

  constructor(message: string, code: string, options?: { cause?: unknown }) {
    super(message, options);
    this.code = code;
  }
}

/** The server refuses the request; the message names the field and its limit. */
export class InvalidArgument extends CorndogsError {
  /** @internal */
  static override readonly kind = "InvalidArgument";
}

/** A value doesn't fit its schema, or would not arrive as what it is. Nothing was sent. */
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

/** The server refuses the call in the present state. Nothing was done. */
export class FailedPrecondition extends CorndogsError {
  /** @internal */
  static override readonly kind = "FailedPrecondition";
}

/** A queue is full, or a message is too large. Nothing was done. */
export class ResourceExhausted extends CorndogsError {
  /** @internal */
  static override readonly kind = "ResourceExhausted";
}

/** The token is missing, or wrong. */
export class Unauthenticated extends CorndogsError {
  /** @internal */
  static override readonly kind = "Unauthenticated";
}

/** The server knows who asks, and that caller may not do this. */
export class PermissionDenied extends CorndogsError {
  /** @internal */
  static override readonly kind = "PermissionDenied";
}

/** No node has answered within `retryFor`. The call may have been done or not. */
export class Unavailable extends CorndogsError {
  /** @internal */
  static override readonly kind = "Unavailable";
}

/** The task that somebody waits for is over without being completed. The message is its last error. */
export class TaskFailed extends CorndogsError {
  /** @internal */
  static override readonly kind = "TaskFailed";
  /** `dead`, `canceled` or `expired`; empty if there is no such task. */
  readonly state: string;

  constructor(message: string, state: string) {
    super(message, state ? "aborted" : "not_found");
    this.state = state;
  }
}

/** The task is completed, but its result was not kept; the message says why. */
export class ResultMissing extends CorndogsError {
  /** @internal */
  static override readonly kind = "ResultMissing";

  constructor(message: string) {
    super(message, "not_found");
  }
}

/** Thrown by a handler: no other attempt can help. The task goes to the state `dead`, with this message. */
export class Dead extends Known {
  /** @internal */
  static override readonly kind = "Dead";
}

/** What else a {@link RetryAfter} can say. */
export interface RetryOptions {
  /** Limits that give nobody with this task's keys a task for the same time: for a service that answers 429. */
  pause?: string | readonly string[];
  /** With `false`, no attempt is used up. */
  counts?: boolean;
  cause?: unknown;
}

/** Thrown by a handler: the task is tried again after this time, in place of its backoff. */
export class RetryAfter extends Known {
  /** @internal */
  static override readonly kind = "RetryAfter";
  readonly delay: Span;
  readonly pause: readonly string[];
  readonly counts: boolean;

  constructor(delay: Span, message = "the handler asked for another try", options: RetryOptions = {}) {
    super(message, options);
    this.delay = { milliseconds: milliseconds("RetryAfter", delay) };
    this.pause = [options.pause ?? []].flat();
    this.counts = options.counts ?? true;
  }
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
export function errorOf(code: string, message: string, options?: { cause?: unknown }): CorndogsError {
  return new (BY_CODE.get(code) ?? CorndogsError)(message, code, options);
}

/** Whatever was thrown in a few words, with its causes. */
export function describe(thrown: unknown, depth = 10): string {
  try {
    if (typeof thrown !== "object" || thrown === null) return String(thrown);
    const { name, message, cause, errors } = thrown as Partial<AggregateError>;
    let said = typeof message === "string" ? [name, message].filter(Boolean).join(": ") : JSON.stringify(thrown);
    if (depth === 0) return said;
    // Errors may name each other in a circle.
    if (Array.isArray(errors)) said += `: ${errors.map((each) => describe(each, depth >> 2)).join("; ")}`;
    return cause === undefined ? said : `${said}, caused by ${describe(cause, depth - 1)}`;
  } catch {
    return "an error that can't be shown";
  }
}

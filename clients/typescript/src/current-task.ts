/** Tracks the task whose handler is running the calling code. */

import type * as wire from "./wire.js";

/**
 * The key under which `corndogs-client/worker` stores its AsyncLocalStorage. It is global because an application may
 * load this package twice.
 */
export const CURRENT = Symbol.for("corndogs.current");

/** The part of a running attempt that submits and loggers use. */
export interface CurrentAttempt {
  readonly task: wire.Task;
  /** The submissions that the handler has built, but not passed to anything yet. */
  readonly unused: Set<object>;
  readonly hasReturned: boolean;
  /** Set if the worker captures task logs. */
  readonly log?: { write(record: string): void } | undefined;
}

/** Timers and connections that a handler created keep its context, but no longer belong to it once it has returned. */
export function currentAttempt(): CurrentAttempt | undefined {
  const attempt = (globalThis as { [CURRENT]?: { getStore(): CurrentAttempt | undefined } })[CURRENT]?.getStore();
  return attempt?.hasReturned ? undefined : attempt;
}

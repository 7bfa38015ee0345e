/** The fallback for servers that lack a capability. No other module matches error texts, probes or computes retry delays. */

import type { CorndogsError } from "./errors.js";
import * as wire from "./wire.js";

const DEFAULT_BACKOFF: wire.Backoff = { initial: 1, cap: 300 };
/** About a day, at one delivery per minute. */
const MAX_INVALID_DELIVERIES = 1500;
/** How long error details are omitted after a server was too old for them. */
const DETAILS_AGAIN_MS = 600_000;

const REASONS: [code: string, text: RegExp, reason: string][] = [
  ["failed_precondition", /^the lease is no longer valid/, "lease_lost"],
  ["failed_precondition", /cluster version/, "cluster_version"],
  ["resource_exhausted", /is full: max_waiting_per_group is/, "group_full"],
  ["resource_exhausted", /is full: max_waiting is/, "queue_full"],
  ["resource_exhausted", /^the (request: at most|command is) \d+ bytes/, "message_too_large"],
  ["already_exists", /is not the one with unique_key/, "unique_key_taken"],
  ["already_exists", /with uuid/, "uuid_taken"],
  ["invalid_argument", /unrecognized field name/, "unknown_field"],
];

export function reasonOf(code: string, message: string): string | undefined {
  return REASONS.find(([known, text]) => known === code && text.test(message))?.[2];
}

/** Whether a request was rejected because the server is too old to know one of its fields. */
export function isUnknownField(error: unknown, field: string): boolean {
  const { reason, message = "" } = (error ?? {}) as Partial<CorndogsError>;
  return reason === "unknown_field" && message.includes(`'${field}'`);
}

/** Returns the field that such a rejection names. */
export function unknownField({ message }: CorndogsError): string | undefined {
  return /'(\w+)'/.exec(message)?.[1];
}

/** Adapts one worker's operations. */
export class Legacy {
  #sendDetailsFrom = 0;
  #countsFailures: boolean | undefined;

  translate(operation: wire.Operation, capabilities: readonly string[]): wire.Operation {
    const { kind, task, request } = operation;
    if (kind === "release" && !capabilities.includes("release")) return { ...operation, ...releaseOf(task, request) };
    if (kind !== "fail" || capabilities.includes("retry_fallback")) return operation;
    const { fallbackBackoff, fallbackMaxAttempts, ...fail } = request as wire.Fail;
    // A task with a backoff probably comes from a client library, which omits the maximum only for unlimited attempts.
    const hasPolicy = Number(task.maxAttempts) > 0 || task.retryBackoff;
    if (!hasPolicy && !fail.notTried && wire.isLastAttempt(task, fallbackMaxAttempts)) fail.retryAfter = -1;
    else if (fallbackBackoff && !task.retryBackoff) fail.retryAfter ??= delayOf(this.#failuresOf(task), fallbackBackoff);
    if (performance.now() < this.#sendDetailsFrom) fail.errorDetails = undefined;
    return { ...operation, request: fail };
  }

  /** Returns a simpler form of a rejected operation, if one may succeed. A call can fail over to an older node. */
  downgrade(operation: wire.Operation, error: CorndogsError): wire.Operation | undefined {
    const mayBeOlder = ["unimplemented", "invalid_argument"].includes(error.code) || error.reason === "cluster_version";
    if (!mayBeOlder || !needsCapabilities(operation)) return undefined;
    if (isUnknownField(error, "errorDetails")) this.#sendDetailsFrom = performance.now() + DETAILS_AGAIN_MS;
    const older = this.translate(operation, []);
    if (JSON.stringify(older.request) !== JSON.stringify(operation.request)) return older;
    const { used, ...request } = older.request as wire.Fail;
    return used && { ...older, request };
  }

  /** Whether the server reports failed attempts, as it does since it has steps. The tasks don't show it: 0 is omitted. */
  async countsFailures(call: (method: string, request: object) => Promise<unknown>): Promise<boolean> {
    this.#countsFailures ??= await call("GetSteps", { uuid: crypto.randomUUID() }).then(
      () => true,
      ({ code, reason }) => {
        if (reason === "cluster_version") return true;
        // Any other failure reveals nothing about the server, so the next delivery probes again.
        return code === "unimplemented" && reason !== "gateway" ? false : undefined;
      },
    );
    return this.#countsFailures ?? false;
  }

  #failuresOf({ failedAttempts = 0, lastError, attempt }: wire.Task): number {
    return Number(failedAttempts) || (this.#countsFailures === false && lastError ? Number(attempt) - 1 : 0);
  }

  /** Infers whether a successful operation has made its task dead. */
  hasKilled(operation: wire.Operation): boolean {
    const { kind, task, request } = this.translate(operation, []);
    const { retryAfter = 0, notTried } = request as wire.Fail;
    return kind === "fail" && (retryAfter < 0 || (!notTried && wire.isLastAttempt(task)));
  }
}

export function needsCapabilities({ kind }: wire.Operation): boolean {
  return kind === "fail" || kind === "release";
}

function delayOf(failures: number, backoff: wire.Backoff): number {
  const { initial, cap, factorPercent = 200, jitterPercent = 0 } = backoff.initial ? backoff : DEFAULT_BACKOFF;
  const delay = Math.min(Number(initial) * (Number(factorPercent) / 100) ** failures, Number(cap) || wire.MAX_DELAY_S);
  return Math.ceil(delay * (1 - (Math.random() * Number(jitterPercent)) / 100));
}

function releaseOf(task: wire.Task, { hasBegun, used, cause, message }: wire.Release): Pick<wire.Operation, "kind" | "request"> {
  const { uuid, queue, attempt, costs, currentState, autoTargetState, priority } = task;
  const lease = { uuid, queue, attempt, currentState };
  const fail = (fields: Partial<wire.Fail>) => ({ kind: "fail" as const, request: { ...lease, message, ...fields } });
  if (cause === "RELEASE_CAUSE_INVALID_ARGUMENTS" && Number(attempt) >= MAX_INVALID_DELIVERIES) return fail({ retryAfter: -1 });
  // The delay grows so that tasks that no worker can run don't starve the others.
  if (cause) return fail({ notTried: true, retryAfter: Math.min(2 ** Math.max(Number(attempt) - 5, 0), 60) });
  if (costs || used) {
    // Only a failure can report usage to limits.
    const message = hasBegun ? "released unfinished" : "released before the handler started";
    return fail({ message, notTried: true, retryAfter: 1, used: hasBegun ? { ...costs, ...used } : {} });
  }
  // The claim has swapped the two states.
  const states = { newState: autoTargetState, autoTargetState: currentState };
  return { kind: "update", request: { ...lease, ...states, priority, timeout: -1 } };
}

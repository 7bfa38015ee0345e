/** Converts the server's responses to the public types. */

import { ResultMissing, TaskFailed } from "./errors.js";
import { parse } from "./json.js";
import { fromBase64 } from "./platform.js";
import { check } from "./schema.js";
import type { AnyDefinition } from "./types.js";
import * as wire from "./wire.js";

/** A snapshot of a task at the time of the server's response. */
export interface Task<Result = unknown> {
  readonly uuid: string;
  /** The name of its definition; empty if it has none. */
  readonly name: string;
  readonly queue: string;
  /** `submitted`, `submitted-working`, `completed`, `dead`, `canceled` or `expired`, unless custom states are used. */
  readonly state: string;
  /** The state in which it waits for its workers, or from which it was claimed if it is running, dead or finished. */
  readonly stage?: string;
  /** Its input as parsed JSON, or a string if the payload is not JSON. */
  readonly input: unknown;
  /** Set if `input` is missing only because the response was too large. A lookup returns it. */
  readonly inputOmitted?: boolean;
  /** The number of times it was delivered to a worker. */
  readonly attempt: number;
  /** The number of failures that count toward `maxAttempts`. */
  readonly failedAttempts: number;
  readonly maxAttempts: number;
  readonly priority: number | bigint;
  readonly submittedAt: Date;
  readonly updatedAt: Date;
  readonly notBefore: Date | undefined;
  readonly metadata: Readonly<Record<string, string>>;
  readonly unique: string | undefined;
  readonly run: string | undefined;
  readonly lastError: string | undefined;
  readonly progress: { readonly done: number; readonly total: number; readonly text: string } | undefined;
  readonly costs: Readonly<Record<string, number>>;
  readonly used: Readonly<Record<string, number>>;
  /** Exists only for type checking. */
  readonly "~result"?: Result;
}

/** Where a task is in its lifecycle. */
export type Status =
  "scheduled" | "blocked" | "waiting" | "running" | "retrying" | "suspended" | "dead" | "completed" | "canceled" | "expired";

/** A task that was looked up or listed. */
export interface FoundTask<Result = unknown> extends Task<Result> {
  readonly status?: Status;
}

/** What a submit returns. */
export interface SubmittedTask<Result = unknown> extends Task<Result> {
  /** No task was created, because this existing task has the unique key. */
  readonly existing: boolean;
}

/**
 * The outcome of a join's dependency. If it is not `ok`, reading `result` throws: {@link TaskFailed} if the part has not
 * completed, and {@link ResultMissing} if its result was not stored or has expired.
 */
export type Part<Result = unknown> = { readonly uuid: string; readonly state: string } & (
  | { readonly ok: true; readonly result: Result; readonly error?: undefined }
  | { readonly ok: false; readonly result: never; readonly error: string }
);

/** The status of a run (workflow). */
export interface Run {
  /** Whether the run has finished: no remaining task can still be processed. Dead tasks may remain. */
  readonly isOver: boolean;
  readonly isCanceled: boolean;
  readonly submitted: number;
  readonly completed: number;
  readonly canceled: number;
  readonly expired: number;
  /** Counts of its live tasks, including dead ones. */
  readonly live: readonly { readonly queue: string; readonly state: string; readonly count: number }[];
  /** Why the run can't continue without intervention. */
  readonly stuck: string | undefined;
}

export type RunResponse = Partial<Record<"submitted" | "completed" | "canceled" | "expired", wire.Int64>> & {
  isKnown?: boolean;
  isOver?: boolean;
  isCanceled?: boolean;
  lines?: { queue: string; state: string; live?: wire.Int64 }[];
  stuck?: string;
};

/** Decodes JSON, or else returns the text: a person's answer or a payload from the command line may not be JSON. */
export function jsonOrText(base64: string | undefined): unknown {
  if (!base64) return undefined;
  const text = fromBase64(base64);
  try {
    return parse(text);
  } catch {
    return text;
  }
}

export function taskOf<Result>(task: wire.Task): Task<Result> {
  const { progress } = task;
  return {
    uuid: task.uuid,
    name: task.metadata?.[wire.FUNCTION] ?? "",
    queue: task.queue,
    state: task.currentState ?? "",
    stage: task.stage,
    input: jsonOrText(task.payload),
    ...(task.payloadOmitted && { inputOmitted: true }),
    attempt: Number(task.attempt ?? 0),
    failedAttempts: Number(task.failedAttempts ?? 0),
    maxAttempts: Number(task.maxAttempts ?? 0) || Infinity,
    priority: wire.exact(task.priority),
    submittedAt: wire.dateOf(task.submitTime) ?? new Date(0),
    updatedAt: wire.dateOf(task.updateTime) ?? new Date(0),
    notBefore: wire.dateOf(task.notBefore),
    metadata: task.metadata ?? {},
    unique: task.uniqueKey,
    run: task.run,
    lastError: task.lastError,
    progress: progress && { done: Number(progress.done ?? 0), total: Number(progress.total ?? 0), text: progress.text ?? "" },
    costs: wire.numbers(task.costs),
    used: wire.numbers(task.used),
  };
}

function decode(result: string | undefined, of: AnyDefinition | undefined): Promise<unknown> {
  return check(of?.options.output, jsonOrText(result), `the result of ${of?.name}`);
}

/** Whether the task has finished, is dead, or doesn't exist. */
export function isOver({ task, isArchived, isInFlight }: wire.Found): boolean {
  return !task || isArchived === true || (task.currentState === "dead" && !isInFlight);
}

/** Only a dead task ended because of its last error. */
function failureText(state: string, lastError: string | undefined): string {
  if (!lastError) return `the task is ${state}`;
  return state === "dead" ? lastError : `the task is ${state}; an earlier attempt failed: ${lastError}`;
}

/** Returns the result of a finished task. */
export function resultOf(
  { task, result, resultMissing, errorDetails }: wire.Found,
  of: AnyDefinition | undefined,
): Promise<unknown> {
  if (!task) throw new TaskFailed("task not found: the uuid is unknown, or the task is no longer retained", "");
  const state = task.currentState ?? "";
  if (state !== "completed") throw new TaskFailed(failureText(state, task.lastError), state, errorDetails);
  if (resultMissing) throw new ResultMissing(resultMissing);
  if (!task.keepResult)
    throw new ResultMissing("the task completed, but no result was stored; give it an `output` schema or `keepResult: true`");
  return decode(result, of);
}

export async function partOf(part: wire.Part, of: AnyDefinition | undefined): Promise<Part> {
  const { uuid, state = "" } = part;
  const error = state === "completed" ? part.resultMissing : failureText(state || "gone", part.lastError);
  if (!error) return { uuid, state, ok: true, result: await decode(part.result, of) };
  const get = () => {
    const message = `the part ${uuid} has no result: ${error}`;
    throw state === "completed" ? new ResultMissing(message) : new TaskFailed(message, state);
  };
  // It isn't enumerable, so that the part can be logged and serialized.
  return Object.defineProperty({ uuid, state, ok: false, error }, "result", { get }) as Part;
}

export function runOf(run: RunResponse): Run {
  return {
    isOver: run.isOver ?? false,
    isCanceled: run.isCanceled ?? false,
    submitted: Number(run.submitted ?? 0),
    completed: Number(run.completed ?? 0),
    canceled: Number(run.canceled ?? 0),
    expired: Number(run.expired ?? 0),
    live: (run.lines ?? []).map(({ queue, state, live }) => ({ queue, state, count: Number(live ?? 0) })),
    stuck: run.stuck,
  };
}

/**
 * The messages between the application's thread, which runs the handlers, and the link thread, which owns the
 * connection and the leases.
 */

import type { Settings } from "../settings.js";
import * as wire from "../wire.js";

/** The startup parameters of the link thread. */
export interface Setup {
  settings: Settings;
  queues: string[];
  /** Unset for the server's default state. */
  state: string | undefined;
  queueWeights: Record<string, number> | undefined;
  name: string;
  concurrency: number;
  maxAbandoned: number | undefined;
  prefetch: number | "auto";
  leaseS: number;
  graceMs: number;
  /** Identifies the worker object in the list of connected workers. */
  instance: string;
  largestBatch: number;
  /** Whether SIGTERM and Ctrl-C stop the worker. */
  handlesSignals: boolean;
  healthAddress: { port: number; host?: string } | undefined;
  /** The memory of the worker's `Vitals`. */
  vitals?: SharedArrayBuffer;
  /** Unset if task logs are off. */
  logs: LogSetup | undefined;
}

export interface LogSetup {
  keepsAll: boolean;
  /** In shared memory: the size of the output that the link thread has not received yet. */
  backlog: Int32Array;
}

/** Lines that a handler has logged. */
export interface Output {
  kind: "output";
  id: number;
  task: Pick<wire.Task, "uuid" | "attempt">;
  text: string;
  /** The size of the gap before the text. */
  omittedBytes: number;
}

/** Includes the overhead of a message. */
export function backlogOf(text: string): number {
  return text.length + 256;
}

/**
 * A task's place in memory that both threads share. It contains the deadline for starting, on the clock of {@link now}.
 * The first thread to reset it to 0 wins: the application starts the task, or the link withdraws it.
 * The next two numbers are the handler's start time in microseconds, and its function's maximum attempts.
 * The last is the deadline by which an automatically prefetched task needs a slot, or 0.
 */
export interface Cell {
  cells: BigInt64Array;
  index: number;
}

export const CELL_LENGTH = 4;
/** An automatically prefetched task is released if it gets no slot within this time. */
export const SLOT_WAIT_MS = 500;

export interface HeldTask extends Cell {
  id: number;
  task: wire.Task;
}

/** An operation on a task's durable values. */
export type StepOperation =
  | { kind: "load" }
  | ({ kind: "beginStep" } & wire.BeginStep)
  | ({ kind: "saveStep" } & wire.SaveStep)
  | ({ kind: "suspend" } & wire.Suspend);

/** A `CorndogsError` in a form that can be passed between threads. */
export interface Refusal {
  code: string;
  message: string;
  reason?: string;
}

/** Has at most one of the first three fields. Without any, the task is released unfinished. */
export interface Outcome {
  complete?: wire.Complete;
  fail?: wire.Fail;
  release?: wire.Release;
  /** Whether the server archives the completion as a cancellation. */
  isCanceled?: boolean;
}

/** Claimed tasks, with consecutive ids. */
export interface Delivery {
  kind: "tasks";
  firstId: number;
  tasks: wire.Task[];
  /** Unset if they are those of the previous delivery. */
  cells: BigInt64Array | undefined;
  firstIndex: number;
  isOrdered: boolean;
}

export interface Abort {
  kind: "abort";
  id: number;
  why: string;
  name?: string;
  /** Unset if the server may still consider the attempt running. */
  hasEnded?: boolean;
}

export interface AbandonedCounts {
  count: number;
  occupiedSlots: number;
}

export type StepAnswer = wire.Answer & { refusal?: Refusal };

export type ToProgram =
  | Delivery
  | Abort
  | { kind: "canceling"; id: number }
  | { kind: "ping" }
  | { kind: "answer"; call: number; answer: StepAnswer }
  | { kind: "dead"; task: wire.Task }
  | { kind: "log"; level: "info" | "warn" | "error"; message: string }
  | { kind: "stopping" }
  | { kind: "ended"; bySignal: boolean; isFollowing: boolean; graceLeftMs: number; refusal?: Refusal }
  /** A detached thread has no more handlers to follow. */
  | { kind: "idle" };

export type ToLink =
  | Output
  /** `demand` is the number of tasks that the slots want since the start. */
  | { kind: "end"; outcomes: (Outcome & { id: number })[]; fallback?: wire.Fallback; demand?: number; endedAt?: number }
  | { kind: "limit"; ids: number[]; limitMs: number; fallback?: wire.Fallback }
  | { kind: "report"; id: number; report: { progress: wire.Progress } | { used: wire.Amounts } }
  | { kind: "start"; ids: number[]; call: number; maxAttempts: number }
  /** `ids` are the newly abandoned tasks. */
  | { kind: "abandoned"; ids: number[]; counts: AbandonedCounts }
  | { kind: "detach" }
  | { kind: "pong" }
  | { kind: "step"; id: number; call: number; task: wire.Task; operation: StepOperation }
  | { kind: "stop"; hurry: boolean }
  | { kind: "signal" };

export const SIGNALS = ["SIGTERM", "SIGINT"] as const;

/** A terminal signals the whole process group, and wrappers such as tsx forward that signal again. */
export const DUPLICATE_SIGNAL_MS = 1000;

/** How long a handler may clean up after its signal was aborted. */
export const CLEAN_UP_MS = 5000;

/** For this long after a suspension or a silence, arriving tasks may have been sent before it. */
export const AFTER_STALL_MS = 1000;

/** Bounds both the tasks in all slots and the prefetched ones, and so the memory of a worker. */
export const MAX_HELD = 10_000;

/** Returns milliseconds on a monotonic clock that all threads share. */
export function now(): number {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds * 1000 + nanoseconds / 1e6;
}

/** Takes a task atomically. Returns its deadline, or 0 if it was already taken. */
export function take({ cells, index }: Cell): number {
  return Number(Atomics.exchange(cells, index, 0n));
}

export function slotDeadline({ cells, index }: Cell): number {
  return Number(Atomics.load(cells, index + 3)) || Infinity;
}

export function setSlotDeadline({ cells, index }: Cell, time: number): void {
  Atomics.store(cells, index + 3, BigInt(Math.floor(time)));
}

/** Tells the link thread that a handler starts, without a message. */
export function recordStart({ cells, index }: Cell, maxAttempts = 0): void {
  Atomics.store(cells, index + 2, BigInt(maxAttempts));
  Atomics.store(cells, index + 1, BigInt(Math.floor(now() * 1000)));
}

export function nameOf({ metadata, uuid }: wire.Task): string {
  return `${metadata?.[wire.FUNCTION] ?? "task"} ${uuid}`;
}

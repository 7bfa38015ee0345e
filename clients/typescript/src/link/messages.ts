/**
 * The messages between the application's thread, which runs the handlers, and the link thread, which owns the
 * connection and the leases.
 */

import type { Settings } from "../settings.js";
import type * as wire from "../wire.js";

/** The startup parameters of the link thread. */
export interface Setup {
  settings: Settings;
  queues: string[];
  name: string;
  concurrency: number;
  prefetch: number;
  leaseS: number;
  graceMs: number;
  /** Identifies the worker object in the list of connected workers. */
  instance: string;
  batches: BatchRule[];
  /** Whether the worker has no handlers for single tasks. */
  hasOnlyBatches: boolean;
  /** Whether SIGTERM and Ctrl-C stop the worker. */
  handlesSignals: boolean;
  cells: OfferCells;
}

/**
 * Memory that both threads share, with one cell per slot. Prefetched tasks of a worker without batch handlers have
 * cells too: they wait in the application's thread, which can then start them without a round trip.
 */
export interface OfferCells {
  /** The id of each offer. The first thread to reset it to 0 wins: the application starts it, or the link withdraws it. */
  ids: Int32Array;
  /** The deadline for starting each offer, on the clock of {@link now}. */
  deadlines: BigInt64Array;
}

/** Which tasks a batch handler receives together. */
export interface BatchRule {
  names: string[];
  /** The queue whose tasks it receives even if they name no function. */
  queue: string | undefined;
  size: number;
  lingerMs: number;
}

/** An operation on a task's durable values. */
export type StepOperation =
  | { kind: "load" }
  | { kind: "saveStep"; name: string; value: string }
  | { kind: "suspend"; waits: wire.Wait[]; waitForAll: boolean };

/** A `CorndogsError` in a form that can be passed between threads. */
export interface Refusal {
  code: string;
  message: string;
}

/** The outcome that a handler requests for its task. */
export type HandlerOutcome = { complete: wire.Complete } | { fail: wire.Fail };

export interface Offer {
  kind: "offer";
  id: number;
  slot: number;
  /** More than one only for a batch handler. Other messages identify a task by its index here. */
  tasks: wire.Task[];
}

export type ToProgram =
  | Offer
  | { kind: "abort"; id: number; index: number; why: string; name?: string }
  /** The offer was withdrawn, or its handler was abandoned. */
  | { kind: "drop"; id: number }
  | { kind: "answer"; call: number; answer: wire.Answer | Refusal }
  | { kind: "dead"; task: wire.Task }
  | { kind: "log"; level: "info" | "warn" | "error"; message: string }
  | { kind: "stopping" }
  | { kind: "ended"; bySignal: boolean; refusal?: Refusal };

export type ToLink =
  /** Frees the slot. A task without an outcome is released. */
  | { kind: "end"; id: number; endings: (HandlerOutcome | undefined)[] }
  | { kind: "limit"; id: number; limitMs: number }
  | { kind: "progress"; id: number; index: number; progress: wire.Progress }
  | { kind: "used"; id: number; index: number; used: Record<string, number> }
  | { kind: "step"; id: number; call: number; task: wire.Task; operation: StepOperation }
  | { kind: "stop"; hurry: boolean }
  | { kind: "signal" };

export const SIGNALS = ["SIGTERM", "SIGINT"] as const;

/** A terminal signals the whole process group, and wrappers such as tsx forward that signal again. */
export const DUPLICATE_SIGNAL_MS = 1000;

/** How long a handler may clean up after its signal was aborted. */
export const CLEAN_UP_MS = 5000;

/** Bounds the memory of a worker with many slots, large batches or a large buffer. */
export const MAX_HELD = 10_000;

/** Returns milliseconds on a monotonic clock that all threads share. */
export function now(): number {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds * 1000 + nanoseconds / 1e6;
}

export function createCells(count: number): OfferCells {
  return {
    ids: new Int32Array(new SharedArrayBuffer(4 * count)),
    deadlines: new BigInt64Array(new SharedArrayBuffer(8 * count)),
  };
}

/** Takes an offer atomically, unless the other thread already has. */
export function take({ ids }: OfferCells, { slot, id }: { slot: number; id: number }): boolean {
  return Atomics.compareExchange(ids, slot, id, 0) === id;
}

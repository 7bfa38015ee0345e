/** What the program's thread, where handlers run, and the link's thread, which has the connection and the leases, tell each other. */

import type { Settings } from "../settings.js";
import type * as wire from "../wire.js";

/** What the link's thread is started with. */
export interface Setup {
  settings: Settings;
  queues: string[];
  name: string;
  concurrency: number;
  leaseS: number;
  graceMs: number;
  /** Whether SIGTERM and Ctrl-C stop the worker. */
  hearsSignals: boolean;
  /**
   * One cell for each slot, shared by both threads. It holds the id of a task that is offered. Whoever sets it to 0 decides: the program
   * begins the task, or the link takes it back.
   */
  offers: Int32Array;
}

/** How a handler wants its task to end. */
export type Ending = { complete: wire.Complete } | { fail: wire.Fail };

export interface Offer {
  kind: "offer";
  id: number;
  slot: number;
  /** By {@link now}. It must not begin later. */
  beginBy: number;
  task: wire.Task;
}

export type ToProgram =
  | Offer
  | { kind: "abort"; id: number; why: string }
  | { kind: "log"; level: "info" | "warn" | "error"; message: string }
  | { kind: "stopping" }
  | { kind: "ended"; bySignal: boolean; refusal?: { code: string; message: string } };

export type ToLink =
  /** Without an ending, the task goes back as it was. The slot is free unless the handler `goesOn`. */
  | { kind: "end"; id: number; ending?: Ending; goesOn?: boolean }
  | { kind: "progress"; id: number; progress: wire.Progress }
  | { kind: "used"; id: number; used: Record<string, number> }
  | { kind: "stop"; hurry: boolean }
  | { kind: "signal" };

export const SIGNALS = ["SIGTERM", "SIGINT"] as const;

/** How long a handler may clean up after its signal was aborted. */
export const CLEAN_UP_MS = 5000;

/** Milliseconds by a clock that all threads share, and that nobody sets. */
export function now(): number {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds * 1000 + nanoseconds / 1e6;
}

/** Takes an offer, unless the other thread has. */
export function take(offers: Int32Array, { slot, id }: { slot: number; id: number }): boolean {
  return Atomics.compareExchange(offers, slot, id, 0) === id;
}

/** A worker's health, and the HTTP endpoint that reports it to probes. */

import type { Server } from "node:http";
import { describe, errorOf } from "../errors.js";
import { now } from "./messages.js";

/** How long the event loop may be blocked. */
const STUCK_MS = 30_000;
export const PULSE_MS = 500;
export const NOT_RUNNING = "the worker is not running";

const [PULSE, OCCUPIED, UNHEALTHY] = [0, 1, 2];

/** The state of the application's thread, in memory that the link thread can read while that thread is blocked. */
export class Vitals {
  readonly memory: SharedArrayBuffer;
  readonly #cells: BigInt64Array;
  readonly #concurrency: number;

  constructor(concurrency: number, memory = new SharedArrayBuffer(24)) {
    this.memory = memory;
    this.#cells = new BigInt64Array(memory);
    this.#concurrency = concurrency;
  }

  pulse(): void {
    Atomics.store(this.#cells, PULSE, BigInt(Math.floor(now())));
  }

  /** Abandoned handlers may hold the application's pool, so all count unless it has set the number that it tolerates. */
  setAbandoned({ count, occupiedSlots }: { count: number; occupiedSlots: number }, tolerated = 0): void {
    Atomics.store(this.#cells, OCCUPIED, BigInt(occupiedSlots));
    Atomics.store(this.#cells, UNHEALTHY, BigInt(count - tolerated));
  }

  problem(time = now()): string | undefined {
    const blockedMs = time - Number(Atomics.load(this.#cells, PULSE));
    if (blockedMs > STUCK_MS + PULSE_MS) return `the event loop has been blocked for ${Math.floor(blockedMs / 1000)} s`;
    if (Atomics.load(this.#cells, UNHEALTHY) < this.#concurrency) return undefined;
    if (Atomics.load(this.#cells, OCCUPIED) < this.#concurrency)
      return `the worker has at least as many abandoned handlers as slots (${this.#concurrency})`;
    return `all ${this.#concurrency} slots are occupied by handlers whose attempts have ended`;
  }
}

/** Responds to every request with 200 or 503. Without a host, it listens on all interfaces. */
export function serveHealth(address: { port: number; host?: string }, problemOf: () => string | undefined): Promise<Server> {
  // An import of this module would also load the code of `fetch`, which doubles the time to import the worker.
  const server = process.getBuiltinModule("node:http").createServer((_, response) => {
    const problem = problemOf();
    response.writeHead(problem ? 503 : 200, { "content-type": "text/plain; charset=utf-8", connection: "close" });
    response.end(`${problem ?? "ok"}\n`);
  });
  return new Promise((resolve, reject) => {
    server.listen(address, () => resolve(server));
    server.on("error", (cause: NodeJS.ErrnoException) => {
      const why = cause.code === "EADDRINUSE" ? "it is already in use; give each worker its own port" : describe(cause);
      reject(errorOf("failed_precondition", `healthPort: cannot listen on port ${address.port}: ${why}`));
    });
  });
}

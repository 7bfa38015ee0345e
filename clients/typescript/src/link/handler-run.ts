/** Tells the server when a handler starts, and when one ends that has outlived its attempt. */

import { Latch, sleep } from "../abort.js";
import type { CorndogsError } from "../errors.js";
import { type Cell, now } from "./messages.js";
import type { Reply } from "./stream.js";

/** The states of a handler, with the numbers of the protocol. */
export const [WAITING, STARTING, RUNNING, ENDED] = [0, 1, 2, 3];

/** A task that waits or runs for longer is reported before its first heartbeat. */
const RECEIPT_MS = 500;
const FIRST_PAUSE_MS = 50;
const MAX_PAUSE_MS = 2000;
/** The server holds a handler's keys for at most this long after its attempt. */
const MAX_HOLD_MS = 600_000;
const END_RETRY_MS = 60_000;
/** How long a handler's keys stay held after its process has exited. */
const EXIT_HOLD_S = 3;

export function isLeaseLost(error: CorndogsError | undefined): boolean {
  return error?.code === "not_found" || (error?.code === "failed_precondition" && error.reason !== "cluster_version");
}

export class HandlerRun {
  /** Whether the handler has exceeded its time limit. */
  isOverdue = false;
  isAbandoned = false;
  /** Whether the handler has run for so long after its attempt that nothing waits for it. */
  hasOutlivedHold = false;
  /** A suspended handler only unwinds, so the next attempt doesn't wait for it. */
  isSuspending = false;
  /** A start may be committed without a response, so the lease doesn't expire locally meanwhile. */
  isConfirming = false;
  readonly #cell: Cell;
  readonly #leaseMs: number;
  readonly #extend: (fields: object, until: number) => Promise<Reply>;
  readonly #arrivedAt = now();
  #endedAt = 0;
  #wakeUp: Latch | undefined;
  /** Exists once the process may exit, and is set once the server has been told. */
  #shortened: Latch | undefined;
  #receipt = -1;

  constructor(cell: Cell, leaseS: number, extend: (fields: object, until: number) => Promise<Reply>) {
    this.#cell = cell;
    this.#leaseMs = leaseS * 1000;
    this.#extend = extend;
  }

  /** 0 until the handler starts. */
  get beganAt(): number {
    return Number(Atomics.load(this.#cell.cells, this.#cell.index + 1)) / 1000;
  }

  get state(): number {
    return this.#endedAt ? ENDED : this.beganAt ? RUNNING : WAITING;
  }

  report(state = this.state): object {
    const { beganAt } = this;
    const runTimeUs = beganAt && Math.max(Math.ceil(((this.#endedAt || now()) - beganAt) * 1000), 1);
    if (state === ENDED) return { state, runTimeUs };
    return { state, runTimeUs, fallbackMaxAttempts: Number(Atomics.load(this.#cell.cells, this.#cell.index + 2)) };
  }

  /** Records that the handler has returned, or will never start. */
  end(time = now()): void {
    this.#endedAt ||= time;
    this.#wakeUp?.set();
  }

  /** Returns the time from which the lease counts, or `undefined` if the task is lost or withdrawn. */
  async confirmStart(fallbackMaxAttempts: number, runningAttempt: () => number): Promise<number | undefined> {
    this.#receipt = ENDED;
    for (let pauseMs = FIRST_PAUSE_MS; !this.#endedAt; pauseMs = Math.min(2 * pauseMs, MAX_PAUSE_MS, this.#leaseMs / 3)) {
      const [asked, handler] = [now(), { state: STARTING, fallbackMaxAttempts, runningAttempt: runningAttempt() }];
      const { error, isReserved } = await this.#extend({ handler }, asked + this.#leaseMs);
      if (isLeaseLost(error) || error?.code === "permission_denied") break;
      if (!error && !isReserved && now() - asked < (this.#leaseMs * 2) / 3) return asked;
      await sleep(pauseMs);
    }
    return undefined;
  }

  /** Reports once that the task has arrived, and once that it has started. */
  sendReceipt(time: number): void {
    const { state } = this;
    if (state <= this.#receipt || state === ENDED || time - (this.beganAt || this.#arrivedAt) < RECEIPT_MS) return;
    this.#receipt = state;
    void this.#extend({ handler: this.report(), onlyHandler: true }, time + this.#leaseMs);
  }

  /** Makes `follow` renew only briefly from now on. Resolves after its first such renewal, or its last report. */
  shortenHold(): Promise<void> {
    if (!this.#shortened) this.#wakeUp?.set();
    this.#shortened ??= new Latch();
    return this.#shortened.promise;
  }

  /** Keeps the lease, or the keys that the server holds instead, until the handler has ended. */
  async follow(onLost: () => void): Promise<void> {
    for (let giveUpAt = Infinity; !this.#endedAt && now() < giveUpAt;) {
      this.#wakeUp = new Latch();
      const shortened = this.#shortened;
      const holdMs = shortened ? EXIT_HOLD_S * 1000 : this.#leaseMs;
      const next = sleep(holdMs / 3);
      const { error } = await this.#extend({ handler: this.report(), timeout: holdMs / 1000 }, now() + holdMs);
      shortened?.set();
      if (isLeaseLost(error)) onLost();
      if (isLeaseLost(error) || this.isOverdue || shortened) giveUpAt = Math.min(giveUpAt, now() + MAX_HOLD_MS);
      await Promise.race([next, this.#wakeUp.promise]);
    }
    this.hasOutlivedHold = !this.#endedAt;
    await this.#extend({ handler: this.report(ENDED), onlyHandler: true }, now() + END_RETRY_MS);
    this.#shortened?.set();
  }
}

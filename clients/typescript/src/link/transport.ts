/** Types shared by the two transports: the stream and unary calls. */

import type { CorndogsError } from "../errors.js";
import type * as wire from "../wire.js";
import type { Lease } from "./channel.js";

/** A worker's operation on a task. */
export interface Operation {
  kind: "complete" | "fail" | "extend" | "update" | "saveStep" | "suspend";
  request: object;
  /** The idempotency key: a resent operation gets its original response. */
  key?: string;
  /** Receives the response if the operation succeeds. */
  onAnswer(answer: wire.Answer): void;
}

/** Why an operation failed, or `undefined` if it succeeded. The code `unavailable` means that it timed out. */
export type Rejection = CorndogsError | undefined;

/** The component that holds the received tasks. */
export interface Holder {
  /** Returns how many tasks could start now. */
  freeSlots(): number;
  /** Returns the leases that the server may attribute to this worker. */
  leases(): Lease[];
  /** Accepts a task. `isLate` means that its lease may have started long ago. */
  take(task: wire.Task, isLate: boolean): void;
  lose(lease: Lease): void;
}

/** A one-time event. */
export class Latch {
  isSet = false;
  #resolve = () => {};
  readonly promise = new Promise<void>((resolve) => {
    this.#resolve = resolve;
  });

  set(): void {
    this.isSet = true;
    this.#resolve();
  }
}

/** The timeout of one try of a step's function, which the steps inside it share. */

import { onAbort } from "../abort.js";
import { MAX_TIMER_MS } from "../duration.js";

export class StepTimeout {
  /** Aborted by the timeout, or together with the attempt. */
  readonly signal: AbortSignal;
  /** Set once the timeout has passed. */
  error: Error | undefined;
  readonly #expiry: Promise<never>;
  #timer: NodeJS.Timeout | undefined;

  constructor(ms: number, attempt: AbortSignal) {
    const aborter = new AbortController();
    this.signal = aborter.signal;
    onAbort(attempt, () => aborter.abort(attempt.reason));
    this.#expiry = new Promise((_, reject) => {
      const expire = () => {
        this.error = new DOMException(`the step has exceeded its timeout of ${ms / 1000} s`, "TimeoutError");
        reject(this.error);
        aborter.abort(this.error);
      };
      this.#timer = setTimeout(expire, Math.min(ms, MAX_TIMER_MS));
    });
  }

  /** Abandons the work when the timeout passes. */
  limit(work: Promise<unknown>): Promise<unknown> {
    return Promise.race([this.#expiry, work]);
  }

  clear(): void {
    clearTimeout(this.#timer);
  }
}

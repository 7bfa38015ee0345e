/** Reports a handler that a worker would have stopped. A debugger's pause must not fail a test, so it only warns. */

import { now, type StepOperation } from "../link/messages.js";
import type * as wire from "../wire.js";
import type { Registration } from "../worker/registry.js";

export class InlineTimeLimit {
  readonly #registration: Registration;
  readonly #warn: (message: string) => void;
  #startedAt = now();

  constructor(registration: Registration, warn: (message: string) => void) {
    this.#registration = registration;
    this.#warn = warn;
  }

  check(): void {
    const { definition, timeLimitMs = Infinity } = this.#registration;
    if (now() - this.#startedAt > timeLimitMs)
      this.#warn(`${definition.name} exceeded its time limit of ${timeLimitMs / 1000} s, which only a worker enforces`);
  }

  /** A saved step or a suspension restarts the time. */
  async during({ kind }: StepOperation, perform: () => Promise<wire.Answer>): Promise<wire.Answer> {
    this.check();
    const answer = await perform();
    if (kind === "saveStep" || kind === "suspend") this.#startedAt = now();
    return answer;
  }
}

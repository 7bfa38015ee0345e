/** The durable values of a task that runs without a server. */

import { stringify } from "../json.js";
import type { StepOperation } from "../link/messages.js";
import { toBase64 } from "../platform.js";
import type * as wire from "../wire.js";

/** How `inPlace` runs durable steps. */
export interface InPlaceOptions {
  /** The signals that each task receives, by name. A wait for any other signal times out immediately. */
  signals?: Readonly<Record<string, unknown>>;
  /** Restarts the handler after each step and wait, which exposes side effects outside of steps. */
  replay?: boolean;
}

type RunChild = (child: wire.Submit) => Promise<Omit<wire.Step, "name">>;

export class InlineSteps {
  readonly saved: wire.Step[] = [];
  readonly #options: InPlaceOptions;
  readonly #runChild: RunChild;

  constructor(options: InPlaceOptions, runChild: RunChild) {
    this.#options = options;
    this.#runChild = runChild;
  }

  async perform(operation: StepOperation): Promise<wire.Answer> {
    if (operation.kind === "load") return { steps: this.saved };
    if (operation.kind === "suspend") await this.#resolve(operation.waits);
    else this.saved.push({ name: operation.name, value: operation.value, source: "worker" });
    return { steps: this.saved.slice(-1), suspended: this.#options.replay };
  }

  /** Signals come first, then children. Time passes only if there are neither. */
  async #resolve(waits: wire.Wait[]): Promise<void> {
    const before = this.saved.length;
    for (const [name, value = null] of Object.entries(this.#options.signals ?? {})) {
      if (waits.some((wait) => wait.name === name))
        this.saved.push({ name, source: "signal", value: toBase64(stringify(value, name, true)) });
    }
    for (const { name, child } of waits) if (child) this.saved.push({ name, ...(await this.#runChild(child)) });
    if (this.saved.length > before) return;
    const [soonest] = waits.filter(({ timeout }) => timeout).sort((a, b) => Number(a.timeout) - Number(b.timeout));
    if (!soonest)
      throw new Error(`the task would wait indefinitely for ${waits[0]?.name}; pass it in the \`signals\` of \`inPlace\``);
    this.saved.push({ name: soonest.name, source: "timeout" });
  }
}

/** Implements durable steps: their names, and the encoding of their values. */

import { AsyncLocalStorage } from "node:async_hooks";
import { nonNegative, type Span, seconds } from "../duration.js";
import { ChildFailed, Dead, describe, WaitTimeout } from "../errors.js";
import { toBase64 } from "../platform.js";
import { checkNames, type Inherited, requestOf } from "../requests.js";
import { jsonOrText } from "../responses.js";
import { check, type Schema } from "../schema.js";
import type { Submission } from "../types.js";
import { encode } from "../values.js";
import * as wire from "../wire.js";
import type { Journal } from "./journal.js";
import type { Alternative, WaitOptions } from "./step-types.js";

const MAX_VALUE_BYTES = 256 << 10;

const currentStep = new AsyncLocalStorage<{ steps: Steps; key: string }>();

type Event = Alternative & { timeout?: Span };

export class Steps {
  readonly journal: Journal;
  readonly #uuid: string;
  readonly #inherited: () => Inherited;
  readonly #names = new Set<string>();

  constructor(journal: Journal, uuid: string, inherited: () => Inherited) {
    this.journal = journal;
    this.#uuid = uuid;
    this.#inherited = inherited;
  }

  /** The key of the step that is running the calling code. */
  get key(): string | undefined {
    const store = currentStep.getStore();
    return store?.steps === this ? store.key : undefined;
  }

  step(name: string, work: (key: string) => unknown, options: { schema?: Schema } = {}): Promise<unknown> {
    return this.journal.hold(async () => {
      checkNames(options, ["schema"]);
      this.#reserve(name);
      let step = this.journal.values.get(name);
      if (!step) {
        const key = `${this.#uuid}/${name}`;
        const value = await currentStep.run({ steps: this, key }, async () => work(key));
        const json = value === undefined ? "" : (await this.#orDead(name, encode(options.schema, value, "value"))).json;
        if (Buffer.byteLength(json) > MAX_VALUE_BYTES) this.#die(name, "the value exceeds the limit of 256 KiB");
        step = await this.journal.save(name, toBase64(json));
      }
      return this.#decode(step, "worker", options.schema);
    });
  }

  async wait(name: string, options: WaitOptions<unknown, unknown> = {}): Promise<unknown> {
    checkNames(options, ["schema", "timeout", "default"]);
    try {
      return (await this.#all([[name, { signal: options.schema ?? true, timeout: options.timeout }]]))[0];
    } catch (error) {
      if (error instanceof WaitTimeout && "default" in options) return options.default;
      throw error;
    }
  }

  async sleep(name: string, until: Span | Date): Promise<void> {
    const sleep = nonNegative("sleep", until instanceof Date ? { milliseconds: +until - Date.now() } : until);
    await (sleep.milliseconds ? this.#all([[name, { sleep }]]) : this.journal.hold(async () => this.#reserve(name)));
  }

  async call(name: string, child: Submission): Promise<unknown> {
    return (await this.#all([[name, child]]))[0];
  }

  callAll(name: string, children: readonly Submission[]): Promise<unknown[]> {
    return this.#all(children.map((child, index) => [`${name}/${index}`, child]));
  }

  async first(name: string, events: Record<string, Alternative>): Promise<{ name: string; value: unknown }> {
    const named = new Map(Object.entries(events));
    if (named.size === 0 || named.has(name)) this.#die(name, "`first` needs alternatives whose names differ from its own");
    // A signal such as "cancel" may take part in several races.
    const waits = await this.#prepare([...named], (event) => !("signal" in event));
    if (!this.journal.values.has(name)) await this.journal.waitFor(waits, false);
    const winner = (await this.step(name, () => [...this.journal.values.keys()].find((each) => named.has(each)))) as string;
    const event = this.journal.values.has(winner) ? named.get(winner) : undefined;
    if (!event) this.#unusable(name, `its winner ${winner} is not one of the alternatives`);
    return { name: winner, value: await this.journal.hold(() => this.#valueOf(winner, event)) };
  }

  async #all(events: [string, Event][]): Promise<unknown[]> {
    await this.journal.waitFor(await this.#prepare(events, () => true), true);
    return this.journal.hold(async () => {
      const values: unknown[] = [];
      for (const [name, event] of events) values.push(await this.#valueOf(name, event));
      return values;
    });
  }

  #prepare(events: [string, Event][], isExclusive: (event: Event) => boolean): Promise<wire.Wait[]> {
    return this.journal.hold(async () => {
      const subject = events[0]?.[0] ?? "";
      if (this.key) this.#die(subject, "a task cannot wait inside a step; move the wait into the handler");
      for (const [name, event] of events) if (isExclusive(event)) this.#reserve(name);
      const waits = await Promise.all(events.map(([name, event]) => this.#orDead(name, this.#waitOf(name, event))));
      if (Buffer.byteLength(JSON.stringify(waits)) > wire.MAX_SUBMIT_BYTES) {
        this.#die(subject, `the child tasks must total at most ${wire.MAX_SUBMIT_BYTES} bytes`);
      }
      return waits;
    });
  }

  async #waitOf(name: string, event: Event): Promise<wire.Wait> {
    const timeoutOf = (span: Span) => seconds("timeout", nonNegative("timeout", span)) || 1;
    if (this.journal.values.has(name)) return { name };
    if ("sleep" in event) return { name, isSleep: true, timeout: timeoutOf(event.sleep) };
    if ("signal" in event) return { name, timeout: event.timeout === undefined ? 0 : timeoutOf(event.timeout) };
    return { name, child: { ...(await requestOf(event, this.#inherited())), keepResult: true } };
  }

  async #valueOf(name: string, event: Event): Promise<unknown> {
    const step = this.journal.values.get(name) as wire.Step;
    if ("sleep" in event) return this.#decode(step, "timeout", undefined);
    if ("signal" in event) {
      if (step.source === "timeout") throw new WaitTimeout(`step ${name}: no signal arrived before the timeout`);
      return this.#decode(step, "signal", event.signal === true ? undefined : event.signal);
    }
    const { source, childUuid = "", childOutcome = "", childError } = step;
    if (source === "child" && (childOutcome !== "completed" || childError)) {
      const message = `step ${name}: the child task ${childUuid} is ${childOutcome}${childError ? `: ${childError}` : ""}`;
      throw new ChildFailed(message, childUuid, childOutcome);
    }
    return this.#decode(step, "child", event.definition.options.output);
  }

  async #decode({ name, source, value }: wire.Step, expected: wire.Step["source"], schema: Schema | undefined): Promise<unknown> {
    // An early signal can take any name, but must not forge a step's value or skip a sleep.
    if (source !== expected) this.#unusable(name, `its value was written by a ${source}, not by a ${expected}`);
    return check(schema, jsonOrText(value), "value").catch((error) => this.#unusable(name, error.message));
  }

  #reserve(name: string): void {
    if (typeof name !== "string" || !/^[^\p{Cc}\p{Cs}]+$/u.test(name) || Buffer.byteLength(name) > 255) {
      this.#die(JSON.stringify(name), "a name must have 1 to 255 bytes, without control characters");
    }
    if (this.#names.has(name)) this.#die(name, `the name is used twice; in a loop, number it, as in \`${name}-\${n}\``);
    this.#names.add(name);
  }

  #orDead<Value>(name: string, work: Promise<Value>): Promise<Value> {
    return work.catch((error) => this.#die(name, describe(error)));
  }

  #unusable(name: string, why: string): never {
    this.#die(name, `${why.slice(0, 300)}; discard it with \`corndogs task requeue ${this.#uuid} --from-step ${name}\``);
  }

  #die(name: string, why: string): never {
    throw this.journal.stop(new Dead(`step ${name}: ${why}`));
  }
}

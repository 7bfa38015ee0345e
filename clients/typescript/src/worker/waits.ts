/** The durable operations that may suspend a task: signals, messages, sleeps, child tasks and races. */

import { nonNegative, type Span, seconds } from "../duration.js";
import { Canceled, ChildFailed, ChildResultMissing, describe, WaitTimeout } from "../errors.js";
import { checkNames, requestOf } from "../requests.js";
import type { Submission } from "../types.js";
import { jsonOf } from "../values.js";
import * as wire from "../wire.js";
import type { Cancellation } from "./cancellation.js";
import type { Journal } from "./journal.js";
import { BRANCHES, type Operation } from "./order.js";
import { winnerOf } from "./races.js";
import type { Scheduler } from "./scheduler.js";
import type { Alternative, Child, WaitOptions } from "./step-types.js";
import { decodeStep } from "./step-values.js";
import type { Steps } from "./steps.js";

type Event = (Exclude<Alternative, Child> | { cancelChild: string }) & { timeout?: Span; default?: unknown };
type Named = [name: string, event: Event];

const OPTIONS = ["schema", "timeout", "default"];

export class Waits {
  readonly readSignals = new Set<string>();
  readonly #journal: Journal;
  readonly #scheduler: Scheduler;
  readonly #cancellation: Cancellation;
  readonly #steps: Steps;
  readonly #winners = new Set<string>();
  readonly #children = new Map<string, Submission>();

  constructor(journal: Journal, scheduler: Scheduler, cancellation: Cancellation, steps: Steps) {
    this.#journal = journal;
    this.#scheduler = scheduler;
    this.#cancellation = cancellation;
    this.#steps = steps;
  }

  async wait(name: string, options: WaitOptions<unknown, unknown> = {}): Promise<unknown> {
    checkNames(options, OPTIONS);
    return this.#one(name, { ...options, signal: options.schema ?? true });
  }

  async receive(name: string, topic: string, options: WaitOptions<unknown, unknown> = {}): Promise<unknown> {
    checkNames(options, OPTIONS);
    return this.#one(name, { ...options, topic });
  }

  async sleep(name: string, sleep: Span | Date): Promise<void> {
    // An invalid duration throws in replays too, and the error names `sleep`.
    this.#secondsOf("sleep", sleep);
    await this.#one(name, { sleep });
  }

  call(name: string, child: Submission): Promise<unknown> {
    return this.#one(name, child);
  }

  callAll(name: string, children: readonly Submission[]): Promise<unknown[]> {
    return this.#all(
      name,
      children.map((child, index) => [`${name}/${index}`, child]),
      true,
    );
  }

  async start(name: string, submission: Submission): Promise<Child> {
    const journal = this.#journal;
    const events: Named[] = [[name, submission]];
    this.#addChildren(events);
    await this.#steps.operate({ names: [name] }, async (operation) => {
      operation.names = [];
      const [wait] = await this.#prepare(name, events, false);
      await journal.hold(name, async () => journal.has(name) || journal.open(wait as wire.Wait));
      const step = journal.values.get(name);
      // If the child was submitted, the first run learned of the cancellation only when it awaited the child.
      if (step?.source !== "canceled" || step.childUuid) return this.#scheduler.turn(operation);
      operation.names = [name];
      await this.#valuesOf(operation, name, events);
    });
    const result = () => {
      const value = this.#one(name, submission, false);
      // The handler may await something else first.
      value.catch(() => {});
      return value;
    };
    return { name, submission, result };
  }

  async cancelChild(name: string): Promise<unknown> {
    if (!this.#children.has(name) && !this.#journal.halt)
      this.#journal.die(name, "`cancelChild` needs the name of an earlier child");
    return this.#one(`${name}/cancel`, { cancelChild: name }, false);
  }

  async first(name: string, alternatives: Record<string, Alternative>): Promise<{ name: string | undefined; value: unknown }> {
    const journal: Journal = this.#journal;
    const events = Object.entries(alternatives).map(
      ([key, each]): Named => [("name" in each && each.name) || key, "submission" in each ? each.submission : each],
    );
    const names = events.map(([each]) => each);
    if (names.length === 0 || names.includes(name))
      journal.die(name, "`first` needs alternatives whose names differ from its own");
    this.#addChildren(events);
    return this.#steps.operate({ names, isRace: true }, async (operation) => {
      const index = await this.#race(operation, name, events);
      const [value] = await this.#valuesOf(operation, name, [events[index] as Named]);
      return { name: Object.keys(alternatives)[index], value };
    });
  }

  /** Returns the winner's index, once it has its value. */
  async #race(operation: Operation, name: string, events: Named[]): Promise<number> {
    const journal = this.#journal;
    const earlierWinners = events.filter(([each]) => this.#winners.has(each));
    const waits = await this.#prepare(name, events, false);
    this.#steps.reserve(name);
    if (!journal.values.has(name)) await this.#scheduler.waitFor(waits, false);

    const index = await journal.hold(name, () => winnerOf(journal, name, waits));
    const event = events[index] as Named;
    const [winner] = event;
    operation.names = [winner];
    if ("topic" in event[1]) this.#steps.reserve(winner);
    if (earlierWinners.includes(event))
      journal.context.warn(
        `${winner} has won several races with the same value; number its name, or use a topic for repeated messages`,
      );
    this.#winners.add(winner);
    // A requeue may have dropped the winner's value.
    await this.#scheduler.waitFor([waits[index] as wire.Wait], true);
    return index;
  }

  async #one(name: string, event: Event, isExclusive = true): Promise<unknown> {
    return (await this.#all(name, [[name, event]], isExclusive))[0];
  }

  async #all(subject: string, events: Named[], isExclusive: boolean): Promise<unknown[]> {
    this.#addChildren(events);
    return this.#steps.operate({ names: events.map(([name]) => name) }, async (operation) => {
      await this.#scheduler.waitFor(await this.#prepare(subject, events, isExclusive), true);
      return this.#valuesOf(operation, subject, events);
    });
  }

  #prepare(subject: string, events: Named[], isExclusive: boolean): Promise<wire.Wait[]> {
    const journal = this.#journal;
    return journal.hold(subject, async () => {
      if (this.#steps.running) journal.die(subject, "a task cannot wait inside a step; move the wait into the handler");
      for (const [name] of events) isExclusive ? this.#steps.reserve(name) : journal.ask(name);
      const waits = await Promise.all(
        events.map(([name, event]) => this.#waitOf(name, event).catch((error) => journal.die(name, describe(error)))),
      );
      if (Buffer.byteLength(JSON.stringify(waits)) > wire.MAX_SUBMIT_BYTES) {
        journal.die(subject, `the child tasks must total at most ${wire.MAX_SUBMIT_BYTES} bytes`);
      }
      return waits;
    });
  }

  #addChildren(events: Named[]): void {
    for (const [name, event] of events) if ("definition" in Object(event)) this.#addChild(name, event as Submission);
  }

  /** A child may be awaited again, but a different one under its name would never be submitted. */
  #addChild(name: string, child: Submission): void {
    const identity = ({ definition, input }: Submission) => `${definition.name} ${jsonOf(input, true)}`;
    const earlier = this.#children.get(name) ?? child;
    if (earlier !== child && identity(earlier) !== identity(child)) this.#steps.usedTwice(name);
    this.#children.set(name, child);
  }

  #secondsOf(option: string, until: Span | Date): number {
    return seconds(
      option,
      nonNegative(option, until instanceof Date ? { milliseconds: +until - this.#journal.context.now() } : until),
    );
  }

  async #waitOf(name: string, event: Event): Promise<wire.Wait> {
    const { inherited } = this.#journal.context;
    const timeoutOf = (until?: Span | Date) => (until === undefined ? 0 : this.#secondsOf("timeout", until) || -1);
    const wait = { name, onCancel: this.#steps.onCancel() };
    if (this.#journal.isFinal(name)) return wait;
    if ("cancelChild" in event) return { name, onCancel: this.#steps.onCancel(true), cancelChild: event.cancelChild };
    if ("sleep" in event) return { ...wait, isSleep: true, timeout: timeoutOf(event.sleep) };
    if ("signal" in event) return { ...wait, timeout: timeoutOf(event.timeout) };
    if ("topic" in event) {
      if (!event.topic || typeof event.topic !== "string") throw new TypeError("topic: must be a non-empty string");
      return { ...wait, topic: event.topic, timeout: timeoutOf(event.timeout) };
    }
    const child = { ...(await requestOf(event, inherited())), keepResult: true };
    return { ...wait, child, hasOwnPriority: child.priority !== undefined || undefined };
  }

  async #valuesOf(operation: Operation, subject: string, events: Named[]): Promise<unknown[]> {
    const journal = this.#journal;
    const outcomes = await journal.hold(subject, () => Promise.allSettled(events.map((each) => this.#valueOf(...each))));
    if (journal.halt) throw journal.halt;
    const errors = outcomes.flatMap((each) => (each.status === "rejected" ? [each.reason] : []));
    const error =
      errors.find((each) => each instanceof Canceled) ??
      errors.find((each) => each instanceof ChildFailed && each.state !== "completed") ??
      errors[0];
    // The outcomes contain the error itself, which a logger must not follow.
    if (error && "outcomes" in error) Object.defineProperty(error, "outcomes", { value: outcomes, enumerable: false });
    try {
      await (error instanceof Canceled ? this.#cancellation.deliver(operation, error) : this.#scheduler.turn(operation));
    } finally {
      for (const [index, [name]] of events.entries()) this.#noteDelivered(name, outcomes[index] as PromiseSettledResult<unknown>);
    }
    if (error) throw error;
    return outcomes.map((each) => (each as PromiseFulfilledResult<unknown>).value);
  }

  /** Before its turn, the handler can neither have read a signal nor caught an error. */
  #noteDelivered(name: string, outcome: PromiseSettledResult<unknown>): void {
    const { values, errors, isClosed } = this.#journal;
    const [step, error] = [values.get(name) as wire.Step, outcome.status === "rejected" && outcome.reason];
    if (step.source === "signal" && !isClosed) this.readSignals.add(name);
    if (error instanceof WaitTimeout || (error instanceof ChildFailed && error.state !== "completed"))
      errors.addSaved(error, step);
  }

  /** The server saves a canceled child's own outcome if that child began after the task's cancellation. */
  #passesCancel({ childOutcome, number }: wire.Step): boolean {
    const { values } = this.#journal;
    const isLate = childOutcome === "canceled" && Number(number ?? 0) > Number(values.get(BRANCHES)?.number ?? Infinity);
    return isLate && this.#steps.onCancel() === "ON_CANCEL_STRICT";
  }

  async #valueOf(name: string, event: Event): Promise<unknown> {
    const journal = this.#journal;
    const step = journal.values.get(name) as wire.Step;
    const { source, childUuid = "", childOutcome = "", childError } = step;
    if (source === "canceled") throw new Canceled(`step ${name}: the task was canceled`);
    if ("cancelChild" in event) return decodeStep(journal, step, "child").then(() => childOutcome !== "completed");
    if (this.#passesCancel(step)) throw new Canceled(`step ${name}: the task was canceled`);
    if ("sleep" in event) return decodeStep(journal, step, "timeout");
    if ("definition" in event) {
      const message = `step ${name}: the child task ${childUuid} is ${childOutcome}${childError ? `: ${childError}` : ""}`;
      if (source === "child" && childOutcome !== "completed") throw new ChildFailed(message, childUuid, childOutcome, name);
      if (childError) throw new ChildResultMissing(message, childUuid, name);
      return decodeStep(journal, step, "child", event.definition.options.output);
    }
    if (source === "timeout") {
      if ("default" in event) return event.default;
      const message = `step ${name}: no ${"topic" in event ? "message" : "signal"} arrived before the timeout`;
      throw new WaitTimeout(message);
    }
    if ("topic" in event) return decodeStep(journal, step, "message", event.schema);
    return decodeStep(journal, step, "signal", event.signal === true ? undefined : event.signal);
  }
}

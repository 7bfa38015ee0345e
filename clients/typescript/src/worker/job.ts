/** What a handler gets beside its arguments. */

import { AsyncLocalStorage } from "node:async_hooks";
import { type Part, type Task, taskOf } from "../answers.js";
import type { Client, ResultOptions } from "../client.js";
import { CURRENT } from "../current.js";
import { describe } from "../errors.js";
import { stringify } from "../json.js";
import { cut, toBase64 } from "../platform.js";
import { gathered, type Inherited, inherited, requestOf } from "../requests.js";
import type { AnyDefinition, Submission } from "../task.js";
import * as wire from "../wire.js";

/** One attempt at a task. Its functions can be taken out of it: `async (args, { signal, report }) => …`. */
export interface Job {
  /** The task, with its `uuid`, `attempt` and `metadata`. */
  readonly task: Task;
  /** Aborted when the task is canceled, its lease is lost, or its time limit or the worker's grace period is over. Then no result counts. */
  readonly signal: AbortSignal;
  /** Aborted when the grace period begins: for long work that can end at a good place. */
  readonly stopping: AbortSignal;
  /** Says how far the work is, for whoever looks at the task. It may be called as often as you like. */
  report(done: number, total?: number, text?: string): void;
  /** Says what the work did cost, such as `{ tokens: 3120 }`, which then counts in place of the task's `costs`. Calls add up. */
  used(units: Readonly<Record<string, number>>): void;
  /** Submits tasks in the moment in which this one is completed: all of them once, or none if it fails. Up to 1,000 in all. */
  next(...submissions: Submission[]): void;
  /** The same for parts, and a join that begins once they are over. */
  gather(parts: Iterable<Submission>, join: Submission): void;
  /** In a join: what came of its parts, in their order. With their definition, results have its type. */
  parts<Result = unknown>(of?: ResultOptions<Result>["of"]): Promise<Part<Result>[]>;
}

/** Whoever is told what a handler says. */
export interface Listener {
  progress(progress: wire.Progress): void;
  used(sums: Record<string, number>): void;
}

const LONGEST_RESULT = 65_536;
const MOST_UNITS = 8;
const MOST_OF_A_UNIT = 2 ** 40;
/** Of JSON. A longer completion would be refused as if a queue were full. */
const LONGEST_NEXT = 4 << 20;

const shared = globalThis as { [CURRENT]?: AsyncLocalStorage<Attempt> };

function attempts(): AsyncLocalStorage<Attempt> {
  shared[CURRENT] ??= new AsyncLocalStorage();
  return shared[CURRENT];
}

/** The job of the handler that the calling code belongs to, however deep: for loggers, and for helpers that report. */
export function currentJob(): Job | undefined {
  return shared[CURRENT]?.getStore()?.job;
}

function count(value: number): number {
  return Math.min(Math.max(Math.floor(value) || 0, 0), Number.MAX_SAFE_INTEGER);
}

/** A job, and what its handler has asked for. */
export class Attempt {
  readonly task: wire.Task;
  readonly job: Job;
  readonly #client: Client;
  readonly #aborter = new AbortController();
  readonly #next: Promise<wire.Submit[]>[] = [];
  readonly #used: Record<string, number> = {};
  #hasReturned = false;
  isAborted = false;

  constructor(task: wire.Task, client: Client, stopping: AbortSignal, listener: Listener) {
    this.task = task;
    this.#client = client;
    const aborter = this.#aborter;
    let shown: Task | undefined;
    this.job = {
      // Most handlers look at neither, and both take time to make.
      get task() {
        shown ??= taskOf(task);
        return shown;
      },
      get signal() {
        return aborter.signal;
      },
      stopping,
      report: (done, total = 0, text = "") => listener.progress({ done: count(done), total: count(total), text }),
      used: (units) => listener.used(this.#add(units)),
      next: (...submissions) => this.#follow((from) => Promise.all(submissions.map((each) => requestOf(each, from)))),
      gather: (parts, join) => this.#follow((from) => gathered(parts, join, from)),
      parts: (of) => client.parts(task, { of, signal: aborter.signal }),
    };
  }

  abort(why: string, name = "AbortError"): void {
    this.isAborted = true;
    this.#aborter.abort(new DOMException(why, name));
  }

  /** Calls a function as a part of this attempt. */
  within<Value>(work: () => Value): Value {
    return attempts().run(this, work);
  }

  #add(units: Readonly<Record<string, number>>): Record<string, number> {
    wire.wholeUnits("used", units);
    // The server would refuse more, and with it the end of the task.
    if (Object.keys({ ...this.#used, ...units }).length > MOST_UNITS)
      throw new RangeError(`used: a task can have ${MOST_UNITS} units`);
    for (const [unit, amount] of Object.entries(units))
      this.#used[unit] = Math.min((this.#used[unit] ?? 0) + amount, MOST_OF_A_UNIT);
    return wire.wholeUnits("used", this.#used);
  }

  #follow(make: (from: Inherited) => Promise<wire.Submit[]>): void {
    if (this.#hasReturned) throw new Error("next: the handler has returned already: is an `await` missing?");
    const requests = make(this.within(() => inherited(this.#client.connection.trace)));
    // What is wrong with them is thrown by `completion`.
    requests.catch(() => {});
    this.#next.push(requests);
  }

  /** The completion, once the handler has returned. Throws what is wrong with the next tasks. */
  async completion(definition: AnyDefinition, returned: unknown): Promise<wire.Complete> {
    this.#hasReturned = true;
    if ([returned].flat().some((each) => typeof (each as Submission | undefined)?.definition?.queue === "string")) {
      throw new TypeError("a handler has returned a task, which submits nothing: give it to `next`");
    }
    const outcome = this.task.keepResult && returned !== undefined ? outcomeOf(definition, returned) : {};
    if (this.#next.length === 0) return outcome;
    const all = (await Promise.all(this.#next)).flat();
    if (all.length > wire.MOST_AT_ONCE)
      throw new RangeError(`next: a task can end with ${wire.MOST_AT_ONCE} tasks, got ${all.length}`);
    const bytes = Buffer.byteLength(JSON.stringify(all));
    if (bytes > LONGEST_NEXT) throw new RangeError(`next: all next tasks can take ${LONGEST_NEXT} bytes, got ${bytes}`);
    return { ...outcome, nextTask: all.pop(), furtherTasks: all };
  }
}

/** If the result can't be kept, the work is done all the same. */
function outcomeOf({ options }: AnyDefinition, returned: unknown): wire.Outcome {
  try {
    const json = stringify(returned, "result", options.output !== undefined);
    const bytes = Buffer.byteLength(json);
    if (bytes <= LONGEST_RESULT) return { result: toBase64(json) };
    return { resultMissing: `the result has ${bytes} bytes, of which at most ${LONGEST_RESULT} are kept` };
  } catch (error) {
    return { resultMissing: cut(`the result can't be encoded: ${describe(error)}`, 1024) };
  }
}

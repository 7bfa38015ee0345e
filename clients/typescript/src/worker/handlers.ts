/** A worker's handlers, and which of them a task is for. */

import { describe, InvalidValue } from "../errors.js";
import { parse } from "../json.js";
import { fromBase64 } from "../platform.js";
import { check } from "../schema.js";
import { LONGEST_TIMER_MS, milliseconds } from "../span.js";
import type { AnyDefinition } from "../task.js";
import * as wire from "../wire.js";
import type { Job } from "./job.js";

/** Wraps each call of a handler, for traces, metrics or a logger's context. It returns what `work` returns. */
export type Around = (job: Job, work: () => Promise<unknown>) => unknown;

interface Known {
  definition: AnyDefinition;
  handler: (args: unknown, job: Job) => unknown;
  timeLimitMs: number | undefined;
}

/** A handler with the arguments of one task. */
export interface Prepared extends Omit<Known, "handler"> {
  call(job: Job): unknown;
}

export class Handlers {
  readonly #byName = new Map<string, Known>();
  readonly #around: Around | undefined;

  constructor(around: Around | undefined) {
    this.#around = around;
  }

  add(definition: AnyDefinition, handler: Known["handler"]): void {
    if (!definition?.options || typeof handler !== "function")
      throw new TypeError("handle: takes what defineTask returns, and a function");
    const { aliases = [], timeLimit } = definition.options;
    const timeLimitMs = timeLimit === undefined ? undefined : Math.min(milliseconds("timeLimit", timeLimit), LONGEST_TIMER_MS);
    if (timeLimitMs === 0) throw new RangeError("timeLimit: must be longer than nothing");
    for (const name of [definition.name, ...aliases]) {
      if (this.#byName.has(name)) throw new TypeError(`handle: ${name} has a handler already`);
      this.#byName.set(name, { definition, handler, timeLimitMs });
    }
  }

  /** The queues of all definitions. */
  queues(): string[] {
    return [...new Set([...this.#byName.values()].map(({ definition }) => definition.queue))];
  }

  /** Throws if there is no handler for a task, or its arguments don't fit. */
  async prepare(task: wire.Task): Promise<Prepared> {
    const { definition, handler, timeLimitMs } = this.#of(task);
    const args = await check(definition.options.input, argumentsOf(task, definition.name), definition.name);
    const around = this.#around;
    const call = (job: Job) => (around ? around(job, async () => handler(args, job)) : handler(args, job));
    return { definition, timeLimitMs, call };
  }

  /** Without a name, as from the command line, a task is for the only handler of its queue. */
  #of(task: wire.Task): Known {
    const name = task.metadata?.[wire.FUNCTION];
    const named = name === undefined ? undefined : this.#byName.get(name);
    if (named) return named;
    const here = [...this.#byName].filter(
      ([name, { definition }]) => name === definition.name && definition.queue === task.queue,
    );
    if (name === undefined && here.length === 1 && here[0]) return here[0][1];
    const what =
      name === undefined ? `the task's metadata needs ${wire.FUNCTION}=NAME` : `this worker has no handler for ${name}`;
    throw new Error(`${what}. For this queue, it has: ${here.map(([name]) => name).join(", ") || "none"}`);
  }
}

function argumentsOf({ payload }: wire.Task, name: string): unknown {
  let args: unknown;
  try {
    args = payload ? parse(fromBase64(payload)) : {};
  } catch (error) {
    throw new InvalidValue(`${name}: the payload is no JSON: ${describe(error)}`);
  }
  if (typeof args === "object" && args !== null && !Array.isArray(args)) return args;
  throw new InvalidValue(`${name}: the payload must be a JSON object of named arguments`);
}

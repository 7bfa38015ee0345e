/** Rate limits and budgets, which hold for all workers together. */

import type { Caller, CallOptions, ChangeOptions } from "./nodes.js";
import { checkNames, whole } from "./requests.js";
import { type Span, seconds } from "./span.js";
import * as wire from "./wire.js";

/** Whose share of a limit is meant: the values of its labels, as `["acme", "ann"]`, or as the server shows them, `"acme/ann"`. */
export type LimitKey = string | readonly string[];

/** What a limit counts. Only `amount` and `amounts` can change later. */
export interface LimitOptions {
  /** Without one, the limit can only be paused. */
  amount?: number;
  /** Units come back after this time. Without it, they do when the attempt ends. */
  per?: Span;
  /** Labels, the outermost first: each value has an amount of its own. */
  by?: string | readonly string[];
  /** What is counted of the tasks' `costs`, such as `tokens`. Without it, each attempt counts 1. */
  unit?: string;
  /** Default: all. */
  queues?: string | readonly string[];
  /** Other amounts for some keys, as `{ "acme/ann": 500 }`. 0 means no amount, and -1 removes the exception. */
  amounts?: Readonly<Record<string, number>>;
}

/** What a key has taken of a limit. */
export interface LimitUse {
  readonly key: string;
  readonly amount: number;
  /** By tasks that are worked on. */
  readonly reserved: number;
  /** By attempts that have ended, and not yet back. */
  readonly spent: number;
  /** How many tasks wait for it. */
  readonly waiting: number;
  readonly pausedUntil: Date | undefined;
}

/** A limit as it is now. */
export interface Limit {
  readonly name: string;
  readonly amount: number;
  readonly per: Span | undefined;
  readonly by: readonly string[];
  readonly unit: string | undefined;
  readonly queues: readonly string[];
  readonly amounts: Readonly<Record<string, number>>;
  /** Up to 100 keys: those that are paused first, then the fullest. */
  readonly uses: readonly LimitUse[];
}

type Figures = Partial<Record<"amount" | "reserved" | "spent" | "waiting" | "pausedUntil", wire.Int64>>;

interface Response {
  limits?: {
    name: string;
    amount?: string;
    per?: string;
    by?: string[];
    unit?: string;
    queues?: string[];
    amounts?: wire.Amounts;
  }[];
  uses?: (Figures & { limit: string; key?: string; queue?: string })[];
}

const KEYS_SHOWN = 100;

function useOf(use: Figures & { key?: string }): LimitUse {
  return {
    key: use.key ?? "",
    amount: Number(use.amount ?? 0),
    reserved: Number(use.reserved ?? 0),
    spent: Number(use.spent ?? 0),
    waiting: Number(use.waiting ?? 0),
    pausedUntil: wire.dateOf(use.pausedUntil),
  };
}

function limitsIn({ limits = [], uses = [] }: Response): Limit[] {
  return limits.map(({ name, amount, per, by = [], unit, queues = [], amounts }) => ({
    name,
    amount: Number(amount ?? 0),
    per: per ? { seconds: Number(per) } : undefined,
    by,
    unit,
    queues,
    amounts: wire.numbers(amounts),
    uses: uses.filter((use) => use.limit === name && !use.queue).map(useOf),
  }));
}

function keyOf(key: LimitKey = ""): string {
  return typeof key === "string" ? key : key.map((value) => value.replaceAll("%", "%25").replaceAll("/", "%2F")).join("/");
}

/** `client.limits`. */
export class Limits {
  readonly #caller: Caller;

  /** @internal */
  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /** Adds a limit, or changes the amounts of the one that has this name. */
  async set(name: string, wanted: LimitOptions, options?: ChangeOptions): Promise<void> {
    checkNames(wanted, ["amount", "per", "by", "unit", "queues", "amounts"]);
    const { amount, per, by = [], queues = [], ...same } = wanted;
    const limit = {
      name,
      ...same,
      amount: whole("amount", amount),
      per: seconds("per", per),
      by: [by].flat(),
      queues: [queues].flat(),
    };
    await this.#caller.call("SetLimit", { limit }, options);
  }

  /** A limit, and who has taken how much of it; with `find`, only keys with this text in them. `undefined` if there is none. */
  async get(name: string, options: CallOptions & { find?: string } = {}): Promise<Limit | undefined> {
    const answer = await this.#caller.call<Response>("GetLimits", { name, maxKeys: KEYS_SHOWN, find: options.find }, options);
    return limitsIn(answer).find((limit) => limit.name === name);
  }

  /** All limits. */
  async list(options?: CallOptions): Promise<Limit[]> {
    return limitsIn(await this.#caller.call("GetLimits", { maxKeys: KEYS_SHOWN }, options));
  }

  /** Removes a limit. Its tasks are free at once. */
  async delete(name: string, options?: ChangeOptions): Promise<void> {
    await this.#caller.call("SetLimit", { limit: { name }, remove: true }, options);
  }

  /** Lets no task of a limit begin for a while; with a `key`, only its tasks. Returns whether there is such a limit. */
  pause(name: string, options: ChangeOptions & { for: Span; key?: LimitKey; reason?: string }): Promise<boolean> {
    return this.#pause(
      { name, key: keyOf(options.key), pauseFor: seconds("for", options.for) || 1, reason: options.reason },
      options,
    );
  }

  /** Ends the pause of a key, or all pauses of a limit. Returns whether there is such a limit. */
  resume(name: string, options: ChangeOptions & { key?: LimitKey } = {}): Promise<boolean> {
    return this.#pause({ name, key: keyOf(options.key) }, options);
  }

  async #pause(request: object, options: ChangeOptions): Promise<boolean> {
    return limitsIn(await this.#caller.call("PauseLimit", request, options)).length > 0;
  }
}

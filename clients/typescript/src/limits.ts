/** Concurrency limits, rate limits and quotas, which apply across all workers. */

import type { Connection } from "./connection.js";
import { milliseconds, type Span, seconds } from "./duration.js";
import type { CallOptions, ChangeOptions } from "./nodes.js";
import { checkNames, int64 } from "./requests.js";
import * as wire from "./wire.js";

/** A key of a limit: the values of its labels, such as `["acme", "ann"]`, or the server's format, `"acme/ann"`. */
export type LimitKey = string | number | bigint | readonly (string | number | bigint)[];

/** The definition of a limit. `per`, `by`, `unit` and `stage` can't be changed later. */
export interface LimitOptions {
  /** The capacity, or `"off"`, so that only overrides, tiers and pauses apply. 0 is rejected; to stop work, use `pause`. */
  amount?: number | "off";
  /**
   * The time window of a rate limit, after which units are released. Without it, they are released when the attempt
   * ends.
   */
  per?: Span;
  /** Labels, outermost first; each value gets its own amount. */
  by?: string | readonly string[];
  /** The unit of the tasks' `costs` that is counted, such as `tokens`. Without it, each attempt counts as 1. */
  unit?: string;
  /** The queues to which the limit applies. Default: all. */
  queues?: string | readonly string[];
  /** Restricts the limit to the claims from this stage of its `queues`. */
  stage?: string;
  /** Per-key overrides of `amount`, such as `{ "acme/ann": 500 }`. -1 removes the override. */
  amounts?: Readonly<Record<string, number>>;
  /** Like `amounts`, for patterns in which an asterisk matches any value, such as `{ "acme/*": 300 }`. */
  tiers?: Readonly<Record<string, number>>;
  /** Keys that are exempt from `amount`. */
  unlimitedKeys?: readonly string[];
  /** Patterns whose keys are exempt from `amount`. */
  unlimitedTiers?: readonly string[];
  /** Spreads claims evenly over `per`, instead of allowing a burst. */
  smooth?: boolean;
  /** Starts `per` when an attempt ends, so that an external API never sees more than `amount` calls in it. */
  countFromEnd?: boolean;
}

/** One key's usage of a limit. */
export interface LimitUse {
  readonly key: string;
  readonly amount: number;
  /** The units reserved by in-flight tasks. */
  readonly reserved: number;
  /** The units that finished attempts consumed, and that have not been released yet. */
  readonly spent: number;
  /** The number of tasks that are waiting for capacity. */
  readonly waiting: number;
  /** In the year 2262 for an indefinite pause. */
  readonly pausedUntil: Date | undefined;
  /** The uuid of the first task that this limit is blocking. */
  readonly blocking: string | undefined;
  /** A waiting task that costs more than the whole amount. */
  readonly oversized: { readonly uuid: string; readonly needs: number } | undefined;
}

/** A limit and its current usage. */
export interface Limit {
  readonly name: string;
  readonly amount: number;
  readonly per: Span | undefined;
  readonly by: readonly string[];
  readonly unit: string | undefined;
  readonly queues: readonly string[];
  readonly stage?: string;
  readonly amounts: Readonly<Record<string, number>>;
  readonly tiers: Readonly<Record<string, number>>;
  readonly smooth: boolean;
  readonly countFromEnd: boolean;
  /** Recent claims that lacked a label in `by` or a cost in `unit`, which often indicates a misspelling. */
  readonly uncounted: { readonly missingKey: number; readonly missingCost: number };
  /** The usage of up to 100 keys: paused keys first, then by highest usage. */
  readonly uses: readonly LimitUse[];
}

type WireUsage = Partial<Record<"amount" | "reserved" | "spent" | "waiting" | "pausedUntil" | "oversizedNeeds", wire.Int64>> & {
  firstUuid?: string;
  oversizedUuid?: string;
};

interface Response {
  limits?: {
    name: string;
    amount?: string;
    per?: string;
    by?: string[];
    unit?: string;
    queues?: string[];
    stage?: string;
    amounts?: wire.Amounts;
    tiers?: wire.Amounts;
    smooth?: boolean;
    countFromEnd?: boolean;
  }[];
  uncounted?: { limit: string; missingKey?: wire.Int64; missingCost?: wire.Int64 }[];
  uses?: (WireUsage & { limit: string; key?: string; queue?: string })[];
}

const KEYS_SHOWN = 100;
const OPTIONS = "amount per by unit queues stage amounts tiers unlimitedKeys unlimitedTiers smooth countFromEnd".split(" ");

function useOf(use: WireUsage & { key?: string }): LimitUse {
  return {
    key: use.key ?? "",
    amount: Number(use.amount ?? 0),
    reserved: Number(use.reserved ?? 0),
    spent: Number(use.spent ?? 0),
    waiting: Number(use.waiting ?? 0),
    pausedUntil: wire.dateOf(use.pausedUntil),
    blocking: use.firstUuid,
    oversized: use.oversizedUuid ? { uuid: use.oversizedUuid, needs: Number(use.oversizedNeeds) } : undefined,
  };
}

function limitsIn({ limits = [], uses = [], uncounted = [] }: Response): Limit[] {
  const uncountedOf = (name: string) => {
    const { missingKey = 0, missingCost = 0 } = uncounted.find(({ limit }) => limit === name) ?? {};
    return { missingKey: Number(missingKey), missingCost: Number(missingCost) };
  };
  return limits.map(
    ({ name, amount, per, by = [], unit, queues = [], stage, amounts, tiers, smooth = false, countFromEnd = false }) => ({
      name,
      amount: Number(amount ?? 0),
      per: per ? { seconds: Number(per) } : undefined,
      by,
      unit,
      queues,
      ...(stage && { stage }),
      amounts: wire.numbers(amounts),
      tiers: wire.numbers(tiers),
      smooth,
      countFromEnd,
      uncounted: uncountedOf(name),
      uses: uses.filter((use) => use.limit === name && !use.queue).map(useOf),
    }),
  );
}

function keyOf(key: LimitKey | undefined): string | undefined {
  if (key === undefined) return undefined;
  const escaped = (value: unknown) =>
    String(value ?? "")
      .replaceAll("%", "%25")
      .replaceAll("/", "%2F");
  const text = typeof key === "string" ? key : [key].flat().map(escaped).join("/");
  if (!text) throw new TypeError("key: must not be empty; omit it to select all keys");
  return text;
}

/** Manages limits. Available as `client.limits`. */
export class Limits {
  readonly #caller: Connection;

  /** @internal */
  constructor(caller: Connection) {
    this.#caller = caller;
  }

  /** Creates a limit, or changes the given fields of the limit with this name. */
  async set(name: string, wanted: LimitOptions, options?: ChangeOptions): Promise<void> {
    checkNames(wanted, OPTIONS);
    if (wanted.queues?.length === 0) throw new TypeError("queues: must not be empty; omit it to cover all queues");
    const { amount, per, by = [], queues = [], ...same } = wanted;
    const limit = {
      name,
      ...same,
      amount: amount === "off" ? -1 : int64("amount", amount),
      per: seconds("per", per),
      by: [by].flat(),
      queues: [queues].flat(),
    };
    if (per && Math.round(milliseconds("per", per)) % 1000 !== 0) {
      this.#caller.warn(
        `limit ${name}: per is rounded up to ${limit.per} s; use whole seconds, and \`smooth\` to spread the claims`,
      );
    }
    await this.#caller.call("SetLimit", { limit }, options);
  }

  /**
   * Returns a limit and its usage per key, or `undefined` if it doesn't exist. With `find`, includes only keys that
   * contain this text; with `key`, exactly that key.
   */
  async get(name: string, options: CallOptions & { find?: string; key?: LimitKey } = {}): Promise<Limit | undefined> {
    const request = { name, key: keyOf(options.key), maxKeys: KEYS_SHOWN, find: options.find };
    return limitsIn(await this.#caller.call("GetLimits", request, options)).find((limit) => limit.name === name);
  }

  /** Returns all limits. */
  async list(options?: CallOptions): Promise<Limit[]> {
    return limitsIn(await this.#caller.call("GetLimits", { maxKeys: KEYS_SHOWN }, options));
  }

  /** Deletes a limit, which immediately unblocks its tasks. */
  async delete(name: string, options?: ChangeOptions): Promise<void> {
    await this.#caller.call("SetLimit", { limit: { name }, remove: true }, options);
  }

  /** Pauses a limit, or one `key` of it, so that its tasks can't start. Returns whether the limit exists. */
  async pause(
    name: string,
    options: ChangeOptions & { for: Span | "indefinitely"; key?: LimitKey; reason?: string },
  ): Promise<boolean> {
    checkNames(options, ["for", "key", "reason", "signal", "idempotencyKey"]);
    const pauseFor = options.for === "indefinitely" ? -1 : seconds("for", options.for) || 1;
    const request = { name, key: keyOf(options.key), pauseFor, reason: options.reason };
    return limitsIn(await this.#caller.call("PauseLimit", request, options)).length > 0;
  }

  /**
   * Ends the pause of one `key`, or that of the whole limit; `allKeys` also ends the pauses of individual keys. Returns
   * whether the limit exists.
   */
  async resume(name: string, options: ChangeOptions & { key?: LimitKey; allKeys?: boolean } = {}): Promise<boolean> {
    const request = { name, key: keyOf(options.key), allKeys: options.allKeys || undefined };
    return limitsIn(await this.#caller.call("PauseLimit", request, options)).length > 0;
  }
}

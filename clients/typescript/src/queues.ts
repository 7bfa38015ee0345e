/** The settings and figures of queues. */

import type { Caller, CallOptions, ChangeOptions } from "./nodes.js";
import { backoffOf, checkNames, whole } from "./requests.js";
import { type Span, seconds } from "./span.js";
import type { Backoff } from "./task.js";
import * as wire from "./wire.js";

/** The settings of a queue. 0 and empty mean no limit, or the server's default. */
export interface QueueSettings {
  /** The most tasks that all workers together hold at once. */
  maxInFlight: number;
  /** The most tasks that begin in a second. */
  maxClaimsPerSecond: number;
  /** The most tasks that wait; further submits throw {@link ResourceExhausted}. */
  maxWaiting: number;
  /** The label whose value is a task's group. */
  groupBy: string;
  maxInFlightPerGroup: number;
  /** Groups take turns. */
  fair: boolean;
  /** Groups that get more turns than others, which have 1. A change keeps those that it doesn't name; 0 removes one. */
  weights: Readonly<Record<string, number>>;
  /** Labels: of tasks with the same values, one at a time is worked on, in order. */
  orderBy: readonly string[];
  /** A dead task keeps those behind it in that order waiting. */
  deadStopsOrder: boolean;
  /** How long ended tasks are kept. */
  retention: Span;
  /** For tasks that name none. */
  defaultMaxAttempts: number;
  /** For tasks that name none. */
  defaultBackoff: Backoff | null;
}

/** A queue as it is now. */
export interface Queue {
  readonly settings: QueueSettings;
  /** Set while it is paused. */
  readonly paused: { readonly until: Date | undefined; readonly reason: string } | undefined;
  /** Live tasks that no worker holds, with the delayed ones, but without the dead and joins that wait for parts. */
  readonly waiting: number;
  readonly delayed: number;
  readonly inFlight: number;
}

/** How long a pause lasts, and why. */
export interface PauseOptions extends ChangeOptions {
  /** Default: until `resume`. */
  for?: Span;
  reason?: string;
}

const COUNTS = ["maxInFlight", "maxWaiting", "maxInFlightPerGroup", "defaultMaxAttempts"] as const;
const OTHERS = ["maxClaimsPerSecond", "groupBy", "fair", "weights", "orderBy", "deadStopsOrder", "retention", "defaultBackoff"];

type WireSettings = Partial<Record<(typeof COUNTS)[number] | "maxClaimsPerS" | "retention" | "pausedUntil", wire.Int64>> &
  Partial<Pick<QueueSettings, "groupBy" | "fair" | "orderBy" | "deadStopsOrder">> & {
    weights?: wire.Amounts;
    defaultRetryBackoff?: wire.Backoff;
    paused?: boolean;
    pauseReason?: string;
  };

function backoffIn({ initial, cap, factorPercent, jitterPercent }: wire.Backoff): Backoff {
  return {
    initial: { seconds: Number(initial) },
    ...(cap && { cap: { seconds: Number(cap) } }),
    factor: Number(factorPercent ?? 200) / 100,
    jitter: Number(jitterPercent ?? 0) / 100,
  };
}

function settingsIn(said: WireSettings = {}): QueueSettings {
  return {
    maxInFlight: Number(said.maxInFlight ?? 0),
    maxClaimsPerSecond: Number(said.maxClaimsPerS ?? 0),
    maxWaiting: Number(said.maxWaiting ?? 0),
    groupBy: said.groupBy ?? "",
    maxInFlightPerGroup: Number(said.maxInFlightPerGroup ?? 0),
    fair: said.fair ?? false,
    weights: wire.numbers(said.weights),
    orderBy: said.orderBy ?? [],
    deadStopsOrder: said.deadStopsOrder ?? false,
    retention: { seconds: Number(said.retention ?? 0) },
    defaultMaxAttempts: Number(said.defaultMaxAttempts ?? 0),
    defaultBackoff: said.defaultRetryBackoff ? backoffIn(said.defaultRetryBackoff) : null,
  };
}

/** `client.queues`. A queue needs no creating: it is there once a task or a setting names it. */
export class Queues {
  readonly #caller: Caller;

  /** @internal */
  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /** Changes the settings that are given, for all workers together. Returns all of them. */
  async set(queue: string, settings: Partial<QueueSettings>, options?: ChangeOptions): Promise<QueueSettings> {
    checkNames(settings, [...COUNTS, ...OTHERS]);
    const { maxClaimsPerSecond, retention, defaultBackoff, orderBy, ...same } = settings;
    const request = {
      queue,
      ...same,
      ...Object.fromEntries(COUNTS.map((name) => [name, whole(name, settings[name])])),
      maxClaimsPerS: whole("maxClaimsPerSecond", maxClaimsPerSecond),
      retention: seconds("retention", retention),
      defaultRetryBackoff: defaultBackoff === null ? {} : defaultBackoff && backoffOf(defaultBackoff),
      // For the server, no keys at all mean that nothing changes.
      orderBy: orderBy?.length === 0 ? [""] : orderBy,
    };
    return settingsIn((await this.#caller.call<{ settings?: WireSettings }>("SetQueue", request, options)).settings);
  }

  /** A queue's settings, and how many tasks it has. */
  async get(queue: string, options?: CallOptions): Promise<Queue> {
    type Response = { settings?: WireSettings; figures?: Partial<Record<"waiting" | "delayed" | "inFlight", wire.Int64>> };
    const { settings, figures } = await this.#caller.call<Response>("GetQueue", { queue }, options);
    return {
      settings: settingsIn(settings),
      paused: settings?.paused ? { until: wire.dateOf(settings.pausedUntil), reason: settings.pauseReason ?? "" } : undefined,
      waiting: Number(figures?.waiting ?? 0),
      delayed: Number(figures?.delayed ?? 0),
      inFlight: Number(figures?.inFlight ?? 0),
    };
  }

  /** The names of the queues that hold live tasks. */
  async list(options?: CallOptions): Promise<string[]> {
    return (await this.#caller.call<{ queues?: string[] }>("GetQueues", {}, options)).queues ?? [];
  }

  /** Lets no task of the queue begin. Submits go on. */
  async pause(queue: string, options: PauseOptions = {}): Promise<void> {
    const pauseFor = seconds("for", options.for);
    // For the server, 0 is for ever.
    const request = { queue, paused: true, pauseFor: pauseFor === 0 ? 1 : pauseFor, pauseReason: options.reason };
    await this.#caller.call("SetQueue", request, options);
  }

  /** Ends a pause. */
  async resume(queue: string, options?: ChangeOptions): Promise<void> {
    await this.#caller.call("SetQueue", { queue, paused: false }, options);
  }
}

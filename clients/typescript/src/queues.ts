/** Queue settings and statistics. */

import { type Span, seconds } from "./duration.js";
import type { Caller, CallOptions, ChangeOptions } from "./nodes.js";
import { backoffOf, checkNames, int64 } from "./requests.js";
import type { Status } from "./responses.js";
import type { Backoff } from "./types.js";
import * as wire from "./wire.js";

/** The settings of a queue. `"off"` removes a limit, and 0 is rejected; to stop work, pause the queue. In other settings, 0 is the default. */
export interface QueueSettings {
  /** The concurrency limit: the maximum number of in-flight tasks across all workers. */
  maxInFlight: number | "off";
  /** At most `amount` tasks start in any period of `per`. `null` removes the limit. */
  rateLimit?: { amount: number; per: Span } | null;
  /** Sets a `rateLimit` whose period is one second. It is ignored beside a `rateLimit`, even `null`. */
  maxClaimsPerSecond: number | "off";
  /** The maximum number of waiting tasks; further submits throw {@link ResourceExhausted}. */
  maxWaiting: number | "off";
  /** The label whose value is a task's group. */
  groupBy: string;
  maxInFlightPerGroup: number | "off";
  /** Like `maxWaiting`, for each group. */
  maxWaitingPerGroup: number | "off";
  /** Whether claims are scheduled fairly between groups. */
  fair: boolean;
  /** The weights of groups in fair scheduling; the default is 1. An update keeps unlisted groups, and 0 removes one. */
  weights: Readonly<Record<string, number>>;
  /**
   * Labels: tasks with the same values are processed one at a time, in order. A task holds its key until it has finished,
   * in every stage and while it is dead, except in a stage with {@link StageSettings.releasesKey}.
   */
  orderBy: readonly string[];
  /** Whether every dead task blocks the tasks behind it, even if it never held its key. */
  deadStopsOrder: boolean;
  /** Whether retries and scheduled tasks join the queue when they become due, instead of keeping the position of their submit. */
  dueOrder?: boolean;
  /** How long finished tasks are kept. */
  retention: Span;
  /** How long finished tasks keep their inputs and step values. */
  payloadRetention?: Span | "off";
  /** The maximum of {@link Queue.liveBytes}; further submits and messages throw {@link ResourceExhausted}. */
  maxBytes?: number | "off";
  /** How long dead tasks are kept before they are purged; with `"off"`, they are never purged. */
  deadRetention?: Span | "off";
  /** How long tasks may wait before a notification is sent; with `"off"`, any wait is acceptable. */
  acceptableWait?: Span | "off";
  /**
   * The server fails attempts that run for longer, even if their own `timeLimit` is longer.
   * The reason of the handler's `signal` is a `TimeoutError`.
   */
  timeLimit?: Span;
  /** The timeout of tasks that are submitted without one. It is a lease duration, so it doesn't limit the run time. */
  defaultTimeout?: Span;
  /** The lease duration if neither the claim nor the task has one. This library's workers always use their own. */
  defaultClaimTimeout?: Span;
  /** Applies to tasks that don't set `maxAttempts`. */
  defaultMaxAttempts: number | "off";
  /** Applies to tasks that don't set `backoff`. */
  defaultBackoff: Backoff | null;
}

/** The settings of one stage of a queue. They are removed like those of a queue, and omitted if they are not set. */
export interface StageSettings {
  /** Overrides the queue's setting and the definition's, as does `backoff`. */
  maxAttempts?: number | "off";
  backoff?: Backoff | null;
  /** The lease duration if the claim has none. This library's workers always use their own. */
  claimTimeout?: Span;
  /** Overrides the queue's setting, as does `acceptableWait`. */
  timeLimit?: Span;
  acceptableWait?: Span | "off";
  /** Applies in addition to the queue's limits, as does `rateLimit`. */
  maxInFlight?: number | "off";
  rateLimit?: { amount: number; per: Span } | null;
  /** A task that has waited in the stage for this long moves to the state `afterMaxWait`, by default `dead`. */
  maxWait?: Span | "off";
  afterMaxWait?: string;
  /** Whether tasks that wait in this stage hold no ordering key; see {@link QueueSettings.orderBy}. */
  releasesKey?: boolean;
}

/** A queue's settings and current statistics. */
export interface Queue {
  readonly settings: QueueSettings;
  /** The stages that have settings of their own, by name. */
  readonly stages?: Readonly<Record<string, StageSettings>>;
  /** Set while it is paused. */
  readonly paused: { readonly until: Date | undefined; readonly reason: string } | undefined;
  /** Live tasks that no worker holds. Includes delayed tasks, but not dead tasks or joins that wait for their parts. */
  readonly waiting: number;
  readonly delayed: number;
  readonly inFlight: number;
  /** The number of live tasks with each status. */
  readonly statuses: Readonly<Partial<Record<Status, number>>>;
  /** The approximate size of its data by kind, such as `tasks` or `messages`. */
  readonly storedBytes?: Readonly<Record<string, number>>;
  /** The size of its unfinished and dead tasks, with their steps and messages. */
  readonly liveBytes?: number;
}

/** The duration of a pause, and its reason. */
export interface PauseOptions extends ChangeOptions {
  /** Default: until `resume`. */
  for?: Span;
  reason?: string;
}

const COUNTS = ["maxInFlight", "maxWaiting", "maxInFlightPerGroup", "maxWaitingPerGroup", "defaultMaxAttempts"] as const;
const SPANS = ["retention", "defaultTimeout", "defaultClaimTimeout", "timeLimit"] as const;
const SPANS_OR_OFF = ["payloadRetention", "deadRetention", "acceptableWait"] as const;
const OTHERS = [
  "rateLimit",
  "maxClaimsPerSecond",
  "groupBy",
  "fair",
  "weights",
  "orderBy",
  "deadStopsOrder",
  "dueOrder",
  "maxBytes",
  "defaultBackoff",
];

const STAGE_COUNTS = ["maxAttempts", "maxInFlight"] as const;
const STAGE_SPANS = ["claimTimeout", "timeLimit"] as const;
const STAGE_SPANS_OR_OFF = ["acceptableWait", "maxWait"] as const;
const STAGE_OTHERS = ["backoff", "rateLimit", "afterMaxWait", "releasesKey", "clear"];

type WireStage = Partial<Record<(typeof STAGE_COUNTS | typeof STAGE_SPANS | typeof STAGE_SPANS_OR_OFF)[number], wire.Int64>> &
  Pick<StageSettings, "afterMaxWait" | "releasesKey"> & {
    stage: string;
    retryBackoff?: wire.Backoff;
    rateLimit?: WireSettings["rateLimit"];
  };

type ListedName = (typeof COUNTS | typeof SPANS | typeof SPANS_OR_OFF)[number];

type WireSettings = Partial<Record<ListedName | "maxClaimsPerS" | "maxBytes" | "pausedUntil", wire.Int64>> &
  Partial<Pick<QueueSettings, "groupBy" | "fair" | "orderBy" | "deadStopsOrder" | "dueOrder">> & {
    weights?: wire.Amounts;
    defaultRetryBackoff?: wire.Backoff;
    rateLimit?: { amount?: wire.Int64; per?: wire.Int64 };
    paused?: boolean;
    pauseReason?: string;
    stages?: WireStage[];
  };

function backoffIn({ initial, cap, factorPercent, jitterPercent }: wire.Backoff): Backoff {
  return {
    initial: { seconds: Number(initial) },
    ...(cap && { cap: { seconds: Number(cap) } }),
    factor: Number(factorPercent ?? 200) / 100,
    jitter: Number(jitterPercent ?? 0) / 100,
  };
}

function rateLimitOf(limit: QueueSettings["rateLimit"]): WireSettings["rateLimit"] {
  if (!limit) return limit === null ? {} : undefined;
  return { amount: int64("rateLimit.amount", limit.amount ?? NaN), per: seconds("rateLimit.per", limit.per) };
}

const limitOf = (name: string, limit: number | "off" | undefined) => (limit === "off" ? -1 : int64(name, limit));

const limitIn = (limit: wire.Int64 | undefined) => Number(limit ?? 0) || "off";

const rateLimitIn = (limit: WireSettings["rateLimit"]) =>
  limit && { rateLimit: { amount: Number(limit.amount), per: { seconds: Number(limit.per) } } };

const spanOf = (name: string, span: Span | "off" | undefined) => (span === "off" ? -1 : seconds(name, span));

function spansIn<Name extends string>(said: Partial<Record<NoInfer<Name>, wire.Int64>>, names: readonly Name[]) {
  const set = names.filter((name) => Number(said[name] ?? 0) !== 0);
  return Object.fromEntries(set.map((name) => [name, Number(said[name]) < 0 ? "off" : { seconds: Number(said[name]) }]));
}

function stageIn(said: WireStage): StageSettings {
  return {
    ...Object.fromEntries(STAGE_COUNTS.filter((name) => said[name]).map((name) => [name, Number(said[name])])),
    ...spansIn(said, [...STAGE_SPANS, ...STAGE_SPANS_OR_OFF]),
    ...(said.retryBackoff && { backoff: backoffIn(said.retryBackoff) }),
    ...rateLimitIn(said.rateLimit),
    ...(said.afterMaxWait && { afterMaxWait: said.afterMaxWait }),
    ...(said.releasesKey && { releasesKey: true }),
  };
}

function settingsIn(said: WireSettings = {}): QueueSettings {
  return {
    maxInFlight: limitIn(said.maxInFlight),
    ...rateLimitIn(said.rateLimit),
    maxClaimsPerSecond: limitIn(said.maxClaimsPerS),
    maxWaiting: limitIn(said.maxWaiting),
    groupBy: said.groupBy ?? "",
    maxInFlightPerGroup: limitIn(said.maxInFlightPerGroup),
    maxWaitingPerGroup: limitIn(said.maxWaitingPerGroup),
    fair: said.fair ?? false,
    weights: wire.numbers(said.weights),
    orderBy: said.orderBy ?? [],
    deadStopsOrder: said.deadStopsOrder ?? false,
    ...(said.dueOrder && { dueOrder: true }),
    retention: { seconds: 0 },
    ...spansIn(said, [...SPANS, ...SPANS_OR_OFF]),
    ...(said.maxBytes && { maxBytes: Number(said.maxBytes) }),
    defaultMaxAttempts: limitIn(said.defaultMaxAttempts),
    defaultBackoff: said.defaultRetryBackoff ? backoffIn(said.defaultRetryBackoff) : null,
  };
}

/** Manages queues. Available as `client.queues`. A queue is created implicitly by its first task or setting. */
export class Queues {
  readonly #caller: Caller;

  /** @internal */
  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /** Changes the given settings, which apply across all workers. Returns all settings. */
  async set(queue: string, settings: Partial<QueueSettings>, options?: ChangeOptions): Promise<QueueSettings> {
    checkNames(settings, [...COUNTS, ...SPANS, ...SPANS_OR_OFF, ...OTHERS]);
    const { rateLimit, maxClaimsPerSecond, defaultBackoff, orderBy, ...same } = settings;
    const request = {
      queue,
      ...same,
      ...Object.fromEntries(COUNTS.map((name) => [name, limitOf(name, settings[name])])),
      ...Object.fromEntries(SPANS.map((name) => [name, seconds(name, settings[name])])),
      ...Object.fromEntries(SPANS_OR_OFF.map((name) => [name, spanOf(name, settings[name])])),
      // Settings that were read have both.
      maxClaimsPerS: rateLimit === undefined ? limitOf("maxClaimsPerSecond", maxClaimsPerSecond) : undefined,
      rateLimit: rateLimitOf(rateLimit),
      maxBytes: limitOf("maxBytes", settings.maxBytes),
      defaultRetryBackoff: defaultBackoff === null ? {} : defaultBackoff && backoffOf(defaultBackoff),
      // The server treats an empty list as "unchanged".
      orderBy: orderBy?.length === 0 ? [""] : orderBy,
    };
    const response = await this.#caller.call<{ settings?: WireSettings }>("SetQueue", request, options);
    return settingsIn(response.settings);
  }

  /** Changes the given settings of one stage; `clear` first removes all of them. Returns all of the stage's settings. */
  async setStage(
    queue: string,
    stage: string,
    settings: StageSettings & { clear?: boolean },
    options?: ChangeOptions,
  ): Promise<StageSettings> {
    checkNames(settings, [...STAGE_COUNTS, ...STAGE_SPANS, ...STAGE_SPANS_OR_OFF, ...STAGE_OTHERS]);
    const { backoff, rateLimit, ...same } = settings;
    const change = {
      stage,
      ...same,
      ...Object.fromEntries(STAGE_COUNTS.map((name) => [name, limitOf(name, settings[name])])),
      ...Object.fromEntries(STAGE_SPANS.map((name) => [name, seconds(name, settings[name])])),
      ...Object.fromEntries(STAGE_SPANS_OR_OFF.map((name) => [name, spanOf(name, settings[name])])),
      retryBackoff: backoff === null ? {} : backoff && backoffOf(backoff),
      rateLimit: rateLimitOf(rateLimit),
    };
    const response = await this.#caller.call<{ settings?: WireSettings }>("SetQueue", { queue, stage: change }, options);
    return stageIn(response.settings?.stages?.find((each) => each.stage === stage) ?? { stage });
  }

  /** Returns a queue's settings and task counts. */
  async get(queue: string, options?: CallOptions): Promise<Queue> {
    type Response = {
      settings?: WireSettings;
      figures?: Partial<Record<"waiting" | "delayed" | "inFlight" | "liveBytes", wire.Int64>> & {
        statuses?: wire.Amounts;
        storedBytes?: wire.Amounts;
      };
    };
    const { settings, figures } = await this.#caller.call<Response>("GetQueue", { queue }, options);
    return {
      settings: settingsIn(settings),
      ...(settings?.stages && { stages: Object.fromEntries(settings.stages.map((each) => [each.stage, stageIn(each)])) }),
      paused: settings?.paused ? { until: wire.dateOf(settings.pausedUntil), reason: settings.pauseReason ?? "" } : undefined,
      waiting: Number(figures?.waiting ?? 0),
      delayed: Number(figures?.delayed ?? 0),
      inFlight: Number(figures?.inFlight ?? 0),
      statuses: wire.numbers(figures?.statuses),
      ...(figures?.storedBytes && { storedBytes: wire.numbers(figures.storedBytes), liveBytes: Number(figures.liveBytes ?? 0) }),
    };
  }

  /** Returns the names of the queues that contain live tasks. */
  async list(options?: CallOptions): Promise<string[]> {
    return (await this.#caller.call<{ queues?: string[] }>("GetQueues", {}, options)).queues ?? [];
  }

  /** Pauses a queue, so that none of its tasks start. Submits still succeed. */
  async pause(queue: string, options: PauseOptions = {}): Promise<void> {
    const pauseFor = seconds("for", options.for);
    // The server treats 0 as an indefinite pause.
    const request = { queue, paused: true, pauseFor: pauseFor === 0 ? 1 : pauseFor, pauseReason: options.reason };
    await this.#caller.call("SetQueue", request, options);
  }

  /** Resumes a paused queue. */
  async resume(queue: string, options?: ChangeOptions): Promise<void> {
    await this.#caller.call("SetQueue", { queue, paused: false }, options);
  }
}

/** Cron schedules. */

import type { Connection } from "./connection.js";
import { errorOf } from "./errors.js";
import type { CallOptions, ChangeOptions } from "./nodes.js";
import { checkNames, requestOf } from "./requests.js";
import { jsonOrText, type Status, type Task, taskOf } from "./responses.js";
import type { Submission } from "./types.js";
import * as wire from "./wire.js";

/** The options of a schedule. */
export interface ScheduleOptions extends ChangeOptions {
  /** An IANA name such as `Europe/Berlin`; default: UTC. */
  timeZone?: string;
  /** Which missed ticks still submit a task if no server was running at their time; default: `last`. */
  missed?: "last" | "all" | "none";
  /** Default: unchanged, so that a deployment doesn't resume a schedule that an operator has paused. */
  paused?: boolean;
}

/** A schedule that is declared in code. */
export interface DeclaredSchedule extends Pick<ScheduleOptions, "timeZone" | "missed"> {
  cron: string;
  task: Submission;
}

/** The options of `schedules.sync`. */
export interface SyncOptions extends CallOptions {
  /** Returns the changes without applying them. */
  dryRun?: boolean;
  /** Replaces schedules of the same names that the application did not create. */
  takeOver?: boolean;
}

/** The metadata key that identifies the application to which a schedule belongs. */
const OWNER = "app";

/** A schedule and its current state. */
export interface Schedule {
  readonly name: string;
  readonly cron: string;
  readonly timeZone: string;
  readonly paused: boolean;
  /** The task that each tick submits. */
  readonly task: { readonly name: string; readonly queue: string; readonly input: unknown };
  readonly nextTick: Date | undefined;
  readonly lastTick: Date | undefined;
  /** The number of ticks that submitted a task, and the number that were skipped. */
  readonly submitted: number;
  readonly skipped: number;
  /** Its most recent tasks, newest first. */
  readonly recent: readonly ScheduleOutcome[];
  readonly lastSuccess: Date | undefined;
  /** How many of its tasks have become dead or expired since the last success. */
  readonly consecutiveFailures: number;
  /** How many attempts have failed since the last success. */
  readonly failedAttempts: number;
}

/** A task that a schedule submitted. */
export interface ScheduleOutcome {
  readonly uuid: string;
  readonly time: Date;
  /** Whether it was submitted on request, and not by a tick. */
  readonly isManual: boolean;
  /** `undefined` if it is no longer known. */
  readonly status: Status | undefined;
  readonly runTimeMs: number;
  readonly lastError: string | undefined;
}

interface WireSchedule extends Partial<Record<"nextTick" | "lastTick" | "submitted" | "skipped", wire.Int64>> {
  name: string;
  cron: string;
  timeZone?: string;
  paused?: boolean;
  task: wire.Submit;
  recent?: (Pick<ScheduleOutcome, "status" | "lastError"> & {
    taskUuid: string;
    time: wire.Int64;
    isManual?: boolean;
    runTimeUs?: wire.Int64;
  })[];
  lastSuccess?: wire.Int64;
  consecutiveFailures?: wire.Int64;
  failedAttempts?: wire.Int64;
}

function scheduleOf({ name, cron, task, ...said }: WireSchedule): Schedule {
  return {
    name,
    cron,
    timeZone: said.timeZone ?? "UTC",
    paused: said.paused ?? false,
    task: { name: task.metadata?.[wire.FUNCTION] ?? "", queue: task.queue, input: jsonOrText(task.payload) },
    nextTick: wire.dateOf(said.nextTick),
    lastTick: wire.dateOf(said.lastTick),
    submitted: Number(said.submitted ?? 0),
    skipped: Number(said.skipped ?? 0),
    recent: (said.recent ?? []).map((each) => ({
      uuid: each.taskUuid,
      time: wire.dateOf(each.time) ?? new Date(0),
      isManual: each.isManual ?? false,
      status: each.status,
      runTimeMs: Number(each.runTimeUs ?? 0) / 1000,
      lastError: each.lastError,
    })),
    lastSuccess: wire.dateOf(said.lastSuccess),
    consecutiveFailures: Number(said.consecutiveFailures ?? 0),
    failedAttempts: Number(said.failedAttempts ?? 0),
  };
}

/**
 * Manages cron schedules. Available as `client.schedules`. The server stores them and submits one task per tick,
 * regardless of the number of workers.
 */
export class Schedules {
  readonly #caller: Connection;

  /** @internal */
  constructor(caller: Connection) {
    this.#caller = caller;
  }

  /**
   * Creates or replaces the schedule with this name. `cron` has five fields, or six with seconds first, or is a
   * shorthand such as `@daily` or `@every 90m`.
   */
  async put(name: string, cron: string, task: Submission, options: ScheduleOptions = {}): Promise<Schedule> {
    checkNames(options, ["timeZone", "missed", "paused", "signal", "idempotencyKey"]);
    const request = {
      name,
      cron,
      // Ticks don't belong to the trace or run that created their schedule.
      task: await requestOf(task, { isTemplate: true, warn: this.#caller.warn }),
      timeZone: options.timeZone,
      missed: options.missed && `MISSED_TICKS_${options.missed.toUpperCase()}`,
      paused: options.paused,
      keepPause: options.paused === undefined,
      declaredBy: options.paused === false ? "application" : undefined,
    };
    return scheduleOf((await this.#caller.call<{ schedule: WireSchedule }>("PutSchedule", request, options)).schedule);
  }

  /**
   * Puts an application's schedules, named `APP.NAME`, and then deletes those that it no longer declares. Paused
   * schedules stay paused. Returns the names of both.
   */
  async sync(
    app: string,
    declared: Readonly<Record<string, DeclaredSchedule>>,
    options: SyncOptions = {},
  ): Promise<{ put: string[]; deleted: string[] }> {
    checkNames(options, ["dryRun", "takeOver", "signal"]);
    if (typeof app !== "string" || !app) throw new TypeError("sync: the first argument must be the application's name");
    const { dryRun, takeOver, signal } = options;
    const wanted = new Map(Object.entries(declared).map(([name, schedule]) => [`${app}.${name}`, schedule]));
    for (const [name, schedule] of wanted) {
      checkNames(schedule, ["cron", "task", "timeZone", "missed"]);
      const { metadata } = await requestOf(schedule.task, { isTemplate: true });
      if ((metadata?.[OWNER] ?? app) !== app) throw new TypeError(`${name}: the metadata key ${OWNER} is reserved for its owner`);
    }
    const deleted: string[] = [];
    for (const { name, task } of await this.#list({ signal })) {
      const isOwn = name.startsWith(`${app}.`) && task.metadata?.[OWNER] === app;
      if (isOwn && !wanted.has(name)) deleted.push(name);
      if (!isOwn && wanted.has(name) && !takeOver) {
        throw errorOf("already_exists", `the schedule ${name} does not belong to ${app}; pass takeOver to replace it`);
      }
    }
    if (!dryRun) {
      for (const [name, { cron, task, ...rest }] of wanted) {
        const metadata = { ...task.options.metadata, [OWNER]: app };
        await this.put(name, cron, { ...task, options: { ...task.options, metadata } }, { ...rest, signal });
      }
      for (const name of deleted) await this.delete(name, { signal });
    }
    return { put: [...wanted.keys()], deleted };
  }

  /** Returns a schedule, or `undefined` if it doesn't exist. */
  async get(name: string, options?: CallOptions): Promise<Schedule | undefined> {
    const { schedule } = await this.#caller.call<{ schedule?: WireSchedule }>("GetSchedule", { name }, options);
    return schedule && scheduleOf(schedule);
  }

  /** Returns all schedules, ordered by name. */
  async list(options?: CallOptions): Promise<Schedule[]> {
    return (await this.#list(options)).map(scheduleOf);
  }

  async #list(options?: CallOptions): Promise<WireSchedule[]> {
    const all: WireSchedule[] = [];
    for (;;) {
      const request = { after: all.at(-1)?.name, limit: wire.MAX_BATCH };
      const page = await this.#caller.call<{ schedules?: WireSchedule[]; more?: boolean }>("ListSchedules", request, options);
      all.push(...(page.schedules ?? []));
      if (!page.more) return all;
    }
  }

  /** Deletes a schedule, but not the tasks it has submitted. Returns whether it existed. */
  async delete(name: string, options?: ChangeOptions): Promise<boolean> {
    return (await this.#caller.call<{ schedule?: WireSchedule }>("DeleteSchedule", { name }, options)).schedule !== undefined;
  }

  /** Submits a schedule's task now, even if it is paused. Returns `undefined` if the schedule doesn't exist. */
  async run(name: string, options?: ChangeOptions): Promise<Task | undefined> {
    const { task } = await this.#caller.call<wire.Found>("RunSchedule", { name }, options);
    return task && taskOf(task);
  }
}

/** Tasks by the calendar. */

import { jsonOrText, type Task, taskOf } from "./answers.js";
import type { Caller, CallOptions, ChangeOptions } from "./nodes.js";
import { checkNames, requestOf } from "./requests.js";
import type { Submission } from "./task.js";
import * as wire from "./wire.js";

/** How a schedule ticks. */
export interface ScheduleOptions extends ChangeOptions {
  /** An IANA name such as `Europe/Berlin`; default: UTC. */
  timeZone?: string;
  /** Which ticks still submit a task if no server ran at their time; default: the `last`. */
  missed?: "last" | "all" | "none";
  /** Default: as it is, so that a deployment doesn't resume what an operator has paused. */
  paused?: boolean;
}

/** A schedule as it is now. */
export interface Schedule {
  readonly name: string;
  readonly cron: string;
  readonly timeZone: string;
  readonly paused: boolean;
  /** What each tick submits. */
  readonly task: { readonly name: string; readonly queue: string; readonly input: unknown };
  readonly nextTick: Date | undefined;
  readonly lastTick: Date | undefined;
  /** How many ticks have submitted a task, and how many have not. */
  readonly submitted: number;
  readonly skipped: number;
}

interface WireSchedule extends Partial<Record<"nextTick" | "lastTick" | "submitted" | "skipped", wire.Int64>> {
  name: string;
  cron: string;
  timeZone?: string;
  paused?: boolean;
  task: wire.Submit;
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
  };
}

/** `client.schedules`. The server keeps them, and submits one task for each tick, however many workers there are. */
export class Schedules {
  readonly #caller: Caller;

  /** @internal */
  constructor(caller: Caller) {
    this.#caller = caller;
  }

  /** Creates the schedule of this name, or replaces it. `cron` has five fields, or six with seconds first, or is like `@daily`. */
  async put(name: string, cron: string, task: Submission, options: ScheduleOptions = {}): Promise<Schedule> {
    checkNames(options, ["timeZone", "missed", "paused", "signal", "idempotencyKey"]);
    const request = {
      name,
      cron,
      // Its ticks belong to no trace or run of whoever puts it.
      task: await requestOf(task, {}),
      timeZone: options.timeZone,
      missed: options.missed && `MISSED_TICKS_${options.missed.toUpperCase()}`,
      paused: options.paused ?? (await this.get(name, options))?.paused,
    };
    return scheduleOf((await this.#caller.call<{ schedule: WireSchedule }>("PutSchedule", request, options)).schedule);
  }

  /** `undefined` if there is none of this name. */
  async get(name: string, options?: CallOptions): Promise<Schedule | undefined> {
    const { schedule } = await this.#caller.call<{ schedule?: WireSchedule }>("GetSchedule", { name }, options);
    return schedule && scheduleOf(schedule);
  }

  /** All schedules, by name. */
  async list(options?: CallOptions): Promise<Schedule[]> {
    const all: Schedule[] = [];
    for (;;) {
      const request = { after: all.at(-1)?.name, limit: wire.MOST_AT_ONCE };
      const page = await this.#caller.call<{ schedules?: WireSchedule[]; more?: boolean }>("ListSchedules", request, options);
      all.push(...(page.schedules ?? []).map(scheduleOf));
      if (!page.more) return all;
    }
  }

  /** Deletes a schedule; the tasks that it has submitted stay. Returns whether there was one. */
  async delete(name: string, options?: ChangeOptions): Promise<boolean> {
    return (await this.#caller.call<{ schedule?: WireSchedule }>("DeleteSchedule", { name }, options)).schedule !== undefined;
  }

  /** Submits a schedule's task now, also if it is paused. `undefined` if there is none of this name. */
  async run(name: string, options?: ChangeOptions): Promise<Task | undefined> {
    const { task } = await this.#caller.call<wire.Found>("RunSchedule", { name }, options);
    return task && taskOf(task);
  }
}

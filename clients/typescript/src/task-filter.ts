/** Selects tasks for listing and for bulk operations. */

import type { Caller, CallOptions } from "./nodes.js";
import { checkNames, uuidOf } from "./requests.js";
import type { FoundTask, Status } from "./responses.js";
import type { AnyDefinition, TaskRef } from "./types.js";
import * as wire from "./wire.js";

/** Matches the tasks that meet all of the given conditions. */
export interface TaskFilter<Args = unknown, Result = unknown> {
  /** Tasks of this definition, including those under its aliases. */
  of?: AnyDefinition & { readonly "~types"?: { args: Args; result: Result } };
  /** Default: the queue of `of`, or else all queues. */
  queue?: string;
  /** Tasks with one of these statuses; an empty list matches none. Default: all live tasks, including dead ones. */
  status?: Status | readonly Status[];
  /** Such as `dead`, or a state that the application defines. */
  state?: string;
  /** Tasks of this stage, whether they wait, run or have died there. */
  stage?: string;
  /** The unique key. A list by key includes finished tasks. */
  unique?: string;
  /** An empty list matches no task. */
  uuids?: readonly string[];
  run?: string;
  /** Labels and other metadata. */
  metadata?: Readonly<Record<string, string>>;
}

/** The order of a list. Each alias of a definition is listed separately. */
export interface ListOptions extends CallOptions {
  /** Default: by uuid; generated uuids follow the submit time. `dueTime` lists only scheduled and retrying tasks. */
  order?: "submitTime" | "dueTime";
  newestFirst?: boolean;
}

/** A task in a list. */
export interface ListedTask<Args = unknown, Result = unknown> extends FoundTask<Result> {
  /** Its input as a handler receives it; `undefined` if that doesn't match the schema or is no longer stored. */
  readonly args: Args | undefined;
}

/** Returns one protocol filter for each name of the definition. */
export function filtersOf(filter: TaskFilter): object[] {
  checkNames(filter, ["of", "queue", "status", "state", "stage", "unique", "uuids", "run", "metadata"]);
  const { of, queue = of?.queue, status, state, stage, unique, uuids, run, metadata } = filter;
  // The server would treat these as no restriction.
  if ([status, unique, uuids].some((given) => given?.length === 0)) return [];
  const common = {
    queue,
    statuses: status && [status].flat(),
    currentState: state,
    stage,
    uniqueKey: unique,
    uuids,
    run,
    metadata,
    isArchived: ["completed", "canceled", "expired"].includes(state ?? "") || undefined,
  };
  if (!of) return [common];
  return [of.name, ...(of.options.aliases ?? [])].map((name) => ({
    ...common,
    metadata: { ...metadata, [wire.FUNCTION]: name },
  }));
}

/** Returns the filter of a bulk operation, which an unset variable must not widen. */
export function bulkFilterOf(tasks: TaskRef | TaskFilter, method: string): TaskFilter {
  if (typeof tasks === "string" || "uuid" in Object(tasks)) return { uuids: [uuidOf(tasks as TaskRef)] };
  const { metadata, ...others } = (tasks ?? {}) as TaskFilter;
  const entries = Object.values(metadata ?? {});
  const conditions = [...Object.values(others), ...entries];
  if (conditions.length === 0 || !conditions.every(Boolean) || (metadata && entries.length === 0)) {
    throw new TypeError(`${method}: expected a task, its uuid, or a filter without empty conditions`);
  }
  return tasks as TaskFilter;
}

/** Runs a bulk operation, and returns the number of changed tasks. In JSON, a node rejects unknown conditions. */
export async function changeAll(
  caller: Caller,
  method: string,
  wanted: TaskFilter,
  { signal, includeRunning, ...changes }: CallOptions & { includeRunning?: boolean; force?: boolean; fromStep?: string },
): Promise<number> {
  // `bulkFilterOf` has rejected unset conditions, so a queue alone is deliberate.
  const everything = Object.keys(wanted).join() === "queue" || undefined;
  let count = 0;
  for (const filter of filtersOf(wanted)) {
    let page: { changed?: wire.Int64; nextPageToken?: string } = {};
    do {
      const target = {
        filter,
        everything,
        includeInFlight: includeRunning,
        maxTasks: wire.MAX_BATCH,
        pageToken: page.nextPageToken,
      };
      page = await caller.call(method, { target, ...changes }, { signal });
      count += Number(page.changed ?? 0);
    } while (page.nextPageToken);
  }
  return count;
}

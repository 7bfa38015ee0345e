/** Selects tasks for listing and requeueing. */

import { checkNames } from "./requests.js";
import type { Task } from "./responses.js";
import type { AnyDefinition } from "./types.js";
import * as wire from "./wire.js";

/** Matches the tasks that meet all of the given conditions. */
export interface TaskFilter<Args = unknown, Result = unknown> {
  /** Tasks of this definition, including those under its aliases. */
  of?: AnyDefinition & { readonly "~types"?: { args: Args; result: Result } };
  /** Default: the queue of `of`, or else all queues. */
  queue?: string;
  /** Such as `dead` or `completed`. Default: all live tasks, including dead ones. */
  state?: string;
  run?: string;
  /** Labels and other metadata. */
  metadata?: Readonly<Record<string, string>>;
}

/** A task in a list. */
export interface ListedTask<Args = unknown, Result = unknown> extends Task<Result> {
  /** Its input as a handler receives it; `undefined` if that doesn't match the schema or is no longer stored. */
  readonly args: Args | undefined;
}

/** Returns one protocol filter for each name of the definition. */
export function filtersOf(filter: TaskFilter): object[] {
  checkNames(filter, ["of", "queue", "state", "run", "metadata"]);
  const { of, queue = of?.queue, state, run, metadata } = filter;
  const common = {
    queue,
    currentState: state,
    run,
    metadata,
    isArchived: ["completed", "canceled", "expired"].includes(state ?? ""),
  };
  if (!of) return [common];
  return [of.name, ...(of.options.aliases ?? [])].map((name) => ({
    ...common,
    metadata: { ...metadata, [wire.FUNCTION]: name },
  }));
}

/** Like {@link filtersOf}, for dead tasks. An unset variable must not widen a bulk operation. */
export function deadFiltersOf(filter: TaskFilter): object[] {
  const { metadata = {}, ...others } = filter ?? {};
  const conditions = [...Object.values(others), ...Object.values(metadata)];
  if (conditions.length === 0 || !conditions.every(Boolean)) {
    throw new TypeError("requeue: expected a task, its uuid, or a filter without empty conditions");
  }
  return filtersOf({ ...filter, state: "dead" });
}

/** The calls with which a client sends messages to a task and reads its durable values. */

import { ResultMissing, TaskFailed } from "./errors.js";
import type { Caller, CallOptions, Policy } from "./nodes.js";
import { requestOf, uuidOf } from "./requests.js";
import { jsonOrText } from "./responses.js";
import { check, type Schema } from "./schema.js";
import type { Submission, TaskRef } from "./types.js";
import { untagged } from "./values.js";
import * as wire from "./wire.js";

/** A task, its uuid, or its unique key. A submission such as `refund.with({ order: 7 })` stands for its unique key. */
export type TaskTarget = TaskRef | Submission | { queue: string; unique: string };

/** Identifies a sent message, and the task that has it. It is plain JSON, so another process can wait for the reply. */
export interface Receipt {
  readonly uuid: string;
  readonly queue: string;
  readonly unique: string | undefined;
  readonly messageId: string;
  /** Whether sending the message submitted the task. */
  readonly submitted: boolean;
}

/** The options for reading a task's value. */
export interface ValueOptions<Value> extends CallOptions {
  schema?: Schema<unknown, Value>;
  /** Returns the newest value whose name begins with the given name. */
  prefix?: boolean;
  /** Waits for the value, and throws `TaskFailed` if the task ends without it. */
  wait?: boolean;
}

/** A durable value of a task. */
export interface SavedStep {
  readonly name: string;
  /** What wrote it. A `pending` step has begun or failed, and will run again. */
  readonly source: wire.Step["source"];
  /** `undefined` once the task has finished, unless its payload is kept. */
  readonly value: unknown;
  readonly savedAt: Date | undefined;
  /** The last error of the step or child. */
  readonly error: string | undefined;
  readonly childUuid: string | undefined;
}

export interface Address {
  uuid?: string;
  queue?: string;
  uniqueKey?: string;
}

export interface FoundStep {
  step?: wire.Step;
  uuid?: string;
  state?: string;
  hasEnded?: boolean;
}

export async function addressOf(task: TaskTarget, method: string): Promise<Address> {
  if (typeof task !== "object" || !task || "uuid" in task || "then" in task) return { uuid: uuidOf(task as TaskRef) };
  const { queue, uniqueKey } = "definition" in task ? await requestOf(task, {}) : { queue: task.queue, uniqueKey: task.unique };
  if (!uniqueKey) throw new TypeError(`${method}: the task must have a uuid or a unique key`);
  return { queue, uniqueKey };
}

export async function sendMessage(caller: Caller, request: object, policy: Policy): Promise<Receipt> {
  const sent = await caller.call<Address & Partial<Receipt>>("SendMessage", request, policy);
  const { uuid, queue = "", uniqueKey: unique, messageId = "", submitted = false } = sent;
  if (!uuid) throw new TaskFailed("cannot send the message: the task has finished or does not exist", "");
  return { uuid, queue, unique, messageId, submitted };
}

/** The task may pass its key to a next task between the two calls. */
export async function cancelByKey(
  caller: Caller,
  address: Address,
  cancel: (uuid: string) => Promise<boolean>,
  { signal }: CallOptions,
): Promise<boolean> {
  for (let tried: string | undefined; ;) {
    const { uuid } = await caller.call<FoundStep>("GetStep", { ...address, name: "cancel" }, { signal });
    if (!uuid || uuid === tried) return false;
    if (await cancel(uuid)) return true;
    tried = uuid;
  }
}

export function jsonOfStep({ source, value }: wire.Step): unknown {
  return source === "worker" ? untagged(jsonOrText(value)) : jsonOrText(value);
}

/** Returns why a name has no ordinary value, if that is so. */
function failureOf({ source, failure, childOutcome, childError }: wire.Step): string | undefined {
  if (source === "failure") return `the step failed: ${failure?.message}`;
  if (source === "canceled") return "the task was canceled";
  if (source === "timeout") return "the wait timed out";
  return source === "child" && childOutcome !== "completed" ? `the child task is ${childOutcome}` : childError;
}

export async function readValue(
  caller: Caller,
  request: object,
  subject: string,
  { schema, wait, signal }: ValueOptions<unknown>,
): Promise<unknown> {
  const waitMs = wait ? wire.MAX_WAIT_MS : 0;
  for (;;) {
    const policy = { signal, waitMs, isRepeated: wait };
    const { step, state = "", hasEnded } = await caller.call<FoundStep>("GetStep", { ...request, waitMs }, policy);
    if (step && failureOf(step)) throw new ResultMissing(`cannot read ${subject}: ${failureOf(step)}`);
    if (step) return check(schema, jsonOfStep(step), subject);
    if (!wait) return undefined;
    if (hasEnded) throw new TaskFailed(`cannot read ${subject}: the task ${state ? `is ${state}` : "does not exist"}`, state);
  }
}

export async function loadSteps(
  caller: Caller,
  uuid: string,
  options?: CallOptions,
): Promise<wire.Answer & { steps: wire.Step[] }> {
  const steps: wire.Step[] = [];
  let page: wire.Answer & { nextPageToken?: string } = {};
  do {
    page = await caller.call("GetSteps", { uuid, pageToken: page.nextPageToken }, options);
    steps.push(...(page.steps ?? []));
  } while (page.nextPageToken);
  return { steps, waits: page.waits };
}

export async function readSteps(caller: Caller, uuid: string, options?: CallOptions): Promise<SavedStep[]> {
  return (await loadSteps(caller, uuid, options)).steps.map((step) => ({
    name: step.name,
    source: step.source,
    value: step.failure ? undefined : jsonOfStep(step),
    savedAt: wire.dateOf(step.time),
    error: step.failure?.message ?? step.childError,
    childUuid: step.childUuid,
  }));
}

/** Builds the requests that submit tasks. */

import { currentAttempt } from "./current-task.js";
import { milliseconds, seconds } from "./duration.js";
import { InvalidValue } from "./errors.js";
import { snapshot, stringify } from "./json.js";
import { Payload } from "./payload.js";
import { toBase64 } from "./platform.js";
import { SHARED_KEY } from "./shared-keys.js";
import type {
  AnyDefinition,
  Backoff,
  ClientRef,
  CommonOptions,
  Submission,
  SubmissionData,
  SubmitOptions,
  TaskOptions,
  TaskRef,
} from "./types.js";
import { timeOrderedUuid } from "./uuid.js";
import { encode, jsonOf } from "./values.js";
import * as wire from "./wire.js";

export const DEFAULT_ATTEMPTS = 25;
export const DEFAULT_BACKOFF = { initial: 1, cap: 3600, factorPercent: 200, jitterPercent: 20 } satisfies wire.Backoff;

const COMMON = "queue state priority maxAttempts backoff expiresIn keepResult uniqueMode sharesKey metadata unique costs";
export const OF_DEFINITIONS = `${COMMON} labels timeLimit handlesCancel aliases input output`.split(" ");
const OF_SUBMITS = `${COMMON} delay notBefore uuid run after before ifPartFails`.split(" ");

/** The properties that a task inherits from the context in which it is submitted. */
export interface Inherited {
  trace?: Record<string, string>;
  run?: string;
  warn?: (message: string) => void;
  /** Set for a schedule, whose ticks must not share generated defaults. */
  isTemplate?: boolean;
}

/** Returns the application's trace context, or else that of the current task, together with the current task's run. */
export function inherited(client: ClientRef | undefined, task = currentAttempt()?.task): Inherited {
  const { trace, warn } = client?.connection ?? {};
  const carrier: Record<string, string> = {};
  trace?.(carrier);
  const { traceparent, tracestate } = carrier.traceparent ? carrier : (task?.metadata ?? {});
  return { trace: traceparent ? { traceparent, ...(tracestate && { tracestate }) } : undefined, run: task?.run, warn };
}

/** Rejects unknown options. In untyped code, an option from another library would otherwise be silently ignored. */
export function checkNames(options: object, known: readonly string[]): void {
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown) throw new TypeError(`${unknown}: unknown option; valid options: ${known.join(", ")}`);
}

/** Like `checkNames`, but only warns. */
export function warnOfNames(subject: string, options: object, known: readonly string[], warn: Inherited["warn"]): void {
  for (const name of Object.keys(options))
    if (!known.includes(name)) warn?.(`${subject}: ignoring the unknown option ${name}; valid options: ${known.join(", ")}`);
}

export function warnOfBackoff(backoff: Backoff | undefined, warn: Inherited["warn"]): void {
  if (backoff) warnOfNames("backoff", backoff, ["initial", "cap", "factor", "jitter"], warn);
}

export function uuidOf(task: TaskRef): string {
  const uuid = typeof task === "string" ? task : task?.uuid;
  if (typeof uuid !== "string") throw new TypeError("expected a task or its uuid; check for a missing `await`");
  return uuid;
}

export function backoffOf({ initial, cap, factor = 2, jitter = 0 }: Backoff): wire.Backoff {
  return {
    initial: seconds("backoff.initial", initial) || 1,
    cap: seconds("backoff.cap", cap),
    factorPercent: int64("backoff.factor", Math.round(factor * 100)),
    jitterPercent: int64("backoff.jitter", Math.round(jitter * 100)),
  };
}

/** Returns why the server would reject a backoff, if it would. */
export function backoffProblem({ initial, cap, factorPercent, jitterPercent }: wire.Backoff = {}): string | undefined {
  const [factor, jitter] = [Number(factorPercent) || 200, Number(jitterPercent ?? 0)];
  if (Number(initial) > wire.MAX_DELAY_S) return "backoff.initial must be at most 365 days";
  if (Number(cap) > wire.MAX_DELAY_S) return "backoff.cap must be at most 365 days";
  if (factor < 100 || factor > 10_000) return "backoff.factor must be from 1 to 100";
  return jitter < 0 || jitter > 100 ? "backoff.jitter must be from 0 to 1" : undefined;
}

/** Without a cap, a step's policy gets the default cap. */
export function policyBackoffOf({ backoff }: Pick<CommonOptions, "backoff">): wire.Backoff | undefined {
  if (!backoff) return undefined;
  const given = backoffOf(backoff);
  if (given.cap) return given;
  return { ...given, cap: Math.max(DEFAULT_BACKOFF.cap, Number(given.initial)) };
}

/** Encodes a 64-bit integer. Rejects NaN, which JSON would turn into `null` and the server would read as 0. */
export function int64(name: string, value: number | bigint | undefined): string | undefined {
  if (value === undefined) return undefined;
  if (typeof value === "bigint" || Number.isSafeInteger(value)) return String(value);
  throw new RangeError(`${name}: must be an integer (a bigint beyond 2 ** 53), got ${value}`);
}

function dueAt({ delay, notBefore }: SubmitOptions): string | undefined {
  if (delay !== undefined && notBefore !== undefined) throw new TypeError("delay and notBefore: specify only one of them");
  if (delay === undefined && notBefore === undefined) return undefined;
  const ms = delay === undefined ? notBefore?.getTime?.() : Date.now() + Math.ceil(milliseconds("delay", delay));
  if (ms === undefined || Number.isNaN(ms)) throw new TypeError(`notBefore: must be a valid Date, got ${notBefore}`);
  return String(BigInt(ms) * 1_000_000n);
}

/** The JSON of inputs at the time of `with`. It covers class instances, which a snapshot can't copy. */
const captured = new WeakMap<object, string | undefined>();

/** Builds a submission that later changes to its input and options don't affect. */
export function capture(definition: AnyDefinition, input: unknown, options: SubmitOptions): SubmissionData {
  const submission = { definition, input: snapshot(input), options: snapshot(options) };
  if (definition.options.input && input) captured.set(submission, jsonOf(input, true));
  const unused = currentAttempt()?.unused;
  if (unused && unused.size < wire.MAX_BATCH) unused.add(submission);
  return submission;
}

/** Returns the payload, and the arguments that a worker will decode from it. */
async function payloadOf(submission: SubmissionData, from: Inherited): Promise<{ json: string; args: Record<string, unknown> }> {
  const { definition, input = {} } = submission;
  const [name, schema] = [definition.name, definition.options.input];
  const json = captured.get(submission) ?? stringify(input, name, schema !== undefined);
  if (!json.startsWith("{"))
    throw new InvalidValue(`${name}: the input must be an object of named arguments, got ${json.slice(0, 40)}`);
  if (!schema) return { json, args: input as Record<string, unknown> };
  const args = (await encode(schema, input, name, json)).decoded as Record<string, unknown>;
  const payload = new Payload(schema, json, args);
  const varying = await payload.normalize(!from.isTemplate);
  if (varying) from.warn?.(`${name}: the schema generates a different ${varying} in each attempt; pass the value explicitly`);
  return { json: payload.json, args };
}

function labelsOf(
  labels: NonNullable<TaskOptions<Record<string, unknown>>["labels"]>,
  args: Record<string, unknown>,
): Record<string, string> {
  const pairs = typeof labels === "function" ? Object.entries(labels(args)) : labels.map((name) => [name, args[name]] as const);
  const shown = pairs.map(([name, value = null]) => {
    if (value === null || typeof value !== "object") return [name, String(value)];
    throw new InvalidValue(`labels: ${name} is an object; pass a function as \`labels\` to select a part of it`);
  });
  return Object.fromEntries(shown);
}

function warnOfIgnored(
  { definition, options: own }: SubmissionData,
  metadata: Record<string, string>,
  warn: Inherited["warn"],
): void {
  const { name, options: usual } = definition;
  const mode = own.uniqueMode ?? usual.uniqueMode ?? "keep";
  if (mode !== "keep" && (own.unique ?? usual.unique) === undefined)
    warn?.(`${name}: uniqueMode "${mode}" has no effect without \`unique\``);
  else if (mode === "debounce" && !(own.delay ?? own.notBefore))
    warn?.(`${name}: uniqueMode "debounce" needs a \`delay\` in each submit`);
  if ((metadata[wire.FUNCTION] ?? name) !== name)
    warn?.(`${name}: ignoring the metadata key or label "${wire.FUNCTION}", which is reserved for the task's name`);
  warnOfBackoff(own.backoff ?? usual.backoff, warn);
}

/** A renamed function shares its keys with the tasks that were queued under its aliases. */
function sharingOf({ definition: { options: usual }, options: own }: SubmissionData): Record<string, string> | undefined {
  const names = [...((own.sharesKey ?? usual.sharesKey) ? ["*"] : []), ...(usual.aliases ?? [])].join(",");
  return names ? { [SHARED_KEY]: names } : undefined;
}

/** Builds the submit request for one task. */
export async function requestOf(submission: SubmissionData, from: Inherited): Promise<wire.Submit> {
  if (!submission?.definition) throw new TypeError("expected a task to submit, such as `sendMail.with({ order: 7 })`");
  currentAttempt()?.unused.delete(submission);
  const { trace, run, warn } = from;
  const { definition, options: own } = submission;
  const usual = definition.options as TaskOptions<Record<string, unknown>>;
  checkNames(usual, OF_DEFINITIONS);
  checkNames(own, OF_SUBMITS);
  const { json, args } = await payloadOf(submission, from);
  const maxAttempts = own.maxAttempts ?? usual.maxAttempts;
  if (maxAttempts !== undefined && maxAttempts < 1) throw new RangeError(`maxAttempts: must be at least 1, got ${maxAttempts}`);
  const backoff = own.backoff ?? usual.backoff;
  const expiresIn = seconds("expiresIn", own.expiresIn ?? usual.expiresIn);
  const uniqueMode = own.uniqueMode ?? usual.uniqueMode;
  const costs = own.costs ?? (typeof usual.costs === "function" ? usual.costs(args) : usual.costs);
  const metadata = { ...(usual.labels && labelsOf(usual.labels, args)), ...usual.metadata, ...own.metadata };
  const uniqueKey = own.unique ?? (typeof usual.unique === "function" ? usual.unique(args) : usual.unique);
  const sharing = uniqueKey ? sharingOf(submission) : undefined;
  warnOfIgnored(submission, metadata, warn);
  return {
    queue: own.queue || definition.queue,
    currentState: own.state ?? usual.state,
    payload: toBase64(json),
    metadata: { ...(metadata.traceparent ? undefined : trace), ...sharing, ...metadata, [wire.FUNCTION]: definition.name },
    priority: int64("priority", own.priority ?? usual.priority),
    uuid: own.uuid,
    notBefore: dueAt(own),
    uniqueKey,
    uniqueMode: uniqueMode && `UNIQUE_MODE_${uniqueMode.toUpperCase()}`,
    maxAttempts: maxAttempts === Infinity ? 0 : int64("maxAttempts", maxAttempts ?? DEFAULT_ATTEMPTS),
    queueMaxAttempts: maxAttempts === undefined,
    retryBackoff: backoff ? backoffOf(backoff) : DEFAULT_BACKOFF,
    queueRetryBackoff: !backoff,
    keepResult: own.keepResult ?? usual.keepResult ?? definition.options.output !== undefined,
    expiresIn: expiresIn === 0 ? 1 : expiresIn,
    after: own.after?.map(uuidOf),
    before: own.before?.map(uuidOf),
    ifPartFails: own.ifPartFails && `IF_PART_FAILS_${own.ifPartFails.toUpperCase()}`,
    run: own.run ?? run,
    costs: costs && wire.wholeUnits("costs", costs, warn),
  };
}

/** Builds the submit requests for the parts, followed by that of the join that depends on them. */
export async function gatherRequests(parts: Iterable<Submission>, join: Submission, from: Inherited): Promise<wire.Submit[]> {
  const [last, ...wanted] = await Promise.all([join, ...parts].map((each) => requestOf(each, from)));
  const named = wanted.map((part) => ({ ...part, uuid: part.uuid ?? timeOrderedUuid(), keepResult: true }));
  const { after = [], ...rest } = last as wire.Submit;
  return [...named, { ...rest, after: [...after, ...named.map(({ uuid }) => uuid)] }];
}

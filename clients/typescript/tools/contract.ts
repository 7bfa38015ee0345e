/** The adapter for the suite of the clients' contract: tests/clients/README.md says what it does. */

import { AsyncLocalStorage } from "node:async_hooks";
import { spawn } from "node:child_process";
import { writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Worker as Thread } from "node:worker_threads";
import * as corndogs from "corndogs-client";
import { inPlace } from "corndogs-client/testing";
import {
  type Alternative,
  type Batch,
  type BatchItem,
  Canceled,
  ChildFailed,
  type Job,
  RetryAfter,
  StepFailed,
  Suspended,
  Worker,
} from "corndogs-client/worker";
import * as z from "zod/mini";
import { Semaphore } from "../src/abort.js";
import { parse, stringify } from "../src/json.js";

// biome-ignore lint/suspicious/noExplicitAny: what the suite sends has no types
type Loose = Record<string, any>;

const KINDS = [
  [corndogs.InvalidValue, "arguments"],
  [corndogs.InvalidArgument, "invalid"],
  [corndogs.AlreadyExists, "exists"],
  [corndogs.ResourceExhausted, "full"],
  [corndogs.Unavailable, "unavailable"],
  [DOMException, "unavailable"],
  [corndogs.TaskFailed, "failed"],
  [corndogs.ResultMissing, "missing"],
] as const;

const program = z.strictObject({ steps: z.array(z.any()) });
const act = corndogs.defineTask("act", { input: program, keepResult: true });
const strict = corndogs.defineTask("strict", { input: program, keepResult: true, handlesCancel: "strict" });
const staged = (state: string, queue?: string, maxAttempts?: number) =>
  corndogs.defineTask("staged", { input: program, queue, state, maxAttempts });
const bulk = corndogs.defineTask<{ n: number; mode: string }, number>("bulk");
const values = corndogs.defineTask("values", {
  keepResult: true,
  input: z.strictObject({
    integer: z.coerce.bigint(),
    number: z.number(),
    text: z.string(),
    truth: z.boolean(),
    day: z.iso.date(),
    moment: z.coerce.date(),
    price: z.string(),
    key: z.uuid(),
    color: z.enum(["red"]),
    days: z.array(z.iso.date()),
    keys: z.record(z.string(), z.uuid()),
    nothing: z.nullable(z.string()),
  }),
});

/** 1 after `go`. A thread reads the requests and sets it, since a handler may block the main one. */
const go = new Int32Array(new SharedArrayBuffer(4));
let client: corndogs.Client;

function say(said: object): void {
  writeSync(1, `${stringify(said, "said", true)}\n`);
}

async function wait({ signal, task }: Job, stays: boolean): Promise<void> {
  const cancelled = () => say({ event: "cancelled", task: task.uuid });
  if (signal.aborted) cancelled();
  else signal.addEventListener("abort", cancelled);
  while (!Atomics.load(go, 0)) await sleep(20, undefined, stays ? {} : { signal });
}

/** The application's logger: `console` has no minimum level and no masking, so applications wrap it. */
const logger = {
  debug: (_message: string) => {},
  warn: (message: string, fields: Loose) => console.warn(message, "password" in fields ? { ...fields, password: "***" } : fields),
};
const RECORDS: Record<string, () => void> = {
  suppressed: () => logger.debug("hidden"),
  masked: () => logger.warn("signed in", { password: "hunter2" }),
  fields: () => logger.warn("payment declined", { order: 4711, code: "card_expired" }),
  unprintable: () => {
    const { proxy, revoke } = Proxy.revocable({}, {});
    revoke();
    logger.warn("odd value \ud800", { proxy, bare: Object.create(null), large: 1n });
  },
};

async function around(job: Job, handler: () => Promise<unknown>): Promise<void> {
  say({ event: "around", task: job.task.uuid });
  await wait(job, true);
  await handler().finally(() => say({ event: "left", task: job.task.uuid }));
}

async function onDead({ uuid }: corndogs.Task): Promise<void> {
  say({ event: "on_dead", task: uuid });
  while (!Atomics.load(go, 0)) await sleep(20, undefined, { ref: false });
  say({ event: "left", task: uuid });
}

async function work(jobs: Pick<Job, "task" | "signal">[], seconds: number, mode: string): Promise<void> {
  let finished = false;
  const write = (event: string) => {
    for (const { task } of jobs) say({ event, task: task.uuid, attempt: task.attempt, at: Date.now() / 1000, finished });
  };
  write("start");
  if (mode === "crash") process.kill(process.pid, "SIGKILL");
  try {
    finished = await sleep(seconds * 1000, true, mode === "cooperative" ? { signal: jobs[0]?.signal } : {});
  } finally {
    write("stop");
  }
}

const prompts = new Map<number, (response: Loose) => void>();
let lastPrompt = 0;

function prompt({ task }: Job, fields: Loose, signal?: AbortSignal): Promise<Loose> {
  const number = ++lastPrompt;
  return new Promise<Loose>((resolve) => {
    prompts.set(number, resolve);
    signal?.addEventListener("abort", () => resolve({ value: -1 }));
    say({ event: "prompt", prompt: number, task: task.uuid, attempt: task.attempt, ...fields });
  }).finally(() => prompts.delete(number));
}

class EffectError extends Error {}

function effect(
  { name, tag, max_attempts, backoff_s, timeout_s, cooperative, until_cancel, throttles }: Loose,
  job: Job,
): Promise<unknown> {
  const work = async (key: string) => {
    const { value, error } = await prompt(job, { tag, key }, cooperative ? job.signal : undefined);
    if (error !== undefined)
      throw throttles ? new RetryAfter({ seconds: 600 }, error, { counts: false }) : new EffectError(error);
    while (until_cancel && !job.cancelRequested) await sleep(20);
    return value;
  };
  const policy = { maxAttempts: max_attempts, backoff: { initial: { seconds: backoff_s ?? 1 } } };
  return job.step(name, work, max_attempts || backoff_s ? { ...policy, timeout: timeout_s && { seconds: timeout_s } } : {});
}

async function together({ steps, settles, limit }: Loose, job: Job): Promise<unknown[]> {
  const semaphore = new Semaphore(limit || Infinity);
  const branches = (steps as Loose[]).map((step) => semaphore.run(() => lastOf([step], job)));
  if (settles) {
    const errors = (await Promise.allSettled(branches)).flatMap((each) => (each.status === "rejected" ? [each.reason] : []));
    if (errors.length > 0) throw errors.find((error) => error instanceof Suspended) ?? errors[0];
  }
  return Promise.all(branches);
}

const shared = new AsyncLocalStorage<number[]>();
const pushed = () => [...(shared.getStore() ?? [])];

async function undo({ name, tag, by_item }: Loose, job: Job): Promise<void> {
  for (const [position, item] of pushed().reverse().entries())
    await effect({ name: `${name}-${by_item ? item : position}`, tag: `${tag}-${item}`, max_attempts: 3 }, job);
}

const CAUGHT = [
  [Canceled, "canceled"],
  [ChildFailed, "child"],
  [StepFailed, "step"],
  [EffectError, "step"],
  [RetryAfter, "step"],
] as const;

async function attempt({ steps, catch: handlers, rethrow, if_last }: Loose, job: Job): Promise<unknown> {
  try {
    return await lastOf(steps, job);
  } catch (error) {
    const handler = handlers?.[CAUGHT.find(([type]) => error instanceof type)?.[1] ?? ""];
    if (!handler || (if_last && !job.isLastAttempt)) throw error;
    const value = await lastOf(handler, job);
    if (rethrow) throw error;
    return value;
  }
}

async function valuesOf(steps: Loose[] | undefined, job: Job): Promise<unknown[]> {
  const values: unknown[] = [];
  for (const step of steps ?? []) values.push((await STEPS[step.do]?.(step, job)) ?? null);
  return values;
}

const lastOf = async (steps: Loose[] | undefined, job: Job) => (await valuesOf(steps, job)).at(-1) ?? null;
const definitionOf = (name: string) => (name === strict.name ? strict : act);
const targetOf = ({ uuid, queue, unique_key }: Loose) => uuid ?? { queue, unique: unique_key };
const timeoutOf = (seconds: number) => AbortSignal.timeout(Math.ceil(seconds * 1000));
const child = ({ function: name, steps, queue, max_attempts = 1 }: Loose) =>
  definitionOf(name).with({ steps }, { queue, maxAttempts: max_attempts });

function alternativeOf(step: Loose): Alternative {
  if (step.do === "call") return child(step);
  if (step.do === "sleep") return { sleep: { seconds: step.s } };
  return step.do === "receive" ? { topic: step.topic, schema: z.int() } : { signal: z.int() };
}

async function runInPlace({ function: name, steps, replay, inputs = [] }: Loose): Promise<object> {
  const worker = new Worker(client).handle(act, doSteps).handle(strict, doSteps);
  worker.handle(staged("paid"), doSteps);
  let outcome = {};
  const test = async () => {
    const task = await client.submit(definitionOf(name), { steps }, { maxAttempts: 1 });
    outcome = { state: task.state, result: task.state === "completed" ? ((await client.result(task)) ?? null) : undefined };
  };
  const timed = inputs.map(({ at_s, ...input }: Loose) => ({ ...input, at: { seconds: at_s } }));
  return inPlace(worker, test, { replay, inputs: timed }).then(
    () => outcome,
    (error) => ({ state: "dead", error: String(error) }),
  );
}

const STEPS: Record<string, (step: Loose, job: Job) => unknown> = {
  work: ({ s, first_s = s, mode }, job) => work([job], job.task.failedAttempts ? s : first_s, mode),
  block: () => void Atomics.wait(go, 0, 0),
  spin: ({ s }) => {
    for (const end = performance.now() + s * 1000; performance.now() < end;);
  },
  wait: (_, job) => wait(job, false),
  stay: (_, job) => wait(job, true),
  child: ({ s }) => say({ event: "child", pid: spawn("sleep", [String(s)], { stdio: "ignore" }).pid }),
  report: async ({ times, s }, { report }) => {
    for (let done = 1; done <= times; done++) {
      report(done, times, "rows");
      await sleep((s * 1000) / times);
    }
  },
  log: async ({ text, times = 1 }) => {
    for (let number = 0; number < times; number++) {
      console.error(text, number);
      await sleep(0);
    }
  },
  log_record: async (step) => RECORDS[step.case]?.(),
  submit: async ({ queue, unique_key }) => void (await client.submit(act, { steps: [] }, { queue, unique: unique_key })),
  next: ({ queue, state, times = 0 }, { next }) => {
    const metadata = Object.fromEntries(Array.from({ length: times }, (_, number) => [`key${number}`, "value"]));
    next(act.with({ steps: [] }, { queue, state, metadata }));
  },
  move: ({ state, steps, priority }, { move }) => move(state, { input: steps && { steps }, priority }),
  fail_first: ({ times }, { task }) => {
    if (task.attempt <= times) throw new Error("not yet");
  },
  use: ({ tokens }, { used }) => used({ tokens }),
  refuse: ({ limit, s, times }, { task }) => {
    if (task.attempt <= times) throw new RetryAfter({ seconds: s }, "too many requests", { pause: limit, counts: false });
  },
  step: ({ name, value, s = 0 }, job) =>
    job.step(name, (key) => {
      say({ event: "step", task: job.task.uuid, name, key });
      return sleep(s * 1000, value);
    }),
  wait_signal: async ({ name, timeout_s, after_s, swallow }, job) => {
    if (after_s) await sleep(after_s * 1000);
    const waiting = job.wait(name, { schema: z.int(), timeout: timeout_s && { seconds: timeout_s }, default: "timeout" });
    return swallow ? waiting.catch(() => {}) : waiting;
  },
  sleep: ({ name, s }, job) => job.sleep(name, { seconds: s }),
  call: (step, job) => job.call(step.name, child(step)),
  call_all: async (step, job) => {
    const children = step.children.map((steps: Loose[]) => child({ ...step, steps }));
    return (await job.callAll(step.name, children as corndogs.Submission[])).map((value) => value ?? null);
  },
  start: async (step, job) => void (await job.start(step.name, child(step))),
  cancel_child: ({ name }, job) => job.cancelChild(name),
  effect,
  try: attempt,
  list: ({ steps }, job) => valuesOf(steps, job),
  show: async ({ tag, steps }, job) => {
    const value = await lastOf(steps, job);
    await prompt(job, { tag, value });
    return value;
  },
  race: async ({ name, of, then }, job) => {
    const winner = await job.first(
      name,
      Object.fromEntries((of as Loose[]).map((each) => [each.name as string, alternativeOf(each)])),
    );
    return [winner.name, winner.value ?? null, await lastOf(then?.[winner.name], job)];
  },
  uncancelable: ({ steps }, job) => job.uncancelable(() => lastOf(steps, job)),
  receive: ({ name, topic, timeout_s }, job) =>
    job.receive(name, topic, { schema: z.int(), timeout: timeout_s && { seconds: timeout_s }, default: "timeout" }),
  reply: ({ name, value }, job) => job.reply(name, value),
  publish: ({ name, value }, job) => job.publish(name, value),
  patched: ({ name }, job) => job.patched(name),
  continue: ({ queue, unique_key, steps }, { next }) => next(act.with({ steps }, { queue, unique: unique_key })),
  first: ({ name, signals }, job) =>
    job.first(name, Object.fromEntries(signals.map((each: string) => [each, { signal: z.int() }]))),
  together,
  shared: ({ steps }, job) => shared.run([], () => lastOf(steps, job)),
  push: ({ value }) => void shared.getStore()?.push(value),
  pushed,
  undo,
  parts: async (_, job) => (await job.parts()).map(({ result }) => result ?? null),
  return: ({ value }) => value,
  return_long: ({ bytes }) => "x".repeat(bytes),
  fail: ({ text, cause }) => {
    throw new Error(text, { cause: new Error(cause) });
  },
};

async function doSteps({ steps }: { steps: Loose[] }, job: Job): Promise<unknown> {
  say({ event: "begun", task: job.task.uuid, attempt: job.task.attempt, last: job.isLastAttempt });
  let result: unknown;
  for (const step of steps) {
    result = STEPS[step.do]?.(step, job);
    if (result instanceof Promise) result = await result;
  }
  say({ event: "ended", task: job.task.uuid });
  return result;
}

async function doBatch(items: readonly BatchItem<{ n: number; mode: string }>[], batch: Batch): Promise<(number | Error)[]> {
  say({ event: "batch", items: items.map(({ args }) => args.n) });
  while (items.some(({ args }) => args.mode === "wait") && !Atomics.load(go, 0))
    await sleep(20, undefined, { signal: batch.signal });
  const jobs = items.map(({ job }) => job);
  if (items[0]?.args.mode === "work") await work(jobs, items[0].args.n / 1000, "stubborn");
  return items.map(({ args: { n, mode }, job }) => {
    job.used({ tokens: n });
    if (mode === "raise") throw new Error("bad batch");
    if (mode === "move") job.move("paid");
    if (mode === "retry") return new RetryAfter({ seconds: 100 });
    return mode === "error" ? new Error(`bad item ${n}`) : 2 * n;
  });
}

function filterOf({ queue, statuses, state, stage, unique_key }: Loose): corndogs.TaskFilter {
  return JSON.parse(JSON.stringify({ queue, status: statuses, state, stage, unique: unique_key }));
}

function summaryOf(task: corndogs.FoundTask | undefined): object | undefined {
  return task && { uuid: task.uuid, status: task.status ?? "", stage: task.stage ?? "", arguments: task.input ?? null };
}

const REQUESTS: Record<string, (request: Loose) => unknown> = {
  open: ({ addresses }) => {
    client = new corndogs.Client(addresses);
    return client.addresses;
  },
  submit: async ({ function: name, arguments: input, queue, uuid, priority, expires_in_s, backoff_s, timeout_s, ...rest }) => {
    const signal = timeout_s && AbortSignal.timeout(Math.ceil(timeout_s * 1000));
    const expiresIn = expires_in_s && { seconds: expires_in_s };
    const options = { queue, uuid, priority, expiresIn, signal, backoff: backoff_s && { initial: { seconds: backoff_s } } };
    if (name !== "act") return (await client.submit(values, { ...input, moment: new Date(input.moment) }, options)).uuid;
    const key = { unique: rest.unique_key, uniqueMode: rest.unique_mode, sharesKey: rest.shares_key };
    const join = { after: rest.after, ifPartFails: rest.if_part_fails };
    const task = await client.submit(act, input, { ...options, ...key, ...join, state: rest.state });
    if (rest.result_timeout_s) await client.result(task, { signal: timeoutOf(rest.result_timeout_s) });
    return task.uuid;
  },
  submit_concurrently: ({ submits }) => Promise.all(submits.map((submit: Loose) => responseTo({ ...submit, do: "submit" }))),
  result: ({ uuid, timeout_s }) => client.result(uuid, { signal: AbortSignal.timeout(timeout_s * 1000) }),
  signal: (request) => client.signal(targetOf(request), request.name, request.value),
  respond: (response) => prompts.get(response.prompt)?.(response),
  send: async ({ topic, value, steps, idempotency_key, timeout_s, ...task }) => {
    const target = steps ? act.with({ steps }, targetOf(task)) : targetOf(task);
    const receipt = await client.send(target, topic, value, { submit: Boolean(steps), idempotencyKey: idempotency_key });
    return { uuid: receipt.uuid, reply: timeout_s ? await client.reply(receipt, { signal: timeoutOf(timeout_s) }) : null };
  },
  value: async ({ name, prefix, timeout_s, ...task }) => {
    const waiting = timeout_s ? { wait: true, signal: timeoutOf(timeout_s) } : {};
    return z.int().parse(await client.value(targetOf(task), name, { prefix, ...waiting }));
  },
  steps: async ({ uuid }) => (await client.steps(uuid)).map(({ name, source }) => ({ name, source })),
  cancel: async ({ uuid, force }) => void (await client.cancel(uuid, { force })),
  in_place: runInPlace,
  get: async (task) => summaryOf(await client.get(targetOf(task))),
  list: async (request) => {
    const [tasks, order] = [[] as unknown[], request.order?.replace("_time", "Time")];
    for await (const task of client.list(filterOf(request), { order, newestFirst: request.newest_first }))
      tasks.push(summaryOf(task));
    return tasks;
  },
  cancel_all: (request) => client.cancelAll(filterOf(request)),
  requeue: (request) => client.requeue(filterOf(request)),
  run_now: (request) => client.runNow(filterOf(request)),
  rerun: async ({ uuid, arguments: input }) => (await client.rerun(uuid, { input })).uuid,
  keep_payloads: async ({ queue, value }) =>
    void (await client.queues.set(queue, { payloadRetention: value < 0 ? "off" : { seconds: value } })),
  work: ({
    queue,
    concurrency,
    prefetch,
    lease_s,
    grace_s,
    time_limit_s,
    default_time_limit_s,
    max_abandoned,
    max_attempts,
    queue_weights,
    batch_size,
    linger_s,
    state,
    stage,
    hooks = [],
    functions = batch_size || stage ? [] : ["act", "values"],
  }) => {
    const worker = new Worker(client, {
      queues: [...new Set([queue, ...Object.keys(queue_weights ?? {})])],
      queueWeights: queue_weights,
      state,
      concurrency,
      prefetch,
      maxAbandoned: max_abandoned,
      timeLimit: default_time_limit_s && { seconds: default_time_limit_s },
      lease: { seconds: lease_s },
      grace: { seconds: grace_s },
      around: hooks.includes("around") ? around : undefined,
      onDead: hooks.includes("on_dead") ? onDead : undefined,
    });
    if (stage) worker.handle(staged(stage, queue, max_attempts < 0 ? Infinity : max_attempts), doSteps);
    if (batch_size) worker.handleBatch(bulk, { size: batch_size, linger: { seconds: linger_s } }, doBatch);
    const options = { maxAttempts: max_attempts, timeLimit: time_limit_s && { seconds: time_limit_s } };
    for (const each of [act, strict])
      if (functions.includes(each.name)) worker.handle({ ...each, options: { ...each.options, ...options } }, doSteps);
    if (functions.includes("values")) {
      worker.handle(values, ({ integer, number, text, truth, moment, ...same }) => {
        const utc = moment.toISOString().replace(".000", "");
        return { ...same, integer: String(integer), number: 2 * number, text: text.toUpperCase(), truth: !truth, moment: utc };
      });
    }
    // As in any program, a refusal ends the process. Otherwise it ends once nothing keeps it alive.
    void worker.run().then(() => reader.unref());
  },
};

async function responseTo(request: Loose): Promise<object> {
  try {
    client ??= new corndogs.Client();
    return { ok: (await REQUESTS[request.do]?.(request)) ?? null };
  } catch (error) {
    if (request.do === "work") throw error;
    const kind = KINDS.find(([type]) => error instanceof type)?.[1] ?? "other";
    return { error: { kind, message: String(error), reason: (error as corndogs.CorndogsError).reason } };
  }
}

async function serve(line: string): Promise<void> {
  const request = parse(line) as Loose;
  say({ id: request.id, ...(await responseTo(request)) });
}

const reader = new Thread(new URL("contract-reader.js", import.meta.url), { workerData: go });
reader.on("message", (line) => (line === null ? process.exit(0) : serve(line)));

/** The adapter for the suite of the clients' contract: tests/clients/README.md says what it does. */

import { spawn } from "node:child_process";
import { writeSync } from "node:fs";
import { Socket } from "node:net";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { isMainThread, parentPort, Worker as Thread, workerData } from "node:worker_threads";
import * as corndogs from "corndogs-client";
import { type Batch, type BatchItem, type Job, RetryAfter, Worker } from "corndogs-client/worker";
import * as z from "zod/mini";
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

const act = corndogs.defineTask("act", { input: z.strictObject({ steps: z.array(z.any()) }), keepResult: true });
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
const go: Int32Array = workerData ?? new Int32Array(new SharedArrayBuffer(4));
let client: corndogs.Client;

function say(said: object): void {
  writeSync(1, `${stringify(said, "said", true)}\n`);
}

async function wait({ signal, task }: Job, stays: boolean): Promise<void> {
  signal.addEventListener("abort", () => say({ event: "cancelled", task: task.uuid }));
  while (!Atomics.load(go, 0)) await sleep(20, undefined, stays ? {} : { signal });
}

const child = (steps: Loose[], queue: string) => act.with({ steps }, { queue, maxAttempts: 1 });

const STEPS: Record<string, (step: Loose, job: Job) => unknown> = {
  block: () => void Atomics.wait(go, 0, 0),
  spin: ({ s }) => {
    for (const end = performance.now() + s * 1000; performance.now() < end; );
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
  submit: async ({ queue }) => void (await client.submit(act, { steps: [] }, { queue })),
  next: ({ queue, times = 0 }, { next }) => {
    const metadata = Object.fromEntries(Array.from({ length: times }, (_, number) => [`key${number}`, "value"]));
    next(act.with({ steps: [] }, { queue, metadata }));
  },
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
  call: ({ name, queue, steps }, job) => job.call(name, child(steps, queue)),
  call_all: ({ name, queue, children }, job) =>
    job.callAll(
      name,
      children.map((steps: Loose[]) => child(steps, queue)),
    ),
  first: ({ name, signals }, job) =>
    job.first(name, Object.fromEntries(signals.map((each: string) => [each, { signal: z.int() }]))),
  together: ({ steps }, job) => Promise.all(steps.map((step: Loose) => STEPS[step.do]?.(step, job))),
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

async function doBatch(items: readonly BatchItem<{ n: number; mode: string }>[], { signal }: Batch): Promise<(number | Error)[]> {
  say({ event: "batch", items: items.map(({ args }) => args.n) });
  while (items.some(({ args }) => args.mode === "wait") && !Atomics.load(go, 0)) await sleep(20, undefined, { signal });
  return items.map(({ args: { n, mode }, job }) => {
    job.used({ tokens: n });
    if (mode === "raise") throw new Error("bad batch");
    if (mode === "retry") return new RetryAfter({ seconds: 100 });
    return mode === "error" ? new Error(`bad item ${n}`) : 2 * n;
  });
}

const REQUESTS: Record<string, (request: Loose) => unknown> = {
  open: ({ addresses }) => {
    client = new corndogs.Client(addresses);
    return client.addresses;
  },
  submit: async ({ function: name, arguments: input, queue, uuid, priority, expires_in_s, backoff_s, timeout_s }) => {
    const signal = timeout_s && AbortSignal.timeout(Math.ceil(timeout_s * 1000));
    const expiresIn = expires_in_s && { seconds: expires_in_s };
    const options = { queue, uuid, priority, expiresIn, signal, backoff: backoff_s && { initial: { seconds: backoff_s } } };
    if (name === "act") return (await client.submit(act, input, options)).uuid;
    return (await client.submit(values, { ...input, moment: new Date(input.moment) }, options)).uuid;
  },
  submit_concurrently: ({ submits }) => Promise.all(submits.map((submit: Loose) => responseTo({ ...submit, do: "submit" }))),
  result: ({ uuid, timeout_s }) => client.result(uuid, { signal: AbortSignal.timeout(timeout_s * 1000) }),
  signal: ({ uuid, queue, unique_key, name, value }) => client.signal(uuid ?? { queue, unique: unique_key }, name, value),
  work: ({
    queue,
    concurrency,
    prefetch,
    lease_s,
    grace_s,
    time_limit_s,
    max_attempts,
    queue_weights,
    batch_size,
    linger_s,
    functions = batch_size ? [] : ["act", "values"],
  }) => {
    const worker = new Worker(client, {
      queues: [...new Set([queue, ...Object.keys(queue_weights ?? {})])],
      queueWeights: queue_weights,
      concurrency,
      prefetch,
      lease: { seconds: lease_s },
      grace: { seconds: grace_s },
    });
    if (batch_size) worker.handleBatch(bulk, { size: batch_size, linger: { seconds: linger_s } }, doBatch);
    const options = { ...act.options, maxAttempts: max_attempts, timeLimit: time_limit_s && { seconds: time_limit_s } };
    if (functions.includes("act")) worker.handle({ ...act, options }, doSteps);
    if (functions.includes("values")) {
      worker.handle(values, ({ integer, number, text, truth, moment, ...same }) => {
        const utc = moment.toISOString().replace(".000", "");
        return { ...same, integer: String(integer), number: 2 * number, text: text.toUpperCase(), truth: !truth, moment: utc };
      });
    }
    // As in any program, a refusal ends the process. Otherwise it ends once nothing keeps it alive.
    void worker.run().then(() => reader?.unref());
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

function read(): void {
  const lines = createInterface(new Socket({ fd: 0, readable: true, writable: false }));
  lines.on("close", () => parentPort?.postMessage(null));
  lines.on("line", (line) => {
    const request = JSON.parse(line);
    if (request.do !== "go") return parentPort?.postMessage(line);
    Atomics.store(go, 0, 1);
    Atomics.notify(go, 0);
    say({ id: request.id, ok: null });
  });
}

const reader = isMainThread ? new Thread(new URL(import.meta.url), { workerData: go }) : undefined;
if (reader) reader.on("message", (line) => (line === null ? process.exit(0) : serve(line)));
else read();

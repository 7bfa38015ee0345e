import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { Client, defineTask, ResultMissing, type Span, TaskFailed } from "corndogs-client";
import { startServer } from "corndogs-client/testing";
import { currentJob, Dead, RetryAfter, Worker } from "corndogs-client/worker";
import * as z from "zod";
import { Latch } from "../src/abort.js";
import { aborted, recorder, until, working } from "./helpers.js";

const server = await startServer();
after(() => server.stop());
const log = recorder();
const client = new Client(server.address, { logger: log });

describe("a worker", { concurrency: 4 }, () => {
  test("gets and gives values by their schemas", async (t) => {
    const input = z.object({ at: z.coerce.date(), id: z.coerce.bigint(), days: z.number().default(1) });
    const later = defineTask("later", {
      queue: "values",
      input,
      output: z.object({ at: z.coerce.date(), id: z.coerce.bigint() }),
    });
    working(
      t,
      new Worker(client).handle(later, ({ at, id, days }) => ({ at: new Date(+at + days * 86_400_000), id: id + 1n })),
    );
    const task = await client.submit(later, { at: new Date(0), id: 2n ** 63n });
    const result: { at: Date; id: bigint } = await client.result(task);
    assert.deepEqual(result, { at: new Date(86_400_000), id: 2n ** 63n + 1n });
    assert.deepEqual(await client.result(task.uuid, { of: later }), result);
    assert.deepEqual(await client.result(task.uuid), { at: "1970-01-02T00:00:00Z", id: 2n ** 63n + 1n });
  });

  test("replays a caught error that has no exact copy, without using an attempt", async (t) => {
    const order = defineTask<{ isChild: boolean }, string>("order", { queue: "caught", maxAttempts: 1, keepResult: true });
    const declined = new Error("no funds");
    const worker = new Worker(client).handle(order, async ({ isChild }, { step, call }) => {
      if (isChild) return "invoiced";
      await step("charge", () => Promise.reject(declined)).catch((error) => error === declined || Promise.reject(error));
      return call("invoice", order.with({ isChild: true }));
    });
    working(t, worker);
    assert.equal(await client.result(await client.submit(order, { isChild: false })), "invoiced");
  });

  test("completes a task whose result can't be kept", async (t) => {
    const circle = defineTask<void, object>("circle", { queue: "results" });
    const response: Record<string, unknown> = {};
    response.request = { response };
    working(
      t,
      new Worker(client).handle(circle, () => response),
    );
    const [unasked, asked] = await client.submitMany([circle.with(), circle.with(undefined, { keepResult: true })]);
    await assert.rejects(client.result(unasked), (error) => error instanceof ResultMissing && /keepResult/.test(error.message));
    await assert.rejects(client.result(asked), /result\.request\.response: a circular reference/);
  });

  test("says what was thrown, whatever it is", async (t) => {
    const circle = new Error("round");
    circle.cause = circle;
    const thrown: [unknown, RegExp][] = [
      [undefined, /^undefined$/],
      ["a text", /^a text$/],
      [{ status: 500 }, /"status":500/],
      [Object.assign(Object.create(null), { id: 1n }), /cannot be displayed/],
      [new Error("nul \0 and half \ud83d"), /^Error: nul . and half \ufffd$/],
      [new AggregateError([new RangeError("inner")], "all"), /^AggregateError: all: RangeError: inner$/],
      [circle, /^Error: round, caused by Error: round/],
    ];
    const fails = defineTask<{ index: number }>("fails", { queue: "thrown", maxAttempts: 1 });
    working(
      t,
      new Worker(client).handle(fails, ({ index }) => Promise.reject(thrown[index]?.[0])),
    );
    for (const [index, [, message]] of thrown.entries()) {
      await assert.rejects(client.result(await client.submit(fails, { index })), { name: "TaskFailed", state: "dead", message });
    }
    assert.ok(log.lines.some((line) => /^fails \S+, attempt \d+: failed: AggregateError.*\n +at /.test(line)));
  });

  test("tries again or gives up as its handler says", async (t) => {
    class Gone extends Dead {}
    const moody = defineTask("moody", { queue: "moody", maxAttempts: 5 });
    let calls = 0;
    const worker = new Worker(client).handle(moody, () => {
      throw ++calls === 1 ? new RetryAfter({ seconds: 0 }) : new Gone("no such order", { cause: "404" });
    });
    working(t, worker);
    const task = await client.submit(moody);
    await assert.rejects(client.result(task), new TaskFailed("no such order, caused by 404", "dead"));
    assert.equal(calls, 2);
    assert.ok(!(new Dead() instanceof Gone));
  });

  test("fails an attempt at its time limit, though the handler returns then", async (t) => {
    const slow = defineTask("slow", { queue: "slow", maxAttempts: 1, timeLimit: { milliseconds: 30 } });
    working(
      t,
      new Worker(client).handle(slow, (_, { signal }) => aborted(signal)),
    );
    await assert.rejects(client.result(await client.submit(slow)), /exceeded its time limit of 0.03 s/);
  });

  test("applies its own time limit, unless a definition has another or opts out", async (t) => {
    const [worker, go] = [new Worker(client, { timeLimit: { milliseconds: 30 } }), new Latch()];
    const submit = (name: string, timeLimit?: Span | "off") => {
      const definition = defineTask(name, { queue: "default-limit", maxAttempts: 1, keepResult: true, timeLimit });
      worker.handle(definition, () => go.promise);
      return client.submit(definition);
    };
    const [off, own, unset] = [await submit("off", "off"), await submit("own", { milliseconds: 300 }), await submit("unset")];
    working(t, worker);
    await assert.rejects(client.result(unset), /time limit of 0.03 s/);
    await assert.rejects(client.result(own), /time limit of 0.3 s/);
    go.set();
    await client.result(off);
  });

  test("finds handlers by an alias, or as the only one of their queue", async (t) => {
    const renamed = defineTask<{ n: number }, number>("renamed", { queue: "names", aliases: ["old"] });
    const around = async (job: { task: { queue: string } }, work: () => Promise<unknown>) => `${job.task.queue} ${await work()}`;
    working(
      t,
      new Worker(client, { around }).handle(renamed, ({ n }) => n + (currentJob()?.task.queue.length ?? 0)),
    );
    for (const metadata of [{ function: "old" }, {}]) {
      const request = { queue: "names", payload: btoa('{"n": 1}'), keepResult: true, metadata };
      const { task } = await client.call<{ task: { uuid: string } }>("SubmitTask", request);
      assert.equal(await client.result(task.uuid), "names 6");
    }
  });

  test("sums up the parts of a join", async (t) => {
    const root = defineTask<{ of: number }, number>("root", { queue: "joins" });
    const sum = defineTask("sum", { queue: "joins", output: z.array(z.union([z.number(), z.string()])) });
    const worker = new Worker(client)
      .handle(root, ({ of }) => (of < 0 ? Promise.reject(new Dead("negative")) : Math.sqrt(of)))
      .handle(sum, async (_, { parts }) => (await parts(root)).map((part) => (part.ok ? part.result : part.error)));
    working(t, worker);
    const parts = [9, -1, 4].map((of) => root.with({ of }));
    assert.deepEqual(await client.result(await client.gather(parts, sum.with(undefined, { ifPartFails: "run" }))), [
      3,
      "negative",
      2,
    ]);
    assert.deepEqual(await client.result(await client.gather([], sum.with())), []);
    const picky = await client.gather(parts, sum.with(undefined, { ifPartFails: "cancel" }));
    await assert.rejects(client.result(picky), { state: "canceled" });
  });

  test("submits what comes next once, and only with its completion", async (t) => {
    const [plan, count] = [defineTask("plan", { queue: "next" }), defineTask("count", { queue: "next" })];
    const step = defineTask<{ text: string }, number>("step", { queue: "next" });
    let lengths: unknown[] = [];
    const worker = new Worker(client)
      .handle(plan, (_, { task, next, gather }) => {
        next(step.with({ text: "" }));
        // One is too long for the stream.
        gather([step.with({ text: "ü".repeat(400_000) }), step.with({ text: "a" })], count.with());
        if (task.attempt === 1) throw new RetryAfter({ seconds: 1 });
      })
      .handle(step, ({ text }) => text.length)
      .handle(count, async (_, { parts }) => {
        lengths = (await parts()).map(({ result }) => result);
      });
    working(t, worker);
    await client.submit(plan, undefined, { run: "planned" });
    const run = await client.getRun("planned", { wait: true });
    assert.deepEqual([run?.submitted, run?.completed, lengths], [5, 5, [400_000, 1]]);
  });

  test("fails a task whose next one can never be submitted", async (t) => {
    const large = defineTask<{ text: string }>("large", { queue: "never-next" });
    const nexts: [() => unknown, RegExp][] = [
      [() => currentJob()?.next(large.with({ text: "x".repeat(1_100_000) })), /payload/],
      [() => currentJob()?.next(large.with({ text: "x".repeat(4_000_000) })), /the next tasks must total at most/],
      [() => currentJob()?.next(large.with({ text: "" }, { uniqueMode: "other" as "keep" })), /uniqueMode/],
      [() => currentJob()?.next(large.with({ text: "" }, { metadata: { order: 7 as unknown as string } })), /metadata/],
      [() => currentJob()?.next(large.with({ text: "" }, { unique: "half \ud83d" })), /^JSON: /],
      [() => currentJob()?.next(large.with({ text: "" }, { priority: 2n ** 64n })), /priority/],
      [() => large.with({ text: "" }), /pass it to `next`/],
    ];
    const first = defineTask<{ index: number }>("first", { queue: "never" });
    working(
      t,
      new Worker(client).handle(first, ({ index }) => nexts[index]?.[0]()),
    );
    for (const [index, [, message]] of nexts.entries()) {
      const task = await client.submit(first, { index });
      await assert.rejects(client.result(task, { signal: AbortSignal.timeout(30_000) }), { state: "dead", message });
    }
  });

  test("tells limits what was used, and pauses one after a 429", async (t) => {
    await client.limits.set("tokens", { amount: 10_000, per: { hours: 1 }, unit: "tokens", by: "org", queues: "chat" });
    const ask = defineTask<{ org: string }>("ask", { queue: "chat", labels: ["org"], costs: { tokens: 4000 }, keepResult: true });
    const worker = new Worker(client).handle(ask, ({ org }, { used }) => {
      if (org === "acme") throw new RetryAfter({ hours: 1 }, "too many requests", { pause: "tokens", counts: false });
      used({ tokens: 100.2 });
      used({ tokens: 100.2 });
    });
    working(t, worker);
    await client.submit(ask, { org: "acme" });
    await client.result(await client.submit(ask, { org: "zoo" }));
    const use = async (key: string) => (await client.limits.get("tokens"))?.uses.find((use) => use.key === key);
    await until(async () => (await use("acme"))?.pausedUntil);
    assert.deepEqual([(await use("acme"))?.spent, (await use("zoo"))?.spent], [0, 201]);
  });

  test("tells progress, and aborts the handler of a canceled task", async (t) => {
    const long = defineTask("long", { queue: "progress" });
    let reason: unknown;
    const worker = new Worker(client).handle(long, async (_, { report, signal }) => {
      for (let done = 0.5; done < 100_000; done++) report(done, NaN, `line\n${"ü".repeat(200)}`);
      reason = await aborted(signal);
    });
    working(t, worker);
    const task = await client.submit(long);
    await until(async () => (await client.get(task))?.progress?.done === 99_999);
    assert.equal((await client.get(task))?.progress?.text, `line ${"ü".repeat(125)}`);
    await client.cancel(task);
    assert.match(String(await until(() => reason)), /AbortError: the task was canceled/);
  });

  test("lets handlers end in the grace period, and can run again", async (t) => {
    const polite = defineTask<void, string>("polite", { queue: "grace", keepResult: true });
    let begun = 0;
    const worker = new Worker(client, { grace: { days: 100 } }).handle(polite, async (_, { stopping }) => {
      begun++;
      await aborted(stopping);
      return "in time";
    });
    for (const round of [1, 2]) {
      working(t, worker);
      const task = await client.submit(polite);
      await until(() => begun === round);
      await worker.stop();
      assert.equal(await client.result(task), "in time");
    }
  });

  test("reports final failures, whose tasks can be listed and requeued", async (t) => {
    const flaky = defineTask("flaky", {
      queue: "requeue",
      maxAttempts: 2,
      keepResult: true,
      input: z.object({ at: z.coerce.date() }),
    });
    const dead: unknown[] = [];
    const worker = new Worker(client, { onDead: (task) => dead.push([task.failedAttempts, task.lastError]) });
    working(
      t,
      worker.handle(flaky, () => {
        if (dead.length < 2) throw new Error("down");
      }),
    );
    const [first, second] = await client.submitMany([flaky.with({ at: new Date(1) }), flaky.with({ at: new Date(2) })]);
    await until(() => dead.length === 2);
    assert.deepEqual(dead, Array(2).fill([2, "Error: down"]));
    const times: unknown[] = [];
    for await (const { args } of client.list({ of: flaky, state: "dead" })) times.push(args?.at.getTime());
    assert.deepEqual(times.sort(), [1, 2]);
    for (const unset of [undefined, {}, { queue: "" }, { of: flaky, run: undefined }, { metadata: {} }])
      await assert.rejects(client.requeue(unset as object), /requeue: /);
    await assert.rejects(client.requeue(""), /uuid/);
    await client.cancel(first);
    await assert.rejects(client.result(first), /is canceled; an earlier attempt failed: Error: down/);
    assert.deepEqual([await client.requeue(first), await client.requeue({ of: flaky })], [0, 1]);
    await client.result(second);
  });

  test("mixes batches with single tasks, and isolates bad input", async (t) => {
    const root = defineTask("root", { queue: "batch", input: z.object({ n: z.number() }), output: z.number() });
    const single = defineTask("single", { queue: "batch", keepResult: true });
    const [four, plain, negative, invalid, nine] = await client.submitMany([
      root.with({ n: 4 }),
      single.with(),
      root.with({ n: -1 }),
      defineTask("root", { queue: "batch" }).with(),
      root.with({ n: 9 }),
    ]);
    const sizes: number[] = [];
    const worker = new Worker(client, { concurrency: 1 })
      .handle(single, () => {})
      .handleBatch(root, { size: 4, linger: { hours: 1 } }, (items) => {
        sizes.push(items.length);
        if (items.some(({ args }) => args.n < 0)) throw new Dead("negative");
        return items.map(async ({ args }) => Math.sqrt(args.n));
      });
    working(t, worker);
    assert.deepEqual([await client.result(four), await client.result(plain), await client.result(nine)], [2, undefined, 3]);
    await assert.rejects(client.result(negative), { message: "negative" });
    assert.deepEqual([sizes, (await client.get(invalid))?.failedAttempts], [[3, 1, 1, 1], 0]);
  });

  test("gives each entry of Promise.allSettled its outcome", async (t) => {
    const settle = defineTask<{ n: number }, unknown>("settle", { queue: "settled", maxAttempts: 1, keepResult: true });
    const verdict = { status: "rejected", reason: "spam" };
    const tasks = await client.submitMany([0, 1, 2, 3, 4].map((n) => settle.with({ n }, { keepResult: n !== 2 })));
    const worker = new Worker(client).handleBatch(settle, { size: 5, linger: { hours: 1 } }, async () => [
      ...(await Promise.allSettled([7, Promise.reject(new Error("down")), Promise.reject("down")])),
      verdict,
      Dead,
    ]);
    working(t, worker);
    const outcomes = await Promise.all(tasks.map((task) => client.result(task).catch(({ state }) => state)));
    assert.deepEqual(outcomes, [7, "dead", "dead", verdict, "dead"]);
  });

  test("applies a definition's retry policy to a task that has none, and reports its death", async (t) => {
    const once = defineTask("once", { queue: "declared", maxAttempts: 1 });
    const slow = defineTask("slow", { queue: "declared", backoff: { initial: { hours: 1 } } });
    const dead: string[] = [];
    const worker = new Worker(client, { onDead: ({ name }) => dead.push(name) });
    working(
      t,
      worker.handle(once, () => assert.fail()).handle(slow, () => assert.fail()),
    );
    type Found = { task: { uuid: string; notBefore: string; updateTime: string }; isDelayed?: boolean };
    const submit = (name: string) => client.call<Found>("SubmitTask", { queue: "declared", metadata: { function: name } });
    const { uuid } = (await submit("slow")).task;
    await submit("once");
    await until(async () => dead.length && (await client.call<Found>("GetTask", { uuid })).isDelayed);
    const { task } = await client.call<Found>("GetTask", { uuid });
    assert.deepEqual([dead, BigInt(task.notBefore) - BigInt(task.updateTime)], [["once"], 3600n * 10n ** 9n]);
  });

  test("reports usage with a suspension", async (t) => {
    const agent = defineTask("agent", { queue: "suspended-usage" });
    working(
      t,
      new Worker(client).handle(agent, (_, { used, wait }) => {
        used({ tokens: 7 });
        return wait("approved");
      }),
    );
    const { uuid } = await client.submit(agent);
    await until(async () => (await client.get(uuid))?.used.tokens === 7);
    assert.equal((await client.call("GetTask", { uuid })).isSuspended, true);
  });

  test("rejects a signal in place of a step, until a requeue discards it", async (t) => {
    const pay = defineTask<void, number>("pay", { queue: "forged", unique: "pay", keepResult: true });
    const task = await client.submit(pay);
    await client.signal(pay.with(), "price", 0);
    working(
      t,
      new Worker(client).handle(pay, (_, { step }) => step("price", () => 7)),
    );
    await assert.rejects(client.result(task), /--from-step price/);
    assert.equal(await client.requeue(task, { fromStep: "price" }), 1);
    assert.equal(await client.result(task), 7);
  });

  test("reports the type and stack trace of a dead task's error to its submitter", async (t) => {
    const sell = defineTask("sell", { queue: "details-of-failure", maxAttempts: 1 });
    working(
      t,
      new Worker(client).handle(sell, () => Promise.reject(new RangeError("sold out"))),
    );
    await assert.rejects(client.result(await client.submit(sell)), { errorType: "RangeError", stackTrace: /sold out\n +at / });
  });

  test("is refused for what the server doesn't take", async () => {
    const worker = new Worker(client, { queues: ["x".repeat(256)] }).handle(defineTask("any"), () => {});
    await assert.rejects(worker.run({ signal: new AbortController().signal }), { name: "InvalidArgument", message: /queue/ });
    assert.throws(() => worker.handle(defineTask("any"), () => {}), /already has a handler/);
    assert.throws(() => new Worker(client, { concurrency: "8" as unknown as number }), /concurrency: .*got "8"/);
    assert.throws(() => new Worker(client, { prefetch: Number.NaN }), /prefetch: .*got NaN/);
    assert.throws(() => new Worker(client, { prefetch: 8n as unknown as number }), /prefetch: .*got 8n/);
    assert.throws(() => new Worker(client, { maxAbandoned: -1 }), /maxAbandoned: .*got -1/);
    await assert.rejects(new Worker(client).run(), /no handler/);
  });
});

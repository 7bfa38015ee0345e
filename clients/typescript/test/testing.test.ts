import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, defineTask } from "corndogs-client";
import { inPlace, withServer } from "corndogs-client/testing";
import { currentJob, Dead, Worker } from "corndogs-client/worker";
import * as z from "zod";
import { recorder } from "./helpers.js";

const client = new Client({
  logger: recorder(),
  fetch: () => assert.fail("the program's own server was called"),
  retryFor: { milliseconds: 1 },
});
const square = defineTask("square", { input: z.object({ n: z.number().default(3) }), output: z.number(), labels: ["n"] });
const [plan, sum] = [defineTask<{ upTo: number }>("plan"), defineTask("sum", { output: z.number() })];
const worker = new Worker(client)
  .handle(square, ({ n }, { report, used }) => {
    if (n < 0) throw new Dead("negative");
    report(1, 2);
    used({ tokens: n });
    return n * n;
  })
  .handle(plan, ({ upTo }, { gather }) =>
    gather(
      Array.from({ length: upTo }, (_, n) => square.with({ n })),
      sum.with(),
    ),
  )
  .handle(sum, async (_, { parts }) => (await parts(square)).reduce((sum, { result }) => sum + result, 0));

test("in place, tasks run with their schemas and what comes next", async () => {
  const ran = await inPlace(worker, async () => {
    assert.equal(await client.result(await client.submit(square, {})), 9);
    assert.equal(await client.result(await client.gather([square.with({ n: 2 }), square.with({})], sum.with())), 13);
    await client.submit(plan, { upTo: 1 }, { run: "planned", delay: { days: 1 } });
  });
  const names = ran.map(({ name, run = "" }) => `${name} ${run}`.trim());
  assert.deepEqual(names, ["square", "square", "square", "sum", "plan planned", "square planned", "sum planned"]);
  const [first] = ran;
  assert.deepEqual([first?.state, first?.metadata.n, first?.used, first?.progress?.total], ["completed", "3", { tokens: 3 }, 2]);
});

const charge = defineTask<{ order: number; chains?: boolean }>("charge", { state: "new", keepResult: true });
const pack = defineTask<{ receipt: string }, string>("pack", { state: "paid" });
const pipeline = new Worker(new Client({ logger: recorder() }))
  .handle(charge, ({ order, chains }, { move, next }) => {
    move("paid", { input: { receipt: `R-${order}` } });
    if (chains) next(sum.with());
  })
  .handle(pack, ({ receipt }, { task }) => `${task.stage} ${receipt}`);

test("the test modes run all stages of a pipeline, but a worker needs one state", async () => {
  const { client } = pipeline;
  const packs = async () => assert.equal(await client.result(await client.submit(charge, { order: 7 })), "paid R-7");
  await inPlace(pipeline, packs);
  await withServer(pipeline, packs);
  await inPlace(pipeline, () => assert.rejects(client.submit(charge, { order: 7, chains: true }), /cannot be combined/));
  await assert.rejects(pipeline.run(), /one state/);
});

test("in place, the submit throws what went wrong", async () => {
  const ran = await inPlace(worker, async () => {
    await assert.rejects(client.submit(square, { n: -1 }), Dead);
    await assert.rejects(client.submit(defineTask("other")), /no handler for other/);
    await assert.rejects(client.queues.list(), /requires a server/);
  });
  assert.deepEqual([ran[0]?.state, ran[0]?.lastError], ["dead", "Dead: negative"]);
  await assert.rejects(client.queues.list(), /cannot reach a server/);
});

test("overlapping inPlace calls have their own tasks", async () => {
  const ran = await Promise.all([1, 2].map((n) => inPlace(worker, () => sleep(10 * n).then(() => client.submit(square, { n })))));
  assert.deepEqual(
    ran.map((tasks) => tasks.map(({ input }) => input)),
    [[{ n: 1 }], [{ n: 2 }]],
  );
  await assert.rejects(client.queues.list(), /cannot reach a server/);
});

test("middleware keeps the result, and timers outlive their job", async () => {
  let later: Promise<unknown> | undefined;
  const wrapped = new Worker(client, { around: async (_, work) => void (await work()) }).handle(square, () => {
    later ??= sleep(1).then(async () => [currentJob(), (await client.submit(square, {})).run]);
    return 7;
  });
  await inPlace(wrapped, async () => {
    assert.equal(await client.result(await client.submit(square, {}, { run: "first" })), 7);
    assert.deepEqual(await later, [undefined, undefined]);
  });
});

test("with a server, the program's client speaks to it for the time of the test", async () => {
  const own = new Client({ logger: recorder(), fetch: () => assert.fail("the program's own server was called") });
  const before = own.addresses;
  const squarer = new Worker(own).handle(square, ({ n }) => n * n);
  const result = await withServer(squarer, async ({ address }) => {
    assert.deepEqual(own.addresses, [address]);
    await assert.rejects(
      withServer(squarer, () => {}),
      /another test is using/,
    );
    return own.result(await own.submit(square, { n: 4 }));
  });
  assert.deepEqual([result, own.addresses], [16, before]);
});

/** Never called: lint.sh lets the compiler check it. */
export async function types(): Promise<void> {
  const typed = defineTask<{ order: number }>("typed", { unique: ({ order }) => order.toFixed() });
  // @ts-expect-error: the input is missing
  await client.submit(typed);
  // @ts-expect-error: it has a field too many
  await client.submit(typed, { order: 1, extra: 2 });
  // @ts-expect-error: it has a field too few
  await client.submit(typed, {});
  // @ts-expect-error: a number is no span
  typed.with({ order: 1 }, { delay: 5 });
  // @ts-expect-error: there is no such argument
  defineTask<{ order: number }>("typed", { labels: ["org"] });
  // @ts-expect-error: the result is a number
  worker.handle(square, () => "nine");
  // @ts-expect-error: the same
  (await client.result(await client.submit(square, {}))).toUpperCase();
  const [first] = await client.submitMany([square.with({}), typed.with({ order: 1 })]);
  (await client.result(first)).toFixed();
}

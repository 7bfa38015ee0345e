import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, defineTask, type Schema } from "corndogs-client";
import { inPlace } from "corndogs-client/testing";
import { Worker } from "corndogs-client/worker";
import * as z from "zod";
import { recorder } from "./helpers.js";

const log = recorder();
const client = new Client({ logger: log, fetch: () => assert.fail("a server was called"), retryFor: { milliseconds: 1 } });

const id = z.string().default(() => crypto.randomUUID());

async function payloadOf(input: Schema, value: unknown) {
  return JSON.parse(JSON.parse((await defineTask("task", { input }).with(value).row(client)).task).payload_text);
}

test("generated defaults are fixed at the submit, beside transforms", async () => {
  const input = z.object({
    id,
    at: z.coerce.date().default(() => new Date()),
    cents: z.number().transform((n) => 100 * n),
    lines: z.array(z.object({ id })),
  });
  const payload = await payloadOf(input, { cents: 2, password: "x", lines: [{}, { password: "x" }] });
  assert.deepEqual(input.parse(payload), { ...payload, cents: 200, at: new Date(payload.at) });
  assert.notEqual(payload.lines[0].id, payload.lines[1].id);
});

test("a payload keeps what transforms read, and omits what they compute", async () => {
  const renamed = z.object({ a: z.number().optional() }).transform(({ a }) => ({ b: a, secret: "computed" }));
  assert.deepEqual(await payloadOf(renamed, { a: 1, password: "x" }), { a: 1 });
  const salted = z.object({ salt: z.string().optional() }).transform(({ salt }) => ({ key: `${salt}${Math.random()}` }));
  assert.deepEqual(await payloadOf(salted, { salt: "s", password: "x" }), { salt: "s" });
  assert.deepEqual(
    await payloadOf(
      z.object({
        n: z
          .number()
          .default(1)
          .transform((n) => n + 1),
      }),
      {},
    ),
    {},
  );
  assert.deepEqual(await payloadOf(z.object({ order: id.transform((text) => `#${text}`) }), {}), {});
  assert.match(log.lines.join(), /generates a different order/);
  assert.deepEqual(await payloadOf(z.object({}), JSON.parse('{"__proto__": {"a": 1}, "constructor": 1}')), {});
});

test("a permissive schema doesn't let values change", async () => {
  const loose = z.record(z.string(), z.unknown());
  for (const at of [new Date(), 7n, Buffer.from("a"), new (class Line {})(), Infinity])
    await assert.rejects(payloadOf(loose, { at }), /task\.at: /);
  const dated = defineTask("dated", { output: loose });
  await inPlace(
    new Worker(client).handle(dated, () => ({ at: new Date() })),
    async () => assert.rejects(client.result(await client.submit(dated)), /result\.at: a Date/),
  );
});

test("with() takes a snapshot, and missing labels share one key", async () => {
  const [input, metadata] = [{ pages: [1] }, { by: "ann" }];
  const submission = defineTask<{ pages: number[]; org?: string }>("task", { labels: ["org"] }).with(input, { metadata });
  input.pages.push(2);
  metadata.by = "bob";
  const row = JSON.parse((await submission.row()).task);
  assert.deepEqual([row.payload_text, row.metadata], ['{"pages":[1]}', { by: "ann", function: "task", org: "null" }]);
});

test("rounding and forgotten tasks are logged once", async () => {
  const [task, chained] = [defineTask("forgetful", { costs: { usd: 0.003 } }), defineTask("chained")];
  const worker = new Worker(client).handle(task, () => void task.with()).handle(chained, (_, { next }) => next(task.with()));
  await inPlace(worker, () => client.submitMany([task.with(), chained.with()]));
  await assert.rejects(client.limits.set("sms", { per: { milliseconds: 100 } }));
  for (const text of ["costs.usd: fractions", "did not submit it", "per is rounded"])
    assert.equal(log.lines.filter((line) => line.includes(text)).length, 1, text);
});

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, test } from "node:test";
import { Client, defineTask, InvalidValue, type Row, type SubmitOptions } from "corndogs-client";
import { inPlace, startServer } from "corndogs-client/testing";
import { Worker } from "corndogs-client/worker";
import { PATIENCE_MS, recorder, working } from "./helpers.js";

const server = await startServer();
after(() => server.stop());
const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const client = new Client(server.address, { logger: recorder(), trace: (carrier) => Object.assign(carrier, { traceparent }) });
const greet = defineTask<{ name: string }, string>("greet", { keepResult: true });

function relay({ uuid, task }: Row): void {
  const input = JSON.stringify({ ...JSON.parse(task), uuid });
  const env = { PATH: process.env.PATH, CORNDOGS_ADDRESS: server.address };
  execFileSync(process.env.CORNDOGS_BIN || "corndogs", ["task", "submit-many"], { input, env, timeout: PATIENCE_MS });
}

/** All that the server has of a task, but for what no two tasks share. */
async function stored(uuid: string): Promise<object> {
  const { task } = await client.call<{ task: object }>("GetTask", { uuid });
  return { ...task, uuid: "", submitTime: "", updateTime: "" };
}

test("a row makes the task that a submit makes", async () => {
  const everything: SubmitOptions = {
    priority: 2n ** 63n - 1n,
    notBefore: new Date("2100-01-01T00:00:00.001Z"),
    maxAttempts: Infinity,
    backoff: { initial: { seconds: 10 }, cap: { minutes: 1 }, factor: 1.5, jitter: 0.1 },
    expiresIn: { hours: 1 },
    unique: "order-7",
    uniqueMode: "replace",
    metadata: { byWhom: "Zoë 🌭", path: "\\u0000" },
    run: "night",
    costs: { tokens: 2 ** 40 },
  };
  for (const task of [greet.with({ name: "Ada" }), greet.with({ name: "Zoë" }, everything)]) {
    const [{ uuid }] = await client.submitMany([task]);
    const direct = await stored(uuid);
    await client.cancel(uuid);
    const row = await task.row(client);
    relay(row);
    assert.deepEqual(await stored(row.uuid), direct);
  }
});

test("a worker runs rows, and their uuids give the results", async (t) => {
  const first = await greet.with({ name: "Ada" }).row();
  const second = await greet.with({ name: "Zoë\0" }, { after: [first], ifPartFails: "cancel" }).row();
  relay(first);
  relay(second);
  assert.equal((await client.parts(second))[0]?.uuid, first.uuid);
  const worker = new Worker(client).handle(greet, ({ name }) => `hello ${name}`);
  working(t, worker);
  assert.equal(await client.result(second.uuid, { of: greet }), "hello Zoë\0");
});

test("only a printable payload is a text", async () => {
  const written = async (name: string) => {
    const { payload, payload_text, payload_base64 } = JSON.parse((await greet.with({ name }).row()).task);
    return [payload, payload_text, payload_base64];
  };
  assert.deepEqual(await written(" ~"), [undefined, '{"name":" ~"}', undefined]);
  assert.deepEqual(await written("\x7f"), [undefined, undefined, btoa('{"name":"\x7f"}')]);
});

test("the uuid is its own or a new one", async () => {
  const task = greet.with({ name: "Ada" });
  const { uuid } = await task.row();
  assert.notEqual((await task.row()).uuid, uuid);
  assert.match(uuid, /^[\da-f]{8}-[\da-f]{4}-7[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/);
  const own = await greet.with({ name: "Ada" }, { uuid: `urn:uuid:${uuid.toUpperCase()}` }).row();
  assert.deepEqual([own.uuid, JSON.parse(own.task).uuid], [uuid, undefined]);
});

test("a row has its time and the run of its handler, and is not run in place", async () => {
  const worker = new Worker(client).handle(greet, async (input) => (await greet.with(input, { delay: { hours: 1 } }).row()).task);
  const ran = await inPlace(worker, async () => {
    const task = JSON.parse(await client.result(await client.submit(greet, { name: "Ada" }, { run: "night" })));
    assert.deepEqual([task.run, task.metadata.traceparent], ["night", traceparent]);
    assert.ok(Math.abs(task.not_before / 1e6 - Date.now() - 3_600_000) < PATIENCE_MS);
  });
  assert.equal(ran.length, 1);
});

test("what would abort the transaction is refused", async () => {
  const wrong: [string, SubmitOptions][] = [
    ["metadata", { metadata: { by: "a\0" } }],
    ["metadata", { metadata: { "a\ud800": "ann" } }],
    ["unique_key", { unique: "\udc00" }],
    ["uuid", { uuid: "order-7" }],
  ];
  for (const [name, options] of wrong) {
    const isNamed = (error: unknown) => error instanceof InvalidValue && error.message.startsWith(`${name}: `);
    await assert.rejects(greet.with({ name: "Ada" }, options).row(), isNamed);
  }
});

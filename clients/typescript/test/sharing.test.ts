/** Concurrent submits that share a message. */

import assert from "node:assert/strict";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { after, type TestContext, test } from "node:test";
import { Client, type ClientOptions, defineTask, Unavailable } from "corndogs-client";
import { startServer } from "corndogs-client/testing";
import { recorder, until } from "./helpers.js";

const server = await startServer();
after(() => server.stop());
const direct = new Client(server.address);

/** Handles a shared call in place of the proxy. `forward` passes it to the server. */
type Interceptor = (response: ServerResponse, forward: () => Promise<Response>) => unknown;

/** Returns a client behind a proxy that records the number of submits in each call; 0 stands for `SubmitTask`. */
async function behindProxy(t: TestContext, intercept?: Interceptor, options?: ClientOptions) {
  const sizes: number[] = [];
  const proxy = createServer(async (request, response) => {
    const body = Buffer.concat(await request.toArray()).toString();
    const key = request.headers["idempotency-key"];
    const headers = { "content-type": "application/json", ...(key && { "idempotency-key": String(key) }) };
    const forward = () => fetch(`http://${server.address}${request.url}`, { method: "POST", headers, body });
    const size = JSON.parse(body).submits?.length ?? 0;
    sizes.push(size);
    if (size > 0 && intercept) return intercept(response, forward);
    const answer = await forward();
    return response.writeHead(answer.status).end(await answer.text());
  });
  await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve));
  t.after(() => proxy.close().closeAllConnections());
  const address = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  const client = new Client(address, { logger: recorder(), tryTimeout: { minutes: 1 }, ...options });
  const task = defineTask<{ n: number; text?: string }>("job", { queue: crypto.randomUUID() });
  const submitAll = (count: number, text?: string) =>
    Promise.all(Array.from({ length: count }, (_, n) => client.submit(task, { n, text })));
  return { client, task, sizes, submitAll, waiting: async () => (await direct.queues.get(task.queue)).waiting };
}

test("concurrent submits share messages of bounded size, and a lone one does not", async (t) => {
  const { sizes, submitAll } = await behindProxy(t);
  const tasks = await submitAll(130);
  assert.deepEqual(sizes.splice(0).sort(), [100, 30]);
  assert.deepEqual(
    tasks.map(({ input }) => input),
    tasks.map((_, n) => ({ n })),
  );
  assert.deepEqual({ ...(await direct.get(tasks[129] ?? "")), existing: false }, { ...tasks[129], status: "waiting" });
  await submitAll(1);
  await submitAll(2, "x".repeat(60_000));
  assert.deepEqual(sizes.splice(0), [0, 0, 0]);
  await submitAll(6, "x".repeat(40_000));
  assert.deepEqual(sizes.sort(), [2, 4]);
});

test("many callers use two messages, so that the client and the server can work at the same time", async (t) => {
  const { sizes, submitAll } = await behindProxy(t);
  await submitAll(31);
  assert.deepEqual(sizes.splice(0), [31]);
  await submitAll(65);
  assert.deepEqual(sizes.sort(), [32, 33]);
});

test("each submit keeps its own error, key and existing task", async (t) => {
  const { client, task, waiting } = await behindProxy(t);
  const { uuid } = await client.submit(task, { n: 0 }, { unique: "key" });
  const once = { idempotencyKey: `"${task.queue}"` };
  await client.submit(task, { n: 1 }, once);
  // The server can't parse a message with the last of these.
  for (const wrong of [{ queue: "x".repeat(256) }, { metadata: { n: 7 as unknown as string } }]) {
    const outcomes = await Promise.allSettled([
      client.submit(task, { n: 2 }, wrong),
      client.submit(task, { n: 3 }, { uuid }),
      client.submit(task, { n: 4 }, { unique: "key" }),
      client.submit(task, { n: 1 }, once),
      client.submit(task, { n: 5 }),
    ]);
    assert.deepEqual(
      outcomes.map((each) => (each.status === "fulfilled" ? each.value.input : each.reason.name)),
      ["InvalidArgument", "AlreadyExists", { n: 0 }, { n: 1 }, { n: 5 }],
    );
  }
  assert.equal(await waiting(), 4);
});

test("a repeated uuid returns the existing task with its current payload", async (t) => {
  const { client, task } = await behindProxy(t);
  const uuid = crypto.randomUUID();
  const again = () => client.submit(task, { n: 0 }, { uuid });
  await again();
  const payload = Buffer.from('{"n":1}').toString("base64");
  await direct.call("UpdateTask", { uuid, queue: task.queue, currentState: "submitted", newState: "changed", payload });
  const alone = await again();
  assert.deepEqual(alone.input, { n: 1 });
  const [concurrent] = await Promise.all([again(), client.submit(task, { n: 2 }), client.submit(task, { n: 3 })]);
  assert.deepEqual(concurrent, alone);
});

test("a lost or unusable response is retried without duplicates", async (t) => {
  const results = Array(3).fill({ code: 14, message: "no leader" });
  for (const body of [undefined, "{}", JSON.stringify({ results })]) {
    const { sizes, submitAll, waiting } = await behindProxy(t, async (response, forward) => {
      await forward();
      return body ? response.end(body) : response.destroy();
    });
    await submitAll(3);
    assert.deepEqual([sizes, await waiting()], [[3, 0, 0, 0], 3]);
  }
});

test("a gateway without a route for SubmitEach is asked only once", async (t) => {
  const { sizes, submitAll } = await behindProxy(t, (response) => response.writeHead(404).end());
  await submitAll(2);
  await submitAll(2);
  assert.deepEqual(sizes, [2, 0, 0, 0, 0]);
});

test("Retry-After applies to every submit of a message", async (t) => {
  const { sizes, submitAll } = await behindProxy(t, (response) => response.writeHead(429, { "retry-after": "200" }).end());
  await assert.rejects(submitAll(2), Unavailable);
  assert.deepEqual(sizes, [2]);
});

test("a stuck message delays no later submit, and a cancellation affects only its own", async (t) => {
  let release: (() => void) | undefined;
  const { client, task, sizes, waiting } = await behindProxy(t, (response, forward) => {
    release = async () => response.end(await (await forward()).text());
  });
  const [early, late] = [new AbortController(), new AbortController()];
  const [unsent, sent, kept] = [early.signal, late.signal, undefined].map((signal) => client.submit(task, { n: 0 }, { signal }));
  early.abort();
  await assert.rejects(unsent as Promise<unknown>, { name: "AbortError" });
  await until(() => release);
  await client.submit(task, { n: 1 });
  late.abort();
  await assert.rejects(sent as Promise<unknown>, { name: "AbortError" });
  release?.();
  await kept;
  assert.deepEqual([sizes, await waiting()], [[2, 0], 3]);
});

test("submits finish although timers are faked", async (t) => {
  const task = defineTask("job", { queue: "faked" });
  t.mock.method(globalThis, "setImmediate", () => {});
  const first = direct.submit(task);
  for (let hop = 0; hop < 100; hop++) await undefined;
  await Promise.all([first, direct.submit(task), direct.submit(task)]);
});

test("large submits return their own or the existing payload", async () => {
  const task = defineTask<{ text: string }>("job", { queue: crypto.randomUUID() });
  const [a, b, key] = [{ text: "a".repeat(2000) }, { text: "b".repeat(2000) }, { unique: "key" }];
  const many = await direct.submitMany([task.with(a, key), task.with(b), task.with(b, key)]);
  const inputs = [...many, await direct.submit(task, b), await direct.submit(task, b, key)].map(({ input }) => input);
  assert.deepEqual(inputs, [a, b, a, b, a]);
});

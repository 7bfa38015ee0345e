/** Calls to nodes that are silent or behind a gateway. */

import assert from "node:assert/strict";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo, Socket } from "node:net";
import { type TestContext, test } from "node:test";
import { Client, defineTask } from "corndogs-client";
import { recorder } from "./helpers.js";

const job = defineTask("job");

async function node(t: TestContext, listener: RequestListener): Promise<string> {
  const server = createServer(listener);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  t.after(() => server.close().closeAllConnections());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

test("aborted calls of any kind make the client leave a silent node", async (t) => {
  t.mock.method(Math, "random", () => 0);
  let caller = new AbortController();
  const addresses = [await node(t, () => caller.abort()), await node(t, (_, response) => response.writeHead(403).end())];
  const calls: ((client: Client, options: { signal: AbortSignal }) => Promise<unknown>)[] = [
    (client, options) => client.submit(job, undefined, options),
    (client, options) => Promise.all([1, 2].map(() => client.submit(job, undefined, options))),
    (client, options) => client.get("x", options),
    (client, options) => client.result("x", options),
  ];
  for (const call of calls) {
    const [client, errors] = [new Client(addresses), [] as unknown[]];
    while (errors.length < 4) {
      caller = new AbortController();
      errors.push(await call(client, { signal: caller.signal }).catch(({ name }) => name));
    }
    assert.deepEqual([errors[0], errors[3]], ["AbortError", "PermissionDenied"]);
  }
});

test("a try gets a third of the retry period", async (t) => {
  const address = await node(t, ({ headers }, response) => response.end(JSON.stringify(headers)));
  const headers = await new Client(address, { retryFor: { seconds: 12 } }).call("GetQueues");
  assert.equal(headers["connect-timeout-ms"], "4000");
});

test("a connection is not reused after the process was frozen", async (t) => {
  const client = new Client(await node(t, ({ socket }, response) => response.end(`{"port": ${socket.remotePort}}`)));
  const [before, later] = [await client.call("GetQueues"), Date.now() + 60_000];
  t.mock.method(Date, "now", () => later);
  const after = await client.call("GetQueues");
  assert.notDeepEqual(after, before);
  assert.deepEqual(await client.call("GetQueues"), after);
});

test("a truncated, stalled or foreign response is retried", async (t) => {
  const head = "HTTP/1.1 200 OK\r\ncontent-length: 20\r\n\r\n{}";
  const faults: ((socket: Socket) => unknown)[] = [
    (socket) => socket.end(head),
    (socket) => socket.write(head),
    (socket) => socket.write("-ERR unknown command\r\n"),
    (socket) => socket.write("HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: h2c\r\n\r\n"),
  ];
  const address = await node(t, ({ socket }, response) => faults.pop()?.(socket) ?? response.end('{"name": "aü🐕"}'));
  const client = new Client(address, { tryTimeout: { milliseconds: 500 }, logger: recorder() });
  assert.deepEqual(await client.call("GetQueues"), { name: "aü🐕" });
});

test("a gateway's status is retried or named", async (t) => {
  const statuses = [408, 425, 502];
  const address = await node(t, (_, response) => {
    const status = statuses.pop() ?? 200;
    response.writeHead(status, status === 308 ? { location: "/Login" } : {}).end("{}");
  });
  const client = new Client(address, { logger: recorder() });
  await client.queues.list();
  for (const [status, expected] of [
    [308, { code: "invalid_argument", message: /HTTP 308.*\/Login/ }],
    [400, { code: "invalid_argument", reason: "gateway" }],
    [405, { code: "unimplemented" }],
    [431, { code: "resource_exhausted", reason: "message_too_large" }],
  ] as const) {
    statuses.push(status);
    await assert.rejects(client.queues.list(), expected);
  }
});

/** A queue's time limit, however the worker learns of it. */

import assert from "node:assert/strict";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import { after, describe, test } from "node:test";
import { Client, defineTask } from "corndogs-client";
import { startServer } from "corndogs-client/testing";
import { type Job, Worker } from "corndogs-client/worker";
import { aborted, recorder, until, working } from "./helpers.js";

const server = await startServer();
const withoutStreams = createServer((incoming, response) => {
  if (incoming.url?.endsWith("/Work")) return void response.writeHead(501).end();
  const { method, headers } = incoming;
  const outgoing = request(`http://${server.address}${incoming.url}`, { method, headers }, (answer) =>
    answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers)),
  );
  incoming.pipe(outgoing.on("error", () => response.destroy()));
});
await new Promise<void>((resolve) => withoutStreams.listen(0, "127.0.0.1", resolve));
after(() => Promise.all([withoutStreams.close().closeAllConnections(), server.stop()]));

const MESSAGE = "the attempt exceeded its queue's time limit of 1 s";

describe("a queue's time limit fails the attempt", { concurrency: true }, () => {
  for (const way of ["stream", "heartbeat", "completion"])
    test(`if the worker learns of it from the ${way}`, async (t) => {
      const [logger, task] = [recorder(), defineTask(way, { queue: way, maxAttempts: 1 })];
      const address = way === "stream" ? server.address : `127.0.0.1:${(withoutStreams.address() as AddressInfo).port}`;
      const client = new Client(address, { logger });
      let reason: Error | undefined;
      const dead: unknown[] = [];
      const handler = async (_: unknown, job: Job) => {
        await client.result(job.task).catch(() => {});
        if (way !== "completion") reason = (await aborted(job.signal)) as Error;
      };
      await client.queues.set(way, { timeLimit: { seconds: 1 } });
      const options = { lease: { seconds: way === "heartbeat" ? 3 : 60 }, onDead: (task: unknown) => void dead.push(task) };
      working(t, new Worker(client, options).handle(task, handler));
      await client.submit(task);
      await until(() => dead.length > 0 && (reason || way === "completion"));
      if (reason) assert.deepEqual([reason.name, reason.message], ["TimeoutError", MESSAGE]);
      const lines = logger.lines.filter((line) => line.startsWith(way));
      assert.deepEqual(
        lines.map((line) => line.split("attempt 1: ")[1]),
        [`failed: ${MESSAGE}`],
      );
    });
});

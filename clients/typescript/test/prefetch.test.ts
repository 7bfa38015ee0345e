/** Workers that claim tasks beyond their free slots. */

import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { Client, defineTask, type TaskOptions } from "corndogs-client";
import { startServer } from "corndogs-client/testing";
import { Worker } from "corndogs-client/worker";
import { Latch } from "../src/abort.js";
import { recorder, until, working } from "./helpers.js";

const server = await startServer();
after(() => server.stop());
const client = new Client(server.address, { logger: recorder() });

async function backlog(queue: string, count: number, options: TaskOptions<{ n: number }> = {}) {
  const definition = defineTask<{ n: number }>("job", { queue, keepResult: true, ...options });
  const tasks = await client.submitMany(Array.from({ length: count }, (_, n) => definition.with({ n })));
  const claimed = async () => (await Promise.all(tasks.map((task) => client.get(task)))).filter((task) => task?.attempt).length;
  return { definition, tasks, claimed };
}

describe("a worker with prefetch", { concurrency: true }, () => {
  test("rejects an invalid count", () => {
    for (const prefetch of [-1, 1.5, 10_001]) assert.throws(() => new Worker(client, { prefetch }), /prefetch: must be/);
  });

  test("starts buffered tasks in order, one per slot, and drops canceled ones", async (t) => {
    const { definition, tasks, claimed } = await backlog("order", 8);
    const [begun, go] = [[] as number[], new Latch()];
    const worker = new Worker(client, { concurrency: 2, prefetch: 3 }).handle(definition, ({ n }) => {
      begun.push(n);
      return go.promise;
    });
    working(t, worker);
    await until(async () => begun.length >= 2 && (await claimed()) >= 5);
    assert.equal(await claimed(), 5);
    await client.cancel(tasks.splice(3, 1)[0] ?? "");
    // The canceled task's place in the buffer is filled again.
    await until(async () => (await claimed()) === 5);
    assert.deepEqual(begun, [0, 1]);
    go.set();
    await Promise.all(tasks.map((task) => client.result(task)));
    assert.deepEqual(begun, [0, 1, 2, 4, 5, 6, 7]);
  });

  test("releases buffered tasks unstarted, without an attempt or a delay", async (t) => {
    const { definition, tasks, claimed } = await backlog("release", 4, { maxAttempts: 1 });
    let begun = 0;
    const worker: Worker = new Worker(client, { concurrency: 1, prefetch: 3 }).handle(definition, async () => {
      begun++;
      await until(async () => (await claimed()) === 4);
      void worker.stop();
    });
    await worker.run({ signal: t.signal });
    const { tasks: ready } = await client.call<{ tasks: { uuid: string; failedAttempts?: string }[] }>("GetNextTasks", {
      next: { queue: "release" },
      maxTasks: 4,
    });
    assert.equal(begun, 1);
    assert.deepEqual(
      ready.map(({ uuid, failedAttempts }) => [uuid, failedAttempts]).sort(),
      tasks
        .slice(1)
        .map(({ uuid }) => [uuid, undefined])
        .sort(),
    );
  });

  test("does not start a task that expired behind a blocking handler", async (t) => {
    const { definition, tasks } = await backlog("expiry", 1);
    const [begun, go] = [[] as number[], new Latch()];
    const worker = new Worker(client, { concurrency: 1, prefetch: 1 }).handle(definition, async ({ n }) => {
      begun.push(n);
      await go.promise;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1500);
    });
    working(t, worker);
    await until(() => begun.length);
    const late = await client.submit(definition, { n: 1 }, { expiresIn: { seconds: 1 } });
    await until(async () => (await client.get(late))?.state !== "submitted");
    go.set();
    await assert.rejects(client.result(late), { state: "expired" });
    await client.result(tasks[0] ?? "");
    assert.deepEqual(begun, [0]);
  });

  test("buffers tasks for batch handlers", async (t) => {
    const { definition, tasks, claimed } = await backlog("batches", 12);
    const [batches, go] = [[] as number[][], new Latch()];
    const worker = new Worker(client, { concurrency: 1, prefetch: 4 });
    worker.handleBatch(definition, { size: 3, linger: { hours: 1 } }, (items) => {
      batches.push(items.map(({ args }) => args.n));
      return go.promise;
    });
    working(t, worker);
    await until(async () => (await claimed()) >= 7);
    assert.equal(await claimed(), 7);
    go.set();
    await Promise.all(tasks.map((task) => client.result(task)));
    assert.equal(batches.join(" "), "0,1,2 3,4,5 6,7,8 9,10,11");
  });
});

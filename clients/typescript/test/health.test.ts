import assert from "node:assert/strict";
import { once } from "node:events";
import { after, test } from "node:test";
import { Worker as Thread } from "node:worker_threads";
import { Client, defineTask } from "corndogs-client";
import { startServer } from "corndogs-client/testing";
import { Worker, type WorkerOptions } from "corndogs-client/worker";
import { Latch } from "../src/abort.js";
import { Vitals } from "../src/link/health.js";
import { now } from "../src/link/messages.js";
import { aborted, PATIENCE_MS, recorder, until, working } from "./helpers.js";

const server = await startServer();
after(() => server.stop());

function probed(address: string, options: WorkerOptions = {}) {
  const log = recorder();
  const worker = new Worker(new Client(address, { logger: log }), { healthPort: 0, healthHost: "127.0.0.1", ...options });
  const port = async () => Number(await until(() => /health check on port (\d+)/.exec(log.lines.join())?.[1]));
  const probe = async () => {
    const response = await fetch(`http://127.0.0.1:${await port()}/any`);
    return `${response.status} ${await response.text()}`;
  };
  return { worker, log, port, probe };
}

test("an event loop is stuck after 30 seconds without a pulse", () => {
  const vitals = new Vitals(1);
  vitals.pulse();
  const shared = new Vitals(1, vitals.memory);
  assert.equal(shared.problem(now() + 10_000), undefined);
  assert.match(shared.problem(now() + 31_000) ?? "", /the event loop has been blocked for \d+ s/);
});

test("a worker is healthy from its start to its end, also during a shutdown", async () => {
  const [{ worker, probe }, task] = [probed(server.address), defineTask("slow", { queue: "shutdown" })];
  const during: string[] = [];
  worker.handle(task, async (_, { stopping }) => {
    void worker.stop();
    await aborted(stopping);
    during.push(await probe(), String(worker.health().ok));
  });
  assert.deepEqual(worker.health(), { ok: false, problem: "the worker is not running" });
  await worker.client.submit(task);
  await worker.run({ signal: new AbortController().signal });
  assert.deepEqual([during, worker.health().ok], [["200 ok\n", "true"], false]);
  await assert.rejects(probe());
});

test("a probe succeeds during a server outage, and while the event loop is blocked", async (t) => {
  const own = await startServer();
  const { worker, port } = probed(own.address);
  working(
    t,
    worker.handle(defineTask("idle"), () => {}),
  );
  await own.stop();
  const status = new Int32Array(new SharedArrayBuffer(4));
  const source = `const { status, port } = require("node:worker_threads").workerData;
    fetch("http://127.0.0.1:" + port).then((response) => { status[0] = response.status; Atomics.notify(status, 0); });`;
  const thread = new Thread(source, { eval: true, workerData: { status, port: await port() } });
  Atomics.wait(status, 0, 0, PATIENCE_MS);
  assert.equal(status[0], 200);
  await once(thread, "exit");
});

test("a worker is unhealthy while abandoned handlers occupy all slots", async (t) => {
  const { worker, probe } = probed(server.address, { concurrency: 1, maxAbandoned: 0 });
  const [hung, end] = [defineTask("hung", { queue: "hung", timeLimit: { milliseconds: 10 }, maxAttempts: 1 }), new Latch()];
  await working(
    t,
    worker.handle(hung, () => end.promise),
  ).client.submit(hung);
  await until(() => !worker.health().ok);
  assert.equal(await probe(), "503 all 1 slots are occupied by handlers whose attempts have ended\n");
  end.set();
  await until(() => worker.health().ok);
});

test("by default, a worker with as many abandoned handlers as slots is unhealthy, but works", async (t) => {
  const end = new Latch();
  t.after(() => end.set());
  const statusOf = async (queue: string, maxAbandoned?: number) => {
    const { worker, probe } = probed(server.address, { concurrency: 1, maxAbandoned });
    const hung = defineTask("hung", { queue, timeLimit: { milliseconds: 10 }, maxAttempts: 1 });
    const quick = defineTask("quick", { queue, keepResult: true });
    const { client } = working(
      t,
      worker.handle(hung, () => end.promise).handle(quick, () => {}),
    );
    await client.submit(hung);
    await client.result(await client.submit(quick));
    return probe();
  };
  const [usual, tolerant] = await Promise.all([statusOf("usual"), statusOf("tolerant", 1)]);
  assert.match(usual, /^503 .*abandoned/);
  assert.equal(tolerant, "200 ok\n");
});

test("an invalid or occupied port is a startup error", async (t) => {
  const [first, idle] = [probed(server.address), defineTask("idle")];
  working(
    t,
    first.worker.handle(idle, () => {}),
  );
  const second = probed(server.address, { healthPort: await first.port() }).worker.handle(idle, () => {});
  await assert.rejects(second.run({ signal: new AbortController().signal }), /healthPort: .* already in use/);
  assert.throws(() => probed(server.address, { healthPort: NaN }), /healthPort: must be an integer/);
});

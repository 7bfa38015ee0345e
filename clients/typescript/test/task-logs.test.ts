/** The task logs of TypeScript, beyond the rows that all clients share. */

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { after, type TestContext, test } from "node:test";
import { Client, defineTask } from "corndogs-client";
import { startServer } from "corndogs-client/testing";
import { type Job, taskLogMeta, taskLogStream, Worker, withTaskLogs } from "corndogs-client/worker";
import { errorOf } from "../src/errors.js";
import { LogPages } from "../src/link/log-pages.js";
import type { HeldTask, Output } from "../src/link/messages.js";
import { TaskLogs } from "../src/link/task-logs.js";
import type { Nodes } from "../src/nodes.js";
import { LogWriter } from "../src/worker/log-capture.js";
import { recorder, until, working } from "./helpers.js";

const server = await startServer();
after(() => server.stop());
const client = new Client(server.address, { logger: recorder() });
const define = (name: string, options = {}) => defineTask(name, { queue: name, maxAttempts: 1, ...options });

/** Returns a task's log once it matches, with `TIME` for each timestamp. */
function logOf({ uuid }: { uuid: string }, pattern: RegExp): Promise<string> {
  return until(async () => {
    const url = `http://${server.address}/corndogs.v1alpha1.CorndogsService/ReadTaskLogs`;
    const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify({ uuid }) };
    const { segments = [] } = (await (await fetch(url, request)).json()) as { segments?: { text?: string }[] };
    const log = segments.map(({ text }) => text).join("");
    return pattern.test(log) ? log.replace(/^\d{4}-\d\d-\d\dT[\d:]{8}\.\d{3}Z/gm, "TIME") : undefined;
  });
}

function start(t: TestContext, code: string): void {
  const imports = 'import { Client, defineTask } from "corndogs-client"; import { Worker } from "corndogs-client/worker";';
  const options = { cwd: import.meta.dirname, env: { ...process.env, CORNDOGS_ADDRESS: server.address } };
  const child = spawn(process.execPath, ["--input-type=module", "-e", imports + code], { ...options, stdio: "ignore" });
  t.after(() => child.kill("SIGKILL"));
}

test("a handler that blocks the event loop has its log, as the application has redacted it", async (t) => {
  start(
    t,
    `const { warn } = console;
    console.warn = (text) => warn(text.replace("hunter2", "***"));
    new Worker(new Client(), { logs: "failed" }).handle(defineTask("blocks", { queue: "blocks" }), () => {
      console.log("%d rows\\nof", 7, { table: "users" });
      console.warn("password hunter2");
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
    }).run();`,
  );
  const log = await logOf(await client.submit(define("blocks")), /password/);
  assert.equal(log, "TIME 7 rows\nof { table: 'users' }\nTIME WARN password ***\n");
});

test("the stream stores invalid and unterminated text, and a delayed record goes to the attempt that logged it", async (t) => {
  const [stream, delayed, task] = [taskLogStream(), [] as object[], define("stream")];
  const handler = async () => {
    if (delayed.push({ ...taskLogMeta, [Symbol.for("message")]: "delayed" }) === 1) return until(() => delayed.length === 2);
    for (const chunk of [delayed[0], Buffer.from([0x61, 0xff]), "b\ud800\n"]) stream.write(chunk);
    return undefined;
  };
  working(t, new Worker(client, { logs: "all" }).handle(task, handler));
  const first = await client.submit(task);
  await until(() => delayed.length === 1);
  assert.equal(await logOf(await client.submit(task), /b/), "TIME a\ufffd\nTIME b\ufffd\n");
  assert.equal(await logOf(first, /delayed/), "TIME delayed\n");
});

test("a winston transport stores the line that it writes, without colors", async (t) => {
  const [written, task] = [[] as object[], define("transport")];
  const transport = withTaskLogs({ log: (info: object, _next: () => void) => written.push(info) });
  const info = { password: "hunter2", [Symbol.for("message")]: "\x1b[32minfo\x1b[39m: password ***" };
  const handler = () => transport.log(info, () => {});
  working(t, new Worker(client, { logs: "all" }).handle(task, handler));
  assert.equal(await logOf(await client.submit(task), /password/), "TIME info: password ***\n");
  assert.deepEqual(written, [info]);
  assert.throws(() => withTaskLogs({}), /expected a winston transport/);
});

test("the mode failed keeps the log of a handler that returns after a cancellation", async (t) => {
  const [stream, task] = [taskLogStream(), define("canceled", { handlesCancel: "strict" })];
  const handler = async (_: unknown, job: Job) => {
    // The server lets a handler clean up only after its first step.
    await job.step("first", () => 1);
    stream.write("started");
    await until(() => {
      job.report(1);
      return job.cancelRequested;
    });
    await job.step("next", () => 1).catch(() => stream.write("cleaned up"));
  };
  working(t, new Worker(client, { logs: "failed" }).handle(task, handler));
  const submitted = await client.submit(task);
  await logOf(submitted, /started/);
  await client.cancel(submitted);
  assert.equal(await logOf(submitted, /cleaned up/), "TIME started\nTIME cleaned up\n");
});

test("a flood that outruns the link thread is bounded, keeps its start and its end, and counts the gap", () => {
  const [pages, setup] = [new LogPages(), { keepsAll: true, backlog: new Int32Array(1) }];
  const outputs: Output[] = [];
  const writer = new LogWriter({ id: 0, task: {} } as HeldTask, setup, (output) => outputs.push(output));
  for (let line = 0; line < 10_000; line++) writer.write(String(line).padStart(974, "."));
  writer.close();
  assert.ok(outputs.reduce((sum, { text }) => sum + text.length, 0) < 2_000_000);
  for (const { text, omittedBytes } of outputs) {
    if (omittedBytes) pages.skip(omittedBytes);
    pages.append(text);
  }
  const [first, last] = [pages.unsent[0], pages.unsent.at(-1)];
  assert.equal(pages.unsent.length, 16);
  assert.match(first?.text ?? "", /^\S+ \.+0\n/);
  assert.match(last?.text ?? "", /\.9999\n$/);
  assert.equal(Number(last?.offset) + Number(last?.bytes), 10_000_000);
});

test("a full buffer drops the oldest successful attempts first, and leaves their gaps", async (t) => {
  t.mock.timers.enable({ apis: ["setInterval"] });
  const writes: { uuid: string; offset: number; text: string }[] = [];
  const tryOnce = async (_node: unknown, _method: string, body: string) => {
    writes.push(...JSON.parse(body).writes);
    return {};
  };
  const nodes = { tryOnce, token: { header: () => undefined } } as unknown as Nodes;
  const logs = new TaskLogs({ keepsAll: true, backlog: new Int32Array(1) }, nodes, recorder());
  const text = `${"x".repeat(4095)}\n`.repeat(16);
  for (let id = 0; id < 150; id++) {
    logs.write({ kind: "output", id, task: { uuid: String(id), attempt: "1" }, text, omittedBytes: 0 });
    logs.end(id, id >= 100);
  }
  await logs.flush();
  await until(() => new Set(writes.map(({ uuid }) => uuid)).size === 150);
  assert.ok(writes.reduce((sum, write) => sum + write.text.length, 0) <= 8 << 20);
  const gaps = writes.filter((write) => !write.text).map(({ uuid, offset }) => [Number(uuid), offset]);
  assert.deepEqual(
    gaps,
    gaps.map((_, index) => [100 + index, 65_536]),
  );
});

test("a long record keeps its end", () => {
  let stored = "";
  const setup = { keepsAll: true, backlog: new Int32Array(1) };
  new LogWriter({ id: 0, task: {} } as HeldTask, setup, ({ text }) => (stored += text)).write(`${"é".repeat(5000)}KeyError!`);
  assert.match(stored, /^\S+ é{2000,} \[truncated]\n\.{3}é{495}KeyError!\n$/);
});

test("a log that keeps being rejected blocks no other log", async (t) => {
  t.mock.timers.enable({ apis: ["setInterval"] });
  const stored: string[] = [];
  const tryOnce = async (_node: unknown, _method: string, body: string) => {
    if (body.includes("forbidden")) return errorOf("permission_denied", "rejected by a firewall");
    stored.push(...JSON.parse(body).writes.map(({ text }: { text: string }) => text));
    return {};
  };
  const nodes = { tryOnce, token: { header: () => undefined } } as unknown as Nodes;
  const logs = new TaskLogs({ keepsAll: true, backlog: new Int32Array(1) }, nodes, recorder());
  for (const [id, text] of ["forbidden\n", "same call\n", "later\n"].entries()) {
    logs.write({ kind: "output", id, task: { uuid: String(id), attempt: "1" }, text, omittedBytes: 0 });
    logs.end(id, id > 0);
    if (id > 0) await logs.flush();
  }
  await logs.flush();
  assert.deepEqual(stored.sort(), ["later\n", "same call\n"]);
});

test("the option wins over the environment variable, and an invalid value names its source", (t) => {
  process.env.CORNDOGS_TASK_LOGS = "yes";
  t.after(() => delete process.env.CORNDOGS_TASK_LOGS);
  assert.throws(() => new Worker(client), /CORNDOGS_TASK_LOGS: must be "off", "failed" or "all", got "yes"/);
  assert.throws(() => new Worker(client, { logs: true as never }), /logs: must be .* got true/);
  assert.doesNotThrow(() => new Worker(client, { logs: "off" }));
});

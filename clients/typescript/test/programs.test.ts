/** Whole programs: bundled, blocked, and stopped by signals. */

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, describe, type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { runInNewContext } from "node:vm";
import * as imported from "corndogs-client";
import { startServer } from "corndogs-client/testing";
import { type BuildOptions, build } from "esbuild";
import { folder, until } from "./helpers.js";

const { Client, defineTask } = imported;
const server = await startServer();
after(() => server.stop());
const client = new Client(server.address);

function bundle(contents: string, options: BuildOptions) {
  return build({ stdin: { contents, resolveDir: import.meta.dirname }, bundle: true, minify: true, tsconfigRaw: {}, ...options });
}

/** Starts a program that is one file, far from any node_modules. */
async function start(t: TestContext, code: string, format: "esm" | "cjs" = "esm") {
  const outfile = join(folder(t), format === "esm" ? "program.mjs" : "program.cjs");
  const imports = 'import { Client, defineTask } from "corndogs-client"; import { Worker } from "corndogs-client/worker";';
  await bundle(imports + code, { platform: "node", format, outfile });
  const child = spawn(process.execPath, [outfile], { env: { ...process.env, CORNDOGS_ADDRESS: server.address } });
  t.after(() => child.kill("SIGKILL"));
  const program = { child, said: "", ended: once(child, "close") };
  for (const output of [child.stdout, child.stderr]) {
    output.on("data", (data) => {
      program.said += data;
    });
  }
  return program;
}

describe("a program", { concurrency: true }, () => {
  for (const format of ["esm", "cjs"] as const) {
    test(`bundled as ${format} works, and ends at a signal`, async (t) => {
      const code = `new Worker(new Client()).handle(defineTask("${format}", { queue: "${format}" }), () => "done").run();`;
      const program = await start(t, code, format);
      assert.equal(await client.result(await client.submit(defineTask(format, { queue: format, keepResult: true }))), "done");
      program.child.kill("SIGTERM");
      assert.deepEqual(await program.ended, [0, null], program.said);
      assert.match(program.said, /^(corndogs: .*\n){2,}$/);
    });
  }

  test("whose handler never ends by itself is ended", async (t) => {
    const program = await start(
      t,
      `const stay = () => new Promise(() => setInterval(() => console.log("staying"), 50));
      await new Worker(new Client(), { grace: { seconds: 0 } }).handle(defineTask("stay", { queue: "stay" }), stay).run();
      console.log("cleaned up");`,
    );
    const task = await client.submit(defineTask("stay", { queue: "stay" }));
    await until(() => program.said.includes("staying"));
    program.child.kill("SIGINT");
    await until(() => program.said.includes("stopping"));
    // An earlier signal would be a duplicate of the first.
    await sleep(1200);
    program.child.kill("SIGINT");
    assert.deepEqual(await program.ended, [0, null]);
    assert.match(program.said, /cleaned up/);
    assert.equal((await client.get(task))?.state, "submitted");
  });

  for (const end of ["exit", "return", "signal"]) {
    test(`that outlives its worker holds a running handler's key until the ${end}`, async (t) => {
      const queue = `outlives-${end}`;
      const program = await start(
        t,
        `const worker = new Worker(new Client(), { lease: { hours: 1 } });
        const stay = () => new Promise((resolve) => process.stdin.on("data", resolve) && worker.stop({ now: true }));
        await worker.handle(defineTask("stay", { queue: "${queue}" }), stay).run();
        console.log("cleaned up");`,
      );
      const claim = async (waitMs: number) => (await client.call("GetNextTask", { queue, waitMs })).task;
      await client.submit(defineTask("stay", { queue, unique: "key" }));
      await until(() => program.said.includes("cleaned up"));
      // Longer than one renewal lasts.
      assert.equal(await claim(4500), undefined);
      if (end === "exit") program.child.stdin.end();
      else if (end === "return") program.child.stdin.write("go");
      else program.child.kill("SIGTERM");
      await until(() => claim(1000));
      if (end !== "return") assert.deepEqual(await program.ended, end === "exit" ? [0, null] : [null, "SIGTERM"]);
    });
  }

  test("with an open resource logs why it stays after a signal", async (t) => {
    const program = await start(
      t,
      `setInterval(() => {}, 1000); await new Worker(new Client()).handle(defineTask("pool", { queue: "pool" }), () => {}).run();`,
    );
    await until(() => program.said.includes("started"));
    program.child.kill("SIGTERM");
    await until(() => /keep the process alive .*Timeout/.test(program.said));
  });

  test("survives the suspension of a branch that it doesn't await yet", async (t) => {
    const program = await start(
      t,
      `const [client, branches] = [new Client(), defineTask("branches", { queue: "branches", keepResult: true })];
      const worker = new Worker(client).handle(branches, async (_, { sleep }) => {
        for (const branch of ["a", "b"].map(async (name) => await sleep(name, { seconds: 1 }))) await branch;
      });
      worker.run();
      await client.result(await client.submit(branches));
      Promise.reject(new Error("another" + " rejection"));`,
    );
    assert.deepEqual(await program.ended, [1, null]);
    assert.match(program.said, /Error: another rejection/);
  });

  test("with many slots, and many waits on one signal, gets no warning", async (t) => {
    const program = await start(
      t,
      `const [client, many, ending] = [new Client(), defineTask("many", { queue: "many", keepResult: true }), new AbortController()];
      const worker = new Worker(client, { concurrency: 100 }).handle(many, (_, { stopping }) => stopping.addEventListener("abort", () => {}));
      const tasks = await client.submitMany(Array.from({ length: 30 }, () => many.with()));
      const results = Promise.all(tasks.map((task) => client.result(task, { signal: ending.signal })));
      await Promise.all([worker.run({ signal: ending.signal }), results.then(() => ending.abort())]);`,
    );
    assert.deepEqual(await program.ended, [0, null], program.said);
    assert.doesNotMatch(program.said, /Warning/);
  });

  test("that only submits needs nothing of Node.js", async () => {
    const code = `import { Client, defineTask } from "corndogs-client";
      globalThis.done = new Client("${server.address}").submit(defineTask("edge"), { text: "übung 🐕" }).then((task) => task.input.text);`;
    const { outputFiles } = await bundle(code, { platform: "browser", write: false });
    const web = { fetch, crypto, performance, setTimeout, clearTimeout, AbortController, TextEncoder, TextDecoder, atob, btoa };
    assert.equal(await runInNewContext(`${outputFiles?.[0]?.text}; done`, web), "übung 🐕");
  });

  test("may have the package by import and by require", async () => {
    const require = createRequire(import.meta.url);
    const required: typeof imported = require("corndogs-client");
    assert.notEqual(required.Dead, imported.Dead);
    assert.ok(new required.Dead() instanceof imported.Dead && !(new required.Dead() instanceof imported.RetryAfter));
    const { Worker }: typeof import("corndogs-client/worker") = require("corndogs-client/worker");
    const { inPlace }: typeof import("corndogs-client/testing") = require("corndogs-client/testing");
    const [own, first, second] = [new Client(server.address), defineTask("first"), defineTask("second")];
    const worker = new Worker(own).handle(first, () => own.submit(second)).handle(second, () => {});
    const ran = await inPlace(worker, () => own.submit(first, undefined, { run: "shared" }));
    assert.deepEqual(
      ran.map(({ run }) => run),
      ["shared", "shared"],
    );
  });
});

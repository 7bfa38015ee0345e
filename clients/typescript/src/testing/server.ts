/** A real, empty server for tests. */

import { type ChildProcess, spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join, resolve } from "node:path";
import { createInterface } from "node:readline";
import type { Readable } from "node:stream";
import { Connection } from "../connection.js";
import { objectIn } from "../http.js";
import type { Worker } from "../worker/worker.js";

const PATIENCE_MS = 30_000;

/** The clients that `withServer` has redirected. */
const redirected = new WeakSet<Connection>();

/** A local server that listens on free ports. */
export interface TestServer {
  /** `HOST:PORT` for clients. */
  readonly address: string;
  /** The URL of its dashboard. */
  readonly dashboard: string;
  /** Stops the server and deletes its data. */
  stop(): Promise<void>;
}

/** Options for starting a test server. */
export interface ServerOptions {
  /** Additional arguments for `corndogs run`. */
  args?: readonly string[];
}

function spawnServer(home: string, args: readonly string[]): ChildProcess {
  // CORNDOGS_* environment variables are meant for another server. Without npm_lifecycle_event, the npm package starts
  // the binary directly, with no intermediate process.
  const kept = Object.entries(process.env).filter(([name]) => !name.startsWith("CORNDOGS_") && name !== "npm_lifecycle_event");
  const env = { ...Object.fromEntries(kept), PATH: [resolve("node_modules", ".bin"), process.env.PATH].join(delimiter) };
  const addresses = ["--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"];
  const command = ["run", "--data-dir", join(home, "data"), "--log-format", "json", ...addresses, ...args];
  return spawn(process.env.CORNDOGS_BIN || "corndogs", command, { env, stdio: ["ignore", "ignore", "pipe"] });
}

/** Reads the log until the server is ready. */
function untilReady(child: ChildProcess): Promise<Omit<TestServer, "stop">> {
  return new Promise((resolve, reject) => {
    let [log, address, dashboard] = ["", "", ""];
    const fail = () => reject(new Error(`the server failed to start:\n${log}`));
    setTimeout(fail, PATIENCE_MS).unref();
    child.on("close", fail).on("error", (cause) => {
      reject(new Error("cannot start `corndogs`; add it to PATH, or set CORNDOGS_BIN to its path", { cause }));
    });
    createInterface(child.stderr as Readable).on("line", (line) => {
      log = `${log.slice(-4000)}${line}\n`;
      const fields = (objectIn(line)?.fields ?? {}) as Record<string, string>;
      if (fields.message === "listening") [address, dashboard] = [String(fields.address), `http://${fields.http}`];
      if (fields.message === "ready") resolve({ address, dashboard });
    });
  });
}

/** Starts a server. The binary is `CORNDOGS_BIN`, or else `corndogs` in node_modules or on the PATH. */
export async function startServer({ args = [] }: ServerOptions = {}): Promise<TestServer> {
  const home = mkdtempSync(join(tmpdir(), "corndogs-"));
  const child = spawnServer(home, args);
  const closed = new Promise((resolve) => child.on("close", resolve));
  // A wrapper process, as in the npm package, can forward only this signal.
  const kill = () => child.kill("SIGTERM");
  process.on("exit", kill);
  const stop = async () => {
    process.off("exit", kill);
    kill();
    await closed;
    rmSync(home, { recursive: true, force: true });
  };
  try {
    return { ...(await untilReady(child)), stop };
  } catch (error) {
    await stop();
    throw error;
  }
}

/**
 * Runs the worker during `test`, with its client connected to a new server instead of its usual one. Returns the result
 * of `test`.
 *
 * ```ts
 * await withServer(worker, async () => assert.equal(await corndogs.result(await corndogs.submit(add, { a: 1, b: 2 })), 3));
 * ```
 */
export async function withServer<Value>(
  worker: Worker,
  test: (server: TestServer) => Value,
  options?: ServerOptions,
): Promise<Awaited<Value>> {
  const server = await startServer(options);
  const { connection } = worker.client;
  if (redirected.has(connection)) {
    await server.stop();
    throw new Error("withServer: another test is using this client; run them sequentially, or give each its own client");
  }
  redirected.add(connection);
  const { settings, caller } = connection;
  const { retryForMs, tryTimeoutMs } = settings;
  const ours = new Connection({ addresses: [server.address], retryForMs, tryTimeoutMs }, { logger: connection.log });
  Object.assign(connection, { settings: ours.settings, caller: ours.caller });
  const stages = worker.stages();
  try {
    const running = Promise.all(stages.map((each) => each.run({ signal: new AbortController().signal })));
    // If the server rejects the worker, fail the test, which would otherwise wait indefinitely.
    return await Promise.race([test(server), running.then(() => new Promise<never>(() => {}))]);
  } finally {
    await Promise.all(stages.map((each) => each.stop({ now: true })));
    Object.assign(connection, { settings, caller });
    redirected.delete(connection);
    await server.stop();
  }
}

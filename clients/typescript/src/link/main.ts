/**
 * The entry point of the link thread. It is bundled into a string, in `worker/link-source.js`, so that no bundler can
 * omit it.
 */

import { writeSync } from "node:fs";
import type { Server } from "node:http";
import type { AddressInfo } from "node:net";
import { parentPort, workerData } from "node:worker_threads";
import { Latch } from "../abort.js";
import { CorndogsError } from "../errors.js";
import type { Logger } from "../log.js";
import { Nodes } from "../nodes.js";
import { postByNode } from "../transport/node-http.js";
import { serveHealth, Vitals } from "./health.js";
import { Leases } from "./leases.js";
import { DUPLICATE_SIGNAL_MS, now, type Setup, SIGNALS, type ToLink, type ToProgram } from "./messages.js";

/** The package's version, which tools/build.js defines. */
declare const VERSION: string;

/** How long the application has to notice that the worker has stopped. */
const NOTICE_MS = 5000;

const setup: Setup = workerData;
const tell = (message: ToProgram) => parentPort?.postMessage(message);
const logAt = (level: keyof Logger) => (message: string) => tell({ kind: "log", level, message });
const log = { info: logAt("info"), warn: logAt("warn"), error: logAt("error") };
const { settings } = setup;
const headers = {
  "corndogs-client": `typescript/${VERSION}`,
  "corndogs-slots": String(setup.concurrency),
  "corndogs-reports": "handlers",
  "corndogs-confirms": "late",
  "corndogs-instance": setup.instance,
};
const nodes = new Nodes(settings, postByNode(settings.tls), log, { headers });
const leases = new Leases(setup, nodes, log, tell);
const [stopping, hurried, detached] = [new Latch(), new Latch(), new Latch()];
let healthServer: Server | undefined;
let graceEndsAt = 0;

/** `hurry` ends the grace period. */
function stop(hurry: boolean): void {
  if (!stopping.isSet) graceEndsAt = now() + setup.graceMs;
  stopping.set();
  if (hurry) hurried.set();
}

/** The time of the first signal in each thread. Both may receive the same one, at different times. */
const signals: { here?: number; there?: number } = {};

function onSignal(where: keyof typeof signals): void {
  signals[where] ??= now();
  stop(now() - signals[where] > DUPLICATE_SIGNAL_MS);
}

/**
 * Node.js delivers signals only to the main thread, which a handler may block. Its internal signal module works in any
 * thread, but is not public. If that module is unavailable, a signal takes effect once the main thread forwards it.
 */
function listenForSignals(): void {
  try {
    const { startListeningIfSignal, stopListeningIfSignal } = require("internal/process/signal");
    for (const signal of SIGNALS) {
      process.on(signal, () => onSignal("here"));
      startListeningIfSignal(signal);
      // Otherwise, the signal could no longer end the process.
      void detached.promise.then(() => {
        process.removeAllListeners(signal);
        stopListeningIfSignal(signal);
      });
    }
  } catch {
    // See above.
  }
}

/**
 * Reports that the worker has stopped. The application normally terminates or detaches this thread in response. If it
 * doesn't, a handler is blocking it, and only this thread can end the process.
 */
function end(error?: CorndogsError): void {
  healthServer?.close();
  const [bySignal, following] = [Object.keys(signals).length > 0, leases.following()];
  const refusal = error && { code: error.code, message: error.message, reason: error.reason };
  const graceLeftMs = hurried.isSet ? 0 : graceEndsAt - now();
  tell({ kind: "ended", bySignal, refusal, isFollowing: following.length > 0, graceLeftMs });
  void Promise.all([detached.promise, ...following])
    .then(() => leases.logs?.flush())
    .then(() => tell({ kind: "idle" }));
  if (!bySignal) return;
  setTimeout(() => {
    if (detached.isSet) return;
    try {
      writeSync(2, "corndogs: the worker has stopped, but the event loop is still blocked; killing the process\n");
    } finally {
      process.kill(process.pid, "SIGKILL");
    }
  }, NOTICE_MS);
}

async function run(): Promise<void> {
  if (setup.healthAddress) {
    const vitals = new Vitals(setup.concurrency, setup.vitals);
    healthServer = await serveHealth(setup.healthAddress, () => vitals.problem());
    log.info(`serving the health check on port ${(healthServer.address() as AddressInfo).port}`);
  }
  const inState = setup.state ? ` in the state ${setup.state}` : "";
  log.info(`started: claiming tasks of ${setup.queues.join(", ")}${inState} from ${settings.addresses.join(", ")}`);
  await Promise.race([leases.session.run(), stopping.promise]).finally(() => leases.shutDown(hurried.promise));
  await leases.logs?.flush();
}

parentPort?.on("message", (message: ToLink) => {
  if (message.kind === "stop") stop(message.hurry);
  else if (message.kind === "signal") onSignal("there");
  else if (message.kind === "detach") detached.set();
  else leases.onMessage(message);
});
if (setup.handlesSignals) listenForSignals();
run().then(
  () => end(),
  (error) => {
    if (!(error instanceof CorndogsError)) throw error;
    end(error);
  },
);

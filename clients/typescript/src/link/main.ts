/** The program of the link's thread. It is bundled into a text, `worker/link-source.js`, so that no bundler can leave it behind. */

import { writeSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { parentPort, workerData } from "node:worker_threads";
import { CorndogsError } from "../errors.js";
import { postByNode } from "../http.js";
import type { Logger } from "../log.js";
import { Nodes } from "../nodes.js";
import { Link } from "./link.js";
import { type Setup, SIGNALS, type ToLink, type ToProgram } from "./messages.js";

/** How long the program has to notice that the worker has ended. */
const NOTICE_MS = 5000;

const setup: Setup = workerData;
const tell = (message: ToProgram) => parentPort?.postMessage(message);
const logAt = (level: keyof Logger) => (message: string) => tell({ kind: "log", level, message });
const log = { info: logAt("info"), warn: logAt("warn"), error: logAt("error") };
const { settings } = setup;
const link = new Link(setup, new Nodes(settings, postByNode(settings.tls ? https : http, settings.tls), log), log, tell);

/** Both threads may hear the same signal. */
const signals = { here: 0, there: 0 };

function hearSignal(where: keyof typeof signals): void {
  link.stop(++signals[where] > 1);
}

/**
 * Node.js gives signals only to the main thread, which a handler may block. Its own module for them works in any thread, but is no public
 * one. Where it can't be had, a signal counts once the main thread has passed it on.
 */
function listenForSignals(): void {
  try {
    const { startListeningIfSignal } = require("internal/process/signal");
    for (const signal of SIGNALS) {
      process.on(signal, () => hearSignal("here"));
      startListeningIfSignal(signal);
    }
  } catch {
    // See above.
  }
}

/** The program ends this thread as soon as it hears of the end. If it doesn't, a handler blocks it, and nothing else can end the process. */
function end(refusal?: CorndogsError): void {
  const bySignal = signals.here + signals.there > 0;
  tell({ kind: "ended", bySignal, refusal: refusal && { code: refusal.code, message: refusal.message } });
  if (!bySignal) return;
  setTimeout(() => {
    try {
      writeSync(2, "corndogs: the worker has stopped, but the event loop is still blocked: the process is killed\n");
    } finally {
      process.kill(process.pid, "SIGKILL");
    }
  }, NOTICE_MS);
}

parentPort?.on("message", (message: ToLink) => {
  if (message.kind === "stop") link.stop(message.hurry);
  else if (message.kind === "signal") hearSignal("there");
  else link.hear(message);
});
if (setup.hearsSignals) listenForSignals();
log.info(`started: takes tasks of ${setup.queues.join(", ")} from ${settings.addresses.join(", ")}`);
link.run().then(
  () => end(),
  (error) => {
    if (!(error instanceof CorndogsError)) throw error;
    end(error);
  },
);

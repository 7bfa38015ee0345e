/** The thread that reads the contract adapter's requests. It answers `go` itself, and passes the others to the main thread. */

import { writeSync } from "node:fs";
import { Socket } from "node:net";
import { createInterface } from "node:readline";
import { parentPort, workerData } from "node:worker_threads";

const go: Int32Array = workerData;
const lines = createInterface(new Socket({ fd: 0, readable: true, writable: false }));

lines.on("close", () => parentPort?.postMessage(null));
lines.on("line", (line) => {
  const request = JSON.parse(line);
  if (request.do !== "go") return parentPort?.postMessage(line);
  Atomics.store(go, 0, 1);
  Atomics.notify(go, 0);
  writeSync(1, `${JSON.stringify({ id: request.id, ok: null })}\n`);
});

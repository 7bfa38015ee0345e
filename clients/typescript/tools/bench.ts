/** A worker with 64 slots whose handler does nothing: `node build/bench.js QUEUE FUNCTION COUNT` prints the seconds for so many tasks. */

import { Client, defineTask } from "corndogs-client";
import { Worker } from "corndogs-client/worker";

const [queue, name, count] = process.argv.slice(2);
if (!queue || !name || !(Number(count) > 0)) {
  console.error("usage: node build/bench.js QUEUE FUNCTION COUNT");
  process.exit(2);
}

const enough = new AbortController();
let [done, began] = [0, 0];
const worker = new Worker(new Client(), { concurrency: 64 }).handle(defineTask(name, { queue }), () => {
  began ||= performance.now();
  if (++done === Number(count)) enough.abort();
});
await worker.run({ signal: enough.signal });
// From the first task until the server has confirmed the last.
console.log(((performance.now() - began) / 1000).toFixed(3));

// The TypeScript client's driver for run.py.

import { createInterface } from "node:readline";

const { Client, defineTask } = await import(`${process.argv[2]}/dist/esm/index.js`);
const { Worker } = await import(`${process.argv[2]}/dist/esm/worker/index.js`);
const client = new Client(undefined, { logger: { info() {}, warn: console.error, error: console.error } });

function submit(task, concurrency, tasks) {
  const caller = async () => {
    for (let done = 0; done < tasks / concurrency; done++) await client.submit(task, { order: 7 });
  };
  return Promise.all(Array.from({ length: concurrency }, caller));
}

function drain(task, concurrency, tasks) {
  const stopping = new AbortController();
  const count = () => void (--tasks === 0 && stopping.abort());
  return new Worker(client, { concurrency }).handle(task, count).run({ signal: stopping.signal });
}

for await (const line of createInterface(process.stdin)) {
  const [step, queue, concurrency, tasks] = line.split(" ");
  const began = process.cpuUsage();
  await { submit, drain }[step](defineTask("mail", { queue }), Number(concurrency), Number(tasks));
  const { user, system } = process.cpuUsage(began);
  console.log((user + system) / 1e6);
}

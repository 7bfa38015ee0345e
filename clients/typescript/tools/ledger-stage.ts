// The TypeScript stage of tests/python/languages/test_mixed_pipeline.py, which describes the payload and the ledger.

import { appendFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { Client, defineTask } from "corndogs-client";
import { Worker } from "corndogs-client/worker";

const reserve = defineTask<{ order: number; trail: string[] }>("reserve", { queue: "orders", state: "paid" });

const worker = new Worker(new Client(), { concurrency: 2 }).handle(reserve, async ({ order, trail }, { task, move }) => {
  const entry = `paid:${task.attempt}`;
  appendFileSync("ledger", `start ${order} ${entry}\n`);
  await setTimeout(20);
  appendFileSync("ledger", `end ${order} ${entry}\n`);
  move("reserved", { input: { order, trail: [...trail, entry] } });
});

void worker.run();

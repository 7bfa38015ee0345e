// Corndogs.

import { Client, defineTask } from "corndogs-client";
import { ran, SERVER } from "./tally.mjs";

const job = defineTask("job", { queue: "rivals" });
const corndogs = new Client(SERVER);

export async function connect() {
  return {
    submit: (data) => corndogs.submit(job, data),
    submitMany: (list) => corndogs.submitMany(list.map((data) => job.with(data))),
    left: async () => Number((await corndogs.call("GetTaskStateCounts", { queue: "rivals" })).count ?? 0),
  };
}

export async function work(concurrency, prefetch) {
  const { Worker } = await import("corndogs-client/worker");
  await new Worker(corndogs, { concurrency, prefetch }).handle(job, async ({ number }) => ran(number)).run();
}

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, defineTask } from "corndogs-client";
import { inPlace } from "corndogs-client/testing";
import { Canceled, type Job, Worker } from "corndogs-client/worker";
import { Semaphore } from "../src/abort.js";
import { recorder } from "./helpers.js";

const ITEMS = [0, 1, 2, 3, 4, 5, 6, 7];
const DAY = { days: 1 };

interface Flow extends Job {
  /** Runs a step that records its name. */
  effect(name: string): Promise<unknown>;
  cancel(): Promise<unknown>;
}

async function run(replay: boolean, handler: (flow: Flow) => unknown) {
  const [log, effects] = [recorder(), [] as string[]];
  const client = new Client({ logger: log });
  const flow = defineTask<void, unknown>("flow", { handlesCancel: "strict" });
  const worker = new Worker(client).handle(flow, (_, job) =>
    handler({
      ...job,
      effect: (name) => job.step(name, () => effects.push(name)),
      cancel: () => job.step("cancel", () => client.cancel(job.task)),
    }),
  );
  const [task] = await inPlace(worker, () => client.submit(flow), { replay, inputs: [{ at: { hours: 1 }, cancel: true }] });
  return { state: task?.state, effects, log: log.lines.join("\n") };
}

function onCanceled(compensate: () => Promise<unknown>) {
  return async (error: unknown) => {
    if (error instanceof Canceled) await compensate();
    throw error;
  };
}

/** The first `width` items are copied before the cancellation, and the rest wait for a permit. */
function fanOut(width: number) {
  return ({ effect, sleep, uncancelable }: Flow) => {
    const [semaphore, copied] = [new Semaphore(width), [] as number[]];
    const copy = async (n: number) => {
      await effect(`copy-${n}`);
      copied.push(n);
      await sleep(`rest-${n}`, DAY);
    };
    const cleanUp = () => Promise.all(copied.map((n) => effect(`delete-${n}`)));
    const copies = Promise.all(ITEMS.map((n) => semaphore.run(() => copy(n))));
    return copies.catch(onCanceled(() => uncancelable(cleanUp)));
  };
}

async function afterCaughtFailure({ step, effect, cancel, uncancelable }: Flow): Promise<void> {
  await step("declined", () => Promise.reject(new Error("no funds")), { maxAttempts: 1 }).catch(() => {});
  await cancel();
  await effect("charge").catch(onCanceled(() => uncancelable(() => effect("refund"))));
}

for (const replay of [false, true]) {
  test(`the strict rule stops branches behind a mutex, with replay ${replay}`, async () => {
    const { state, effects } = await run(replay, fanOut(1));
    assert.deepEqual([state, effects], ["canceled", ["copy-0", "delete-0"]]);
  });

  test(`the strict rule ignores caught failures, with replay ${replay}`, async () => {
    assert.deepEqual(await run(replay, afterCaughtFailure), { state: "canceled", effects: ["refund"], log: "" });
  });

  test(`the strict rule publishes only inside uncancelable, with replay ${replay}`, async () => {
    const { effects } = await run(replay, async ({ cancel, publish, patched, effect, uncancelable }) => {
      await cancel();
      await publish("outside", 1).catch(async (error) => {
        if (!(error instanceof Canceled)) throw error;
        if (await patched("new")) await uncancelable(() => publish("inside", 1).then(() => effect("undo")));
      });
      await effect("notify");
    });
    assert.deepEqual(effects, ["undo"]);
  });

  test(`a cleanup leaves no copy behind a semaphore, with replay ${replay}`, async () => {
    const { state, effects } = await run(replay, fanOut(2));
    assert.deepEqual([state, effects], ["canceled", ["copy-0", "copy-1", "delete-0", "delete-1"]]);
  });
}

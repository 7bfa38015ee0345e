import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Client, defineTask } from "corndogs-client";
import { type InPlaceOptions, inPlace } from "corndogs-client/testing";
import { Canceled, type Job, StepFailed, Worker } from "corndogs-client/worker";
import { Latch, Semaphore } from "../src/abort.js";
import { aborted, recorder } from "./helpers.js";

const log = recorder();
const client = new Client({ logger: log, fetch: () => assert.fail("a server was called"), retryFor: { milliseconds: 1 } });
const flow = defineTask<void, unknown>("flow", { handlesCancel: "strict", unique: () => "key" });
const CANCEL = [{ at: { hours: 1 }, cancel: true }] as const;
const DAY = { days: 1 };

async function stateOf(handler: (job: Job) => unknown, options?: InPlaceOptions): Promise<string | undefined> {
  const worker = new Worker(client).handle(flow, (_, job) => handler(job));
  return (await inPlace(worker, () => client.submit(flow), options))[0]?.state;
}

function onCanceled(compensate: () => Promise<unknown>) {
  return async (error: unknown) => {
    if (error instanceof Canceled) await compensate();
    throw error;
  };
}

test("Promise.race and a lock have the same order in every replay", async () => {
  const seen = new Set<string>();
  const handler = async ({ sleep, step }: Job) => {
    const [lock, order] = [new Semaphore(1), [] as number[]];
    const timers = [3, 1, 2].map((days) => sleep(`timer-${days}`, { days }).then(() => days));
    const winner = await Promise.race(timers);
    const append = async (days: number) => order.push(days, await step(`append-${order.length}`, () => days));
    await Promise.all(timers.map((timer) => timer.then((days) => lock.run(() => append(days)))));
    seen.add(`${winner}: ${order}`);
    await sleep("later", DAY);
  };
  await stateOf(handler, { replay: true });
  assert.deepEqual([...seen], ["1: 1,1,2,2,3,3"]);
});

test("a replay returns its values without an iteration of the event loop for each", async (t) => {
  const items = Array.from({ length: 40 }, (_, n) => n);
  let [iterations, ofLastRun] = [0, 0];
  const count = () => {
    iterations++;
    counter = setImmediate(count);
  };
  let counter = setImmediate(count);
  t.after(() => clearImmediate(counter));
  const handler = async ({ step, sleep }: Job) => {
    const before = iterations;
    await Promise.all(items.map((n) => step(`parallel-${n}`, () => n)));
    for (const n of items) await step(`sequential-${n}`, () => n);
    ofLastRun = iterations - before;
    await sleep("later", DAY);
  };
  await stateOf(handler, { replay: true });
  assert.ok(ofLastRun < items.length, `${ofLastRun} iterations`);
});

test("a branch that yields to the event loop keeps its turn in replays", async () => {
  const seen = new Set<string>();
  const handler = async ({ sleep }: Job) => {
    const order: number[] = [];
    const branch = async (days: number) => {
      await sleep(`timer-${days}`, { days });
      if (days % 2) await nextTurn();
      order.push(days);
    };
    await Promise.all([4, 3, 2, 1].map(branch));
    seen.add(`${order}`);
    await sleep("later", DAY);
  };
  await stateOf(handler, { replay: true });
  assert.deepEqual([...seen], ["1,2,3,4"]);
});

for (const replay of [false, true]) {
  test(`a cancellation reaches a branch behind a semaphore despite fake timers, with replay ${replay}`, async (t) => {
    t.mock.timers.enable({ apis: ["setTimeout", "Date"] });
    t.mock.method(performance, "now", () => 0);
    const effects: string[] = [];
    const handler = ({ step, sleep, uncancelable }: Job) => {
      const semaphore = new Semaphore(2);
      const effect = (name: string) => step(name, () => effects.push(name));
      const book = async (part: string) => {
        await effect(`book-${part}`);
        const undo = () => sleep(`pause-${part}`, DAY).then(() => effect(`undo-${part}`));
        await sleep(`hold-${part}`, DAY).catch(onCanceled(() => uncancelable(undo)));
      };
      return Promise.all(["a", "b", "c"].map((part) => semaphore.run(() => book(part))));
    };
    assert.equal(await stateOf(handler, { replay, inputs: CANCEL }), "canceled");
    assert.deepEqual(effects, ["book-a", "book-b", "undo-a", "undo-b"]);
  });

  test(`each branch compensates inside uncancelable, with replay ${replay}`, async () => {
    const undone: string[] = [];
    const handler = ({ step, wait, uncancelable }: Job) => {
      const undo = (part: string) => uncancelable(() => step(`undo-${part}`, () => undone.push(part)));
      return Promise.all(["a", "b"].map((part) => wait(part).catch(onCanceled(() => undo(part)))));
    };
    assert.equal(await stateOf(handler, { replay, inputs: CANCEL }), "canceled");
    assert.deepEqual(undone, ["a", "b"]);
  });
}

test("a replay passes over a removed step despite fake timers", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout", "Date"] });
  let runs = 0;
  const handler = ({ step }: Job) => Promise.all([++runs === 1 && step("removed", () => 1), step("kept", () => 2)]);
  assert.equal(await stateOf(handler, { replay: true }), "completed");
});

test("a timeout aborts each try, and abandons the steps inside it", async () => {
  const [late, reasons] = [new Latch(), [] as string[]];
  await stateOf(async (job) => {
    const hang = async () => {
      await job.step("quick", () => 1);
      void aborted(job.signal).then((reason) => reasons.push((reason as Error).name));
      await job.step("hung", () => late.promise).catch(() => job.step("after", () => 1));
    };
    await assert.rejects(
      job.step("ship", hang, { timeout: { milliseconds: 10 }, maxAttempts: 2 }),
      (error) => error instanceof StepFailed && error.errorType === "TimeoutError",
    );
    await job.sleep("later", DAY);
    late.set();
    await nextTurn();
    assert.deepEqual(
      (await client.steps(job.task)).map(({ name }) => name),
      ["quick", "ship", "later"],
    );
    assert.equal(job.signal.aborted, false);
  });
  assert.deepEqual(reasons, ["TimeoutError", "TimeoutError"]);
});

test("an invalid timeout is rejected", async () => {
  for (const timeout of [{ seconds: 0 }, { seconds: -1 }, { seconds: NaN }, 5 as never])
    await assert.rejects(
      stateOf(({ step }) => step("ship", () => 1, { timeout })),
      /step ship: .*timeout: must be/,
    );
});

test("a handler cannot swallow a winner that is not an alternative", async () => {
  let runs = 0;
  const handler = ({ first }: Job) => first("race", { [++runs === 1 ? "new" : "old"]: { signal: true } }).catch(() => {});
  await assert.rejects(stateOf(handler, { replay: true, inputs: [{ signal: "new" }] }), /not one of the alternatives/);
});

test("an inherited signal keeps its order among inherited messages", async () => {
  let runs = 0;
  const winners: string[] = [];
  const handler = async ({ first, next }: Job) => {
    if (++runs === 1) return next(flow.with());
    for (const n of [1, 2])
      winners.push((await first(`race-${n}`, { stop: { signal: true }, item: { topic: "add", name: `item-${n}` } })).name);
  };
  await stateOf(handler, { inputs: [{ topic: "add" }, { signal: "stop" }, { topic: "add" }] });
  assert.deepEqual(winners, ["item", "stop"]);
});

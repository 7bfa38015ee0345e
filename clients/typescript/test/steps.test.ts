import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, defineTask } from "corndogs-client";
import { type InPlaceOptions, inPlace } from "corndogs-client/testing";
import { ChildFailed, type Job, WaitTimeout, Worker } from "corndogs-client/worker";
import * as z from "zod";
import { recorder } from "./helpers.js";

const log = recorder();
const client = new Client({ logger: log, fetch: () => assert.fail("a server was called"), retryFor: { milliseconds: 1 } });

const flow = defineTask<void, unknown>("flow", { keepResult: true });
const root = defineTask<{ n: number }, number>("root");

async function resultOf(handler: (job: Job) => unknown, options?: InPlaceOptions): Promise<unknown> {
  const worker = new Worker(client)
    .handle(flow, (_, job) => handler(job))
    .handle(root, ({ n }) => (n < 0 ? assert.fail("negative") : Math.sqrt(n)));
  let result: unknown;
  await inPlace(
    worker,
    async () => {
      result = await client.result(await client.submit(flow));
    },
    options,
  );
  return result;
}

for (const replay of [false, true]) {
  test(`steps run once and keep their types, with replay ${replay}`, async () => {
    let [runs, paid] = [0, 0];
    const handler = async (job: Job) => {
      runs++;
      const at: Date = await job.step("at", () => new Date(++paid), { schema: z.coerce.date() });
      assert.equal(await job.step("key", (key) => assert.equal(job.stepKey, key)), undefined);
      const approved: boolean = await job.wait("approved", { schema: z.boolean(), timeout: { days: 3 }, default: false });
      await job.sleep("week", { days: 7 });
      await job.sleep("past", new Date(0));
      const roots: [number, number] = await job.callAll("roots", [root.with({ n: 4 }), root.with({ n: 9 })]);
      const winner = await job.first("race", {
        late: { sleep: { days: 1 } },
        text: { signal: z.string() },
        child: root.with({ n: 1 }),
      });
      return [at.getTime(), approved, roots, winner.name === "child" && winner.value.toFixed(), await job.callAll("none", [])];
    };
    assert.deepEqual(await resultOf(handler, { replay, signals: { approved: true } }), [1, true, [2, 3], "1", []]);
    assert.deepEqual([runs, paid], [replay ? 8 : 1, 1]);
  });
}

test("timeouts and failed children can be caught", () =>
  resultOf(async ({ wait, call }) => {
    await assert.rejects(wait("never", { timeout: { days: 1 } }), WaitTimeout);
    await assert.rejects(call("child", root.with({ n: -1 })), (error) => error instanceof ChildFailed && error.state === "dead");
  }).then(() => {}));

test("misuse fails the task even if the handler catches it", async () => {
  const cases: [(job: Job) => Promise<unknown>, RegExp][] = [
    [({ step, wait }) => step("outer", () => wait("inner")), /cannot wait inside a step/],
    [({ step }) => step("at", () => new Date()), /step at: .*a Date/],
    [({ step }) => step("", () => assert.fail()), /a name must have/],
    [({ first }) => first("race", {}), /needs alternatives/],
    [({ wait }) => wait("approved"), /would wait indefinitely for approved/],
  ];
  for (const [handler, message] of cases)
    await assert.rejects(
      resultOf((job) => handler(job).catch(() => {})),
      message,
    );
});

test("a failing step lets concurrent steps finish", async () => {
  const finished: string[] = [];
  await assert.rejects(
    resultOf(({ step }) =>
      Promise.all([step("slow", () => sleep(20).then(() => finished.push("slow"))), step("bad", () => assert.fail("down"))]),
    ),
    /down/,
  );
  assert.deepEqual(finished, ["slow"]);
});

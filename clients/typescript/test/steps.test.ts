import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { Client, defineTask } from "corndogs-client";
import { type InPlaceOptions, inPlace } from "corndogs-client/testing";
import { ChildFailed, ChildResultMissing, Dead, type Job, StepFailed, WaitTimeout, Worker } from "corndogs-client/worker";
import * as z from "zod";
import { recorder } from "./helpers.js";

const log = recorder();
const client = new Client({ logger: log, fetch: () => assert.fail("a server was called"), retryFor: { milliseconds: 1 } });

const flow = defineTask<void, unknown>("flow", { keepResult: true, maxAttempts: 2 });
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
    assert.deepEqual([runs, paid], [replay ? 9 : 1, 1]);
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
    [({ step }) => step("at", () => new Map()), /step at: .*a Map/],
    [({ step }) => step("outer", () => step("inner", () => 1, { maxAttempts: 2 })), /cannot run inside a step/],
    [({ step }) => step("never", () => assert.fail(), { maxAttempts: 0 }), /maxAttempts: must be/],
    [({ start }) => Promise.all([1, 2].map((n) => start("same", root.with({ n })))), /used twice/],
    [({ reply }) => reply("unknown", 1), /needs the name under which/],
    [({ cancelChild }) => cancelChild("unknown"), /needs the name of an earlier child/],
    [
      ({ step }) => Promise.all(Array.from({ length: 1001 }, (_, n) => step(`${n}`, () => assert.ok(n < 1000)))),
      /step 1000: too many/,
    ],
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

test("replays see the same generated defaults and the same submitted task", async () => {
  const id = z.string().default(() => crypto.randomUUID());
  const schema = z.object({ id });
  const seen: unknown[] = [];
  const handler = async ({ step, wait, sleep }: Job) => {
    const task = await step("submit", () => client.submit(root, { n: 1 }, { maxAttempts: Infinity }));
    assert.ok(task.submittedAt instanceof Date && task.maxAttempts === Infinity);
    seen.push([
      task,
      await step("field", () => ({}), { schema }),
      await step("whole", () => undefined, { schema: id }),
      await wait("signal", { schema }),
    ]);
    await sleep("later", { days: 1 });
  };
  await resultOf(handler, { replay: true, signals: { signal: {} } });
  assert.deepEqual(seen, [seen[0], seen[0]]);
});

test("a final failure has its step and the error's properties, in every run", async () => {
  class Declined extends Error {
    code = 402;
    request = this;
  }
  const seen: unknown[] = [];
  const handler = async ({ step, sleep }: Job) => {
    const failing = [new Declined("no funds"), new Dead("no card")].map((error, n) =>
      step(`pay-${n}`, () => Promise.reject(error), { maxAttempts: 2 }),
    );
    const errors = await Promise.all(
      failing.map((each) => each.catch((error) => (error instanceof StepFailed ? error : Promise.reject(error)))),
    );
    seen.push(errors.map(({ step, errorType, count, cause }) => [step, errorType, count, cause.message, cause.code].join()));
    await sleep("later", { days: 1 });
  };
  await resultOf(handler, { replay: true });
  assert.deepEqual(seen, Array(2).fill(["pay-0,Declined,2,no funds,402", "pay-1,Dead,1,no card,"]));
});

test("the error of callAll has each outcome, and names a failed child before a lost result", async () => {
  const children = [defineTask("root").with(), root.with({ n: -1 }), root.with({ n: 4 })];
  await resultOf(({ callAll }) =>
    assert.rejects(callAll("roots", children), ({ step, outcomes: [lost, , done] }: ChildFailed) => {
      assert.deepEqual([step, done], ["roots/1", { status: "fulfilled", value: 2 }]);
      return lost?.status === "rejected" && lost.reason instanceof ChildResultMissing;
    }),
  );
});

test("a warning names the step of a late branch, but not that of a finally block", async () => {
  const turns = (count: number): Promise<unknown> => nextTurn().then(() => count && turns(count - 1));
  const handler = ({ step, wait }: Job) =>
    Promise.all([wait("approved"), turns(50).then(() => step("request", () => 1))]).finally(() => step("unlock", () => 1));
  await resultOf(handler, { replay: true, signals: { approved: true } });
  assert.deepEqual(
    log.lines.flatMap((line) => /step (\w+) did not run/.exec(line)?.[1] ?? []),
    ["request"],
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

test("a handler for ChildFailed catches a lost result", async () => {
  const child = defineTask("root").with();
  const isLost = (error: unknown) =>
    error instanceof ChildFailed && error instanceof ChildResultMissing && error.state === "completed";
  await resultOf(async ({ call, callAll, first }) => {
    await assert.rejects(call("one", child), isLost);
    await assert.rejects(callAll("all", [child]), isLost);
    await assert.rejects(first("race", { child }), isLost);
  });
});

test("next inside a step submits its task, with a warning", async () => {
  let runs = 0;
  await resultOf(({ step, next }) => ++runs === 1 && step("chain", () => next(flow.with())));
  assert.equal(runs, 2);
  assert.match(log.lines.join(), /loses the tasks of a `next`/);
});

/** Catches a step's error, and is then replayed four times. Returns the number of calls of the step. */
async function callsOfCaught(thrown: unknown, recognizes: (error: unknown) => boolean): Promise<number> {
  let calls = 0;
  const handler = async ({ step, sleep, patched }: Job) => {
    try {
      await step("charge", () => ++calls && Promise.reject(thrown));
    } catch (error) {
      await step("log", () => 1);
      if (!recognizes(error)) throw error;
    }
    for (const n of [1, 2, 3]) await sleep(`reminder-${n}`, { days: 1 });
    return patched("end");
  };
  assert.equal(await resultOf(handler, { replay: true }), true);
  return calls;
}

test("a replayed error keeps its classes and methods, without another call", async () => {
  for (const Base of [Error, TypeError, Dead]) {
    class CardError extends (Base as ErrorConstructor) {}
    class Expired extends CardError {}
    class Declined extends CardError {
      code = 402;
      isFinal() {
        return this.code === 402;
      }
    }
    const recognizes = (error: unknown) =>
      error instanceof Base &&
      error instanceof CardError &&
      error instanceof Declined &&
      error.isFinal() &&
      !((error as unknown) instanceof Expired);
    assert.equal(await callsOfCaught(new Declined("no funds"), recognizes), 2);
  }
});

test("a step runs again if its handler rethrows a copy of the error that it caught", async () => {
  class Secret extends Error {
    #code = 402;
    get code() {
      return this.#code;
    }
  }
  class Rejected extends Error {
    headers = new Map([["code", 402]]);
  }
  await callsOfCaught(new Secret(), (error) => error instanceof Secret && error.code === 402);
  await callsOfCaught(new Rejected(), (error) => error instanceof Rejected && error.headers.has("code"));
  for (const thrown of ["declined", new Error("declined")]) await callsOfCaught(thrown, (error) => error === thrown);
});

test("a handler that gives up after the last failure does not repeat the step", async () => {
  for (const compensates of [false, true]) {
    let calls = 0;
    const handler = async (job: Job) => {
      try {
        await job.step("ship", () => ++calls && Promise.reject(new RangeError("no stock")));
      } catch (error) {
        if (!(compensates ? job.isLastAttempt : error instanceof StepFailed)) await job.sleep(`pause-${calls}`, { days: 1 });
        if (compensates) await job.step("refund", () => 1);
        throw error;
      }
    };
    await assert.rejects(
      resultOf(handler, { replay: true }),
      (error) => error instanceof RangeError && error instanceof StepFailed,
    );
    assert.equal(calls, 2);
  }
});

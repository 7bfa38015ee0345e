import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, defineTask, ResultMissing } from "corndogs-client";
import { inPlace, withServer } from "corndogs-client/testing";
import { Canceled, Worker } from "corndogs-client/worker";
import { policyBackoffOf, requestOf } from "../src/requests.js";
import { recorder } from "./helpers.js";

function setUp() {
  const log = recorder();
  const client = new Client({ logger: log, fetch: () => assert.fail("a server was called") });
  const count = (pattern: RegExp) => log.lines.filter((line) => pattern.test(line)).length;
  return { client, worker: new Worker(client), count };
}

const [charge, reserve] = [
  defineTask<void, unknown>("charge", { keepResult: true }),
  defineTask("reserve", { keepResult: true }),
];
const COLLISION = /the functions "reserve" and "charge" used the same unique key/;
const KEY = { unique: "order-7" };

for (const [mode, during] of Object.entries({ "in place": inPlace, "with a server": withServer })) {
  describe(mode, { concurrency: 3 }, () => {
    test("a submit gets no result of another function, and a handler's own key warns", async () => {
      const { client, worker, count } = setUp();
      worker
        .handle(reserve, () => {})
        .handle(charge, async (_, { task }) => {
          const shared = await client.submit(reserve, undefined, { ...KEY, sharesKey: true });
          assert.deepEqual([shared.uuid, shared.existing, count(/unique key/)], [task.uuid, true, 0]);
          const colliding = [
            await client.submit(reserve, undefined, KEY),
            ...(await client.submitMany([reserve.with(undefined, KEY)])),
          ];
          return Promise.all(
            colliding.map((each) => client.result(each).catch((error) => error instanceof ResultMissing && error.message)),
          );
        });
      await during(worker, async () => {
        const errors = await client.result(await client.submit(charge, undefined, { ...KEY, maxAttempts: 1 }));
        assert.equal(String(errors).match(/reserve was not submitted, because task \S+ of charge/g)?.length, 2);
      });
      assert.deepEqual([count(COLLISION), count(/charge submitted reserve with its own task's unique key/)], [1, 1]);
    });

    test("a child cannot take the key of another function's live task", async () => {
      const { client, worker } = setUp();
      const parent = defineTask("parent");
      worker.handle(reserve, () => {}).handle(charge, (_, { sleep }) => sleep("hold", { days: 1 }));
      worker.handle(parent, async (_, { start, call }) => {
        await start("first", charge.with(undefined, KEY));
        await call("second", reserve.with(undefined, KEY));
      });
      const run = async () => client.result(await client.submit(parent));
      await during(worker, () => assert.rejects(run, /has the unique key of a task of the function "charge"/));
    });

    test("parts or children with one key are one task", async () => {
      const { client, worker } = setUp();
      const [twins, join] = [
        [1, 2].map(() => charge.with(undefined, KEY)),
        defineTask<void, unknown>("join", { keepResult: true }),
      ];
      let runs = 0;
      worker
        .handle(charge, () => ++runs)
        .handle(join, async (_, { parts, callAll }) => [(await parts()).length, await callAll("twins", twins)]);
      await during(worker, async () =>
        assert.deepEqual(await client.result(await client.gather(twins, join.with())), [1, [2, 2]]),
      );
    });

    test("a uuid, an idempotency key and a key within a batch deduplicate", async () => {
      const { client, worker } = setUp();
      const echo = defineTask<{ n: number }, number>("echo", { keepResult: true });
      await during(
        worker.handle(echo, ({ n }) => n),
        async () => {
          for (const options of [{ uuid: crypto.randomUUID() }, { idempotencyKey: "once" }]) {
            const [first, second] = [await client.submit(echo, { n: 1 }, options), await client.submit(echo, { n: 1 }, options)];
            assert.deepEqual([second.uuid, second.submittedAt], [first.uuid, first.submittedAt]);
          }
          for (const [uniqueMode, n] of [
            ["keep", 1],
            ["replace", 2],
          ] as const) {
            const tasks = await client.submitMany([1, 2].map((n) => echo.with({ n }, { unique: uniqueMode, uniqueMode })));
            assert.deepEqual(await Promise.all(tasks.map((task) => client.result(task))), [n, n]);
          }
        },
      );
    });
  });
}

test("in place, a finished task's key collides too, unless a next task continues under it", async () => {
  const { client, worker, count } = setUp();
  worker.handle(reserve, () => {}).handle(charge, (_, { task, next }) => task.run && next(reserve.with(undefined, KEY)));
  await inPlace(worker, () => client.submit(charge, undefined, { ...KEY, run: "chain" }));
  assert.equal(count(COLLISION), 0);
  await inPlace(worker, async () => {
    for (const each of [charge, reserve]) await client.submit(each, undefined, KEY);
  });
  assert.equal(count(COLLISION), 1);
});

test("only tasks with a key get the label of shared keys", async () => {
  const labelOf = async (options: object) =>
    JSON.parse((await defineTask("new", options).with().row()).task).metadata["corndogs.shared_key"];
  const labels = [{ ...KEY, sharesKey: true }, { ...KEY, aliases: ["a", "b"] }, { sharesKey: true }, KEY].map(labelOf);
  assert.deepEqual(await Promise.all(labels), ["*", "a,b", undefined, undefined]);
});

test("equal key templates of one queue warn at startup", () => {
  const { worker, count } = setUp();
  const add = (name: string, unique: (args: { order: number; id: number }) => string, more = {}) =>
    worker.handle(defineTask(name, { unique, ...more }), () => {});
  for (const name of ["a", "b"]) add(name, ({ order }) => `${name}-${order}`);
  add("first", ({ order }) => `order-${order}`);
  add("shared", ({ order }) => `order-${order}`, { sharesKey: true });
  add("elsewhere", ({ order }) => `order-${order}`, { queue: "other" });
  add("impure", () => assert.fail("it was called"));
  add("second", (args) => `order-${args.id}`);
  assert.deepEqual([count(/same unique keys/), count(/first and second build the same unique keys/)], [1, 1]);
});

test("handlesCancel rejects other values, and names the remedy", () => {
  for (const handlesCancel of [true, "Strict"])
    assert.throws(() => defineTask("saga", { handlesCancel } as object), /`uncancelable`.*handlesCancel: "strict"/);
});

test("a definition rejects a backoff that the server would reject", () => {
  const [initial, year, tooLong] = [{ seconds: 1 }, { days: 365 }, { days: 366 }];
  const invalid = { initial: [tooLong], cap: [tooLong], factor: [0.5, 101], jitter: [-0.1, 20] };
  for (const [name, values] of Object.entries(invalid)) {
    const expected = { name: "RangeError", message: new RegExp(`^mail: backoff.${name} must`) };
    for (const value of values) assert.throws(() => defineTask("mail", { backoff: { initial, [name]: value } }), expected);
  }
  defineTask("mail", { backoff: { initial, factor: 1, jitter: 0 } });
  defineTask("mail", { backoff: { initial: year, cap: year, factor: 100, jitter: 1 } });
});

test("options without an effect warn once", async () => {
  const { client, worker, count } = setUp();
  const slow = defineTask("slow", { timeLimit: { milliseconds: 1 } });
  worker.handle(slow, () => sleep(5)).handle(reserve, () => {});
  worker.handle(defineTask("typo", { timelimit: 1 } as object), () => {});
  worker.handleBatch(defineTask("bulk", { handlesCancel: "strict" }), { size: 2 }, () => {});
  const ignored = [
    { uniqueMode: "replace" },
    { ...KEY, uniqueMode: "debounce" },
    { metadata: { function: "other" } },
    { backoff: { initial: { seconds: 1 }, max: 5 } },
    { before: [crypto.randomUUID()] },
    { unique: 7 },
  ];
  await inPlace(worker, async () => {
    for (const options of [...ignored, ...ignored]) await client.submit(reserve, undefined, options as object);
    await client.submitMany([slow.with()], { delay: { days: 1 } } as object);
  });
  const warnings = [
    /option timelimit/,
    /on a batch handler/,
    /without `unique`/,
    /needs a `delay`/,
    /is reserved/,
    /option max/,
    /`before`/,
    /a server would reject this task: unique must be a string/,
    /option delay/,
    /time limit/,
  ];
  assert.deepEqual(
    warnings.filter((each) => count(each) !== 1),
    [],
  );
});

test("in place, a join does not run after a failed part", async () => {
  const { client, worker } = setUp();
  worker.handle(charge, () => Promise.reject(new Error("declined"))).handle(reserve, () => assert.fail("it ran"));
  await inPlace(worker, async () => {
    const uuid = crypto.randomUUID();
    await assert.rejects(client.submit(charge, undefined, { uuid }));
    const canceled = await client.submit(reserve, undefined, { after: [uuid], ifPartFails: "cancel" });
    const blocked = await client.submit(reserve, undefined, { after: [uuid] });
    const behind = await client.submit(reserve, undefined, { after: [blocked], ifPartFails: "run" });
    const dead = await client.submit(reserve, undefined, { after: [canceled] });
    assert.deepEqual([canceled.state, blocked.state, behind.state, dead.state], ["canceled", "submitted", "submitted", "dead"]);
    const [part] = await client.parts(blocked);
    assert.throws(() => part?.result, { name: "TaskFailed", state: "dead", message: /declined/ });
    assert.match(JSON.stringify(part), /"ok":false/);
  });
});

test("a batch above 1,000 tasks warns once, unless the caller has chosen", async () => {
  const { client, worker, count } = setUp();
  const many = Array.from({ length: 1001 }, () => reserve.with(undefined, KEY));
  await inPlace(
    worker.handle(reserve, () => {}),
    async () => {
      await assert.rejects(client.submitMany(many, { atomic: true }), RangeError);
      await client.submitMany(many, { atomic: false });
      await client.submitMany(many.slice(1));
      assert.equal(count(/atomic/), 0);
      for (const _ of [1, 2]) assert.equal((await client.submitMany(many)).length, 1001);
      assert.equal(count(/atomic/), 1);
    },
  );
});

test("a policy without a cap gets the default cap, and no jitter", () => {
  const limitsOf = (options: Parameters<typeof policyBackoffOf>[0]) => {
    const { cap = 0, jitterPercent } = policyBackoffOf(options) ?? {};
    return [Number(cap), Number(jitterPercent)];
  };
  const initial = { seconds: 10 };
  assert.deepEqual(limitsOf({ backoff: { initial } }), [3600, 0]);
  assert.deepEqual(limitsOf({ backoff: { initial: { hours: 2 }, jitter: 0 } }), [7200, 0]);
  assert.deepEqual(limitsOf({ backoff: { initial, cap: { minutes: 1 } } }), [60, 0]);
});

test("concurrent submits of one key have results in place", async () => {
  const { client, worker } = setUp();
  worker.handle(charge, () => sleep(1, 7));
  const request = async () => client.result(await client.submit(charge, undefined, KEY));
  await inPlace(worker, async () => assert.deepEqual(await Promise.all([request(), request()]), [7, 7]));
});

test("a definition that shares its key with all still lists its aliases", async () => {
  const renamed = defineTask("mail", { aliases: ["send"], sharesKey: true });
  assert.equal((await requestOf(renamed.with(undefined, KEY), {})).metadata?.["corndogs.shared_key"], "*,send");
});

test("a submit in place does not merge into a canceled task", async () => {
  const [{ client, worker }, drafts] = [setUp(), [] as number[]];
  const publish = defineTask<{ version: number }>("publish", { handlesCancel: "strict" });
  worker.handle(publish, async ({ version }, job) => {
    await job.step("draft", () => drafts.push(version));
    await job.sleep("review", { hours: 2 * (2 - version) }).catch(() => client.submit(publish, { version: 2 }, KEY));
  });
  await inPlace(worker, () => client.submit(publish, { version: 1 }, KEY), { inputs: [{ at: { hours: 1 }, cancel: true }] });
  assert.deepEqual(drafts, [1, 2]);
});

test("a handler that throws Canceled without a cancellation warns", async () => {
  const { client, worker, count } = setUp();
  worker.handle(charge, () => Promise.reject(new Canceled("refused")));
  await assert.rejects(inPlace(worker, () => client.submit(charge, undefined, { maxAttempts: 1 })));
  assert.equal(count(/throw Dead/), 1);
});

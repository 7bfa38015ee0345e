import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { inspect } from "node:util";
import { Client, defineTask, InvalidArgument, InvalidValue, ResourceExhausted, TaskFailed, Unavailable } from "corndogs-client";
import { startServer } from "corndogs-client/testing";
import * as z from "zod";
import { recorder, until } from "./helpers.js";

const server = await startServer();
after(() => server.stop());
const client = new Client(server.address);
const mail = defineTask<{ order: number; org?: string }>("mail");

describe("a client", { concurrency: true }, () => {
  test("takes addresses in all their forms", () => {
    const given = ["node1", " node2:1 ", "::1", "[::1]:2", "http://web/"];
    assert.deepEqual(new Client(given).addresses, ["node1:5080", "node2:1", "[::1]:5080", "[::1]:2", "web:80"]);
    assert.deepEqual(new Client("https://a,b:7").addresses, ["a:443", "b:7"]);
    for (const wrong of ["", "5080", "a:0", "a:65536", "redis://a", "http://a/path", "a,", []]) {
      assert.throws(() => new Client(wrong), /addresses: /);
    }
    assert.throws(() => new Client("http://a", { tls: true }), /TLS is enabled/);
    assert.throws(() => new Client({ host: "a" } as object), /host: unknown option/);
    assert.throws(() => new Client({ tls: { ca: "ca.crt" } }), /not its path/);
  });

  test("shows no token when it is logged", () => {
    const secret = new Client(server.address, { token: "secret" });
    assert.doesNotMatch(inspect(secret, { depth: null }) + JSON.stringify(secret), /secret/);
  });

  test("sends all options, and those of a submit go first", async () => {
    const rich = defineTask<{ order: number; org: string }>("rich", {
      queue: "options",
      priority: 1,
      maxAttempts: 5,
      labels: ["org"],
      metadata: { from: "definition", kept: "yes" },
      unique: ({ order }) => `order-${order}`,
      costs: ({ order }) => ({ tokens: order + 0.5 }),
      backoff: { initial: { seconds: 1.5 }, cap: { minutes: 1 }, factor: 1.5, jitter: 0.1 },
    });
    const [uuid, notBefore] = [crypto.randomUUID(), new Date("2100-01-01T00:00:00.123Z")];
    const options = { uuid, notBefore, priority: 2n ** 62n + 1n, run: "run", metadata: { from: "submit" } };
    const { submittedAt, updatedAt, ...task } = await client.submit(rich, { order: 7, org: "acme" }, options);
    assert.deepEqual(submittedAt, updatedAt);
    assert.deepEqual(task, {
      ...options,
      name: "rich",
      queue: "options",
      state: "submitted",
      stage: "submitted",
      input: { order: 7, org: "acme" },
      metadata: { function: "rich", org: "acme", from: "submit", kept: "yes" },
      unique: "order-7",
      attempt: 0,
      failedAttempts: 0,
      maxAttempts: 5,
      costs: { tokens: 8 },
      used: {},
      lastError: undefined,
      progress: undefined,
      existing: false,
    });
    const raw = await client.call<{ task: { retryBackoff: object } }>("GetTask", { uuid });
    assert.deepEqual(raw.task.retryBackoff, { initial: "2", cap: "60", factorPercent: "150", jitterPercent: "10" });
    assert.equal((await client.submit(mail, { order: 1 }, { maxAttempts: Infinity })).maxAttempts, Infinity);
  });

  test("refuses what makes no sense before it calls", async () => {
    const wrong = [{ delay: 5000 }, { attempts: 3 }, { priority: NaN }, { maxAttempts: 0 }, { notBefore: new Date("no") }];
    for (const options of [...wrong, { costs: { tokens: -1 } }, { idempotencyKey: "🐕" }]) {
      const submit = client.submit(mail, { order: 1 }, { queue: "nonsense", ...(options as object) });
      await assert.rejects(submit, new RegExp(`${Object.keys(options)[0]}\\S*: `));
    }
    const dated = defineTask("dated", { queue: "nonsense", input: z.object({ at: z.date(), order: z.number() }) });
    await assert.rejects(client.submit(dated, { at: new Date(), order: 1 }), /dated\.at: .*z\.coerce\.date/);
    // @ts-expect-error: the compiler sees it, too
    await assert.rejects(client.submit(dated, { at: new Date(), order: "1" }), /dated\.order: [^;]*string$/);
    // @ts-expect-error: the same
    await assert.rejects(client.submit(mail, "hello"), InvalidValue);
    assert.equal((await client.queues.get("nonsense")).waiting, 0);
  });

  test("makes one task of a unique key, or of an idempotency key", async () => {
    const options = { queue: "unique", unique: "key" };
    const first = await client.submit(mail, { order: 1 }, options);
    const kept = await client.submit(mail, { order: 2 }, options);
    assert.deepEqual([kept.uuid, kept.existing, kept.input], [first.uuid, true, { order: 1 }]);
    await client.submit(mail, { order: 3 }, { ...options, uniqueMode: "debounce", delay: { hours: 1 } });
    assert.deepEqual((await client.get(first))?.input, { order: 3 });
    assert.equal((await client.gather([], mail.with({ order: 4 }, options))).existing, true);
    const again = () => client.submit(mail, { order: 1 }, { queue: "unique", idempotencyKey: "order-1" });
    assert.equal((await again()).uuid, (await again()).uuid);
  });

  test("submits many in their order, all or none", async () => {
    const many = Array.from({ length: 1001 }, (_, order) => mail.with({ order }, { queue: "many" }));
    const tasks = await client.submitMany(many);
    assert.deepEqual([tasks.length, new Set(tasks.map(({ uuid }) => uuid)).size], [1001, 1001]);
    await assert.rejects(
      client.submitMany([...many.slice(0, 1), mail.with({ order: 1 }, { queue: "x".repeat(256) })]),
      InvalidArgument,
    );
    assert.ok(tasks.every(({ input }, index) => (input as { order: number }).order === index));
    // No batch follows a rejected one.
    await assert.rejects(client.submitMany([mail.with({ order: 1 }, { queue: "x".repeat(256) }), ...many]), InvalidArgument);
    assert.equal((await client.queues.get("many")).waiting, 1001);
    assert.deepEqual(await client.submitMany([]), []);
  });

  test("cancels tasks and runs", async () => {
    const task = await client.submit(mail, { order: 1 }, { queue: "cancel" });
    await assert.rejects(client.result(task, { signal: AbortSignal.timeout(20) }), { name: "TimeoutError" });
    assert.equal(await client.cancel(task), true);
    await assert.rejects(client.result(task), (error) => error instanceof TaskFailed && error.state === "canceled");
    const unknown = crypto.randomUUID();
    assert.deepEqual(
      [await client.get(unknown), await client.cancel(unknown), await client.getRun("none")],
      [undefined, false, undefined],
    );

    await client.submit(mail, { order: 1 }, { queue: "cancel", run: "doomed" });
    assert.deepEqual((await client.getRun("doomed"))?.live, [{ queue: "cancel", state: "submitted", count: 1 }]);
    assert.equal(await client.cancelRun("doomed"), true);
    const run = await client.getRun("doomed", { wait: true });
    assert.deepEqual([run?.isOver, run?.isCanceled, run?.canceled], [true, true, 1]);
  });

  test("sets, pauses and reads queues", async () => {
    const defaultBackoff = { initial: { seconds: 7 }, cap: { seconds: 9 }, factor: 3, jitter: 0 };
    const wanted = {
      maxWaiting: 1,
      maxWaitingPerGroup: 2,
      maxBytes: 2 ** 33,
      deadRetention: { seconds: 60 },
      acceptableWait: "off" as const,
      defaultTimeout: { seconds: 61 },
      defaultClaimTimeout: { seconds: 62 },
      timeLimit: { seconds: 63 },
      dueOrder: true,
      maxClaimsPerSecond: 9,
      groupBy: "org",
      fair: true,
      weights: { acme: 3 },
      defaultBackoff,
    };
    const settings = await client.queues.set("set", { ...wanted, retention: { days: 1 } });
    assert.deepEqual(settings, { ...settings, ...wanted, retention: { seconds: 86_400 } });
    assert.equal((await client.queues.set("set", { defaultBackoff: null })).defaultBackoff, null);
    const rateLimit = { amount: 20, per: { seconds: 2 } };
    const limited = await client.queues.set("rate", { rateLimit });
    assert.deepEqual((await client.queues.set("rate", limited)).rateLimit, rateLimit);
    assert.equal((await client.queues.set("rate", { rateLimit: null })).rateLimit, undefined);
    await assert.rejects(client.queues.set("rate", { maxInFlight: 0 }), /pause the queue/);
    await assert.rejects(client.limits.set("none", { amount: 1, queues: [] }), /must not be empty/);
    await assert.rejects(client.limits.set("none", { by: "org", amounts: { acme: 0 } }), /unlimited_keys/);
    assert.deepEqual((await client.queues.set("ordered", { orderBy: ["org"] })).orderBy, ["org"]);
    assert.deepEqual((await client.queues.set("ordered", { orderBy: [] })).orderBy, []);

    await client.submit(mail, { order: 1 }, { queue: "set" });
    await assert.rejects(client.submit(mail, { order: 2 }, { queue: "set" }), ResourceExhausted);
    assert.ok((await client.queues.list()).includes("set"));
    await client.queues.pause("set", { for: { hours: 1 }, reason: "repairs" });
    const { paused, waiting, liveBytes, storedBytes } = await client.queues.get("set");
    assert.ok(liveBytes);
    assert.deepEqual(storedBytes, { ...storedBytes, tasks: liveBytes });
    assert.deepEqual([paused?.reason, paused?.until instanceof Date, waiting], ["repairs", true, 1]);
    await client.queues.resume("set");
    assert.equal((await client.queues.get("set")).paused, undefined);
  });

  test("sets, reads and clears the settings of a stage", async () => {
    const review = {
      maxAttempts: 20,
      backoff: { initial: { seconds: 7 }, cap: { seconds: 9 }, factor: 3, jitter: 0 },
      claimTimeout: { seconds: 30 },
      timeLimit: { seconds: 10 },
      acceptableWait: "off" as const,
      maxInFlight: 3,
      rateLimit: { amount: 5, per: { seconds: 1 } },
      maxWait: { seconds: 600 },
      afterMaxWait: "lapsed",
      releasesKey: true,
    };
    await client.queues.set("docs", { orderBy: ["account"] });
    assert.deepEqual(await client.queues.setStage("docs", "review", review), review);
    assert.deepEqual((await client.queues.get("docs")).stages, { review });
    assert.equal((await client.queues.setStage("docs", "review", { maxAttempts: "off" })).maxAttempts, undefined);
    assert.deepEqual(await client.queues.setStage("docs", "review", { clear: true }), {});
    await client.limits.set("review-api", { amount: 5, queues: "docs", stage: "review" });
    assert.equal((await client.limits.get("review-api"))?.stage, "review");
    await client.limits.delete("review-api");
  });

  test("runs one delayed task now, and never widens a cancel", async () => {
    const options = { queue: "early", delay: { hours: 1 } };
    const [first] = await client.submitMany([mail.with({ order: 1 }, options), mail.with({ order: 2 }, options)]);
    assert.deepEqual([await client.requeue(first), await client.runNow(first)], [0, 1]);
    await assert.rejects(client.cancelAll({ queue: "early", unique: undefined }), /empty conditions/);
    await assert.rejects(client.runNow({ queue: "early", metadata: {} }), /empty conditions/);
    for (const empty of [{ status: [] }, { uuids: [] }]) assert.equal(await client.cancelAll({ queue: "early", ...empty }), 0);
    const { waiting, scheduled } = (await client.queues.get("early")).statuses;
    assert.deepEqual([waiting, scheduled], [1, 1]);
  });

  test("keeps schedules, and their pause through a deployment", async () => {
    const tick = mail.with({ order: 1 }, { queue: "ticks" });
    await client.schedules.put("often", "* * * * * *", tick);
    await until(async () => (await client.queues.get("ticks")).waiting);
    await client.schedules.put("often", "@daily", tick, { paused: true });
    const put = await client.schedules.put("often", "0 3 * * *", tick, { timeZone: "Europe/Berlin", missed: "none" });
    assert.deepEqual(
      [put.paused, put.timeZone, put.task],
      [true, "Europe/Berlin", { name: "mail", queue: "ticks", input: { order: 1 } }],
    );
    const [listed, ...others] = await client.schedules.list();
    // A list has fewer outcomes.
    assert.deepEqual([{ ...listed, recent: put.recent }, ...others], [put]);
    assert.equal((await client.schedules.run("often"))?.metadata["corndogs.schedule"], "often");
    const last = (await client.schedules.get("often"))?.recent[0];
    assert.deepEqual([last?.isManual, last?.status], [true, "waiting"]);
    await assert.rejects(client.schedules.put("wrong", "never", tick), InvalidArgument);
    assert.deepEqual([await client.schedules.delete("often"), await client.schedules.delete("often")], [true, false]);

    const generated = defineTask("generated", { input: z.object({ id: z.string().default(() => crypto.randomUUID()) }) });
    const daily = { cron: "@daily", task: generated.with({}) };
    await client.schedules.put("shop.manual", "@daily", tick);
    await client.schedules.sync("shop", { old: daily, kept: daily });
    for (const dryRun of [true, false]) {
      assert.deepEqual(await client.schedules.sync("shop", { kept: daily }, { dryRun }), {
        put: ["shop.kept"],
        deleted: ["shop.old"],
      });
    }
    await assert.rejects(client.schedules.sync("shop", { manual: daily }), /takeOver/);
    const left = (await client.schedules.list()).map(({ name, task }) => [name, task.input]);
    assert.deepEqual(Object.fromEntries(left), { "shop.kept": {}, "shop.manual": { order: 1 } });
  });

  test("sets, pauses and deletes limits", async () => {
    await client.limits.set("calls", { amount: 30, per: { minutes: 1 }, by: "org", queues: "limited", amounts: { acme: 5 } });
    await client.limits.set("calls", { amount: 40 });
    assert.equal(await client.limits.pause("calls", { for: { hours: 1 }, key: ["a/b"] }), true);
    const { uses = [], ...limit } = (await client.limits.get("calls")) ?? {};
    const wanted = { name: "calls", amount: 40, per: { seconds: 60 }, by: ["org"], queues: ["limited"], amounts: { acme: 5 } };
    assert.deepEqual(limit, {
      ...wanted,
      unit: undefined,
      tiers: {},
      smooth: false,
      countFromEnd: false,
      uncounted: { missingKey: 0, missingCost: 0 },
    });
    assert.equal(uses.find((use) => use.pausedUntil)?.key, "a%2Fb");
    await client.limits.resume("calls");
    await client.limits.pause("calls", { for: "indefinitely", key: 42 });
    await assert.rejects(client.limits.pause("calls", { for: "indefinitely", key: "" }), /key: must not be empty/);
    assert.equal((await client.limits.get("calls"))?.uses.filter((use) => use.pausedUntil).length, 2);
    await client.limits.set("calls", { smooth: true, countFromEnd: true, tiers: { "*": 7 } });
    const one = await client.limits.get("calls", { key: 4 });
    assert.deepEqual(
      [one?.smooth, one?.countFromEnd, one?.uses.map(({ key, amount }) => [key, amount])],
      [true, true, [["4", 7]]],
    );
    await client.limits.resume("calls", { allKeys: true });
    assert.ok((await client.limits.get("calls"))?.uses.every((use) => !use.pausedUntil));
    await client.limits.delete("calls");
    assert.ok((await client.limits.list()).every(({ name }) => name !== "calls"));
  });

  test("removes a rate limit from settings that were read", async () => {
    const read = await client.queues.set("unthrottled", { rateLimit: { amount: 5, per: { seconds: 1 } } });
    const { rateLimit, maxClaimsPerSecond } = await client.queues.set("unthrottled", { ...read, rateLimit: null });
    assert.deepEqual([rateLimit, maxClaimsPerSecond], [undefined, "off"]);
  });

  test("disables the cache of fetch, and fails early if Retry-After exceeds retryFor", async () => {
    const caches: unknown[] = [];
    const throttled = new Client(server.address, {
      fetch: async (_, init) => {
        caches.push((init as { cache?: string }).cache);
        return new Response('{"code": "slow_down"}', {
          status: 429,
          headers: { "retry-after": "Fri, 01 Jan 2100 00:00:00 GMT" },
        });
      },
    });
    await assert.rejects(throttled.get("x"), Unavailable);
    assert.deepEqual(caches, ["no-store"]);
  });

  test("passes on the program's trace", async () => {
    const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    const traced = new Client(server.address, { trace: (carrier) => Object.assign(carrier, { traceparent, baggage: "no" }) });
    assert.deepEqual((await traced.submit(mail, { order: 1 })).metadata, { function: "mail", traceparent });
  });

  test("tries again behind a proxy's error page, and says why it gives up", async () => {
    const pages = [502, 503];
    const flaky = new Client(server.address, {
      fetch: async (url, init) => (pages.length ? new Response("<html>", { status: pages.pop() }) : fetch(url, init)),
    });
    assert.equal((await flaky.submit(mail, { order: 1 })).state, "submitted");
    const fetchNothing = () => Promise.reject(new TypeError("fetch failed", { cause: new Error("no route") }));
    const cutOff = new Client(server.address, { retryFor: { milliseconds: 50 }, fetch: fetchNothing, logger: recorder() });
    await assert.rejects(
      cutOff.get("x"),
      (error) => error instanceof Unavailable && /cannot reach a server at .*(no route|in time)/.test(error.message),
    );
    const elsewhere = new Client(server.address, { fetch: async () => new Response("<html>log in") });
    await assert.rejects(elsewhere.submit(mail, { order: 1 }), /not a Corndogs response: <html>log in/);
  });
});

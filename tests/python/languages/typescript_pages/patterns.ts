/** Runs the workflows of docs/typescript/steps-and-batches.md. */

import assert from "node:assert/strict";
import type { Submission } from "corndogs-client";
import { type InPlaceInput, inPlace } from "corndogs-client/testing";
import type { Worker } from "corndogs-client/worker";
import { cart, carts } from "./cart.js";
import { crawl, crawler } from "./crawl.js";
import { review, reviews } from "./review.js";
import { fulfill, orders } from "./saga.js";
import { calls } from "./services.js";
import { signup, signups } from "./signup.js";
import { corndogs } from "./tasks.js";

async function check(worker: Worker, submission: Submission, inputs: InPlaceInput[], expected: string): Promise<void> {
  const test = async () => {
    const [task] = await corndogs.submitMany([submission]);
    assert.equal([...calls.splice(0), await corndogs.result(task).catch(() => task.state)].join(" "), expected);
  };
  for (const replay of [false, true]) await inPlace(worker, test, { inputs, replay });
}

await check(orders, fulfill.with({ order: 1 }), [], "charge ship shipped");
await check(orders, fulfill.with({ order: 13 }), [], "charge ship ship ship refund refunded");
await check(orders, fulfill.with({ order: 1 }), [{ at: { minutes: 5 }, cancel: true }], "charge refund canceled");
await check(reviews, review.with({ document: "a" }), [], "poll poll remind remind remind false");
await check(reviews, review.with({ document: "a" }), [{ at: { hours: 30 }, signal: "approved", value: true }], "poll poll remind true");
await check(crawler, crawl.with(), [], "30");
await check(signups, signup.with({ user: "ada" }), [{ signal: "confirmed" }], "remind completed");

const ada = cart.with({ user: "ada" });
const shop = async () => {
  assert.equal(await corndogs.reply(await corndogs.send(ada, "add", 5, { submit: true })), 5);
  assert.equal(await corndogs.value(ada, "total/", { prefix: true }), 155);
};
assert.equal((await inPlace(carts, shop, { inputs: Array(150).fill({ topic: "add", value: 1 }) })).length, 2);

const running = crawler.run();
assert.equal(await corndogs.result(await corndogs.submit(crawl)), 30);
await Promise.all([running, crawler.stop()]);

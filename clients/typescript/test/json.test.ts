import assert from "node:assert/strict";
import { test } from "node:test";
import { seconds } from "../src/duration.js";
import { parse, stringify } from "../src/json.js";
import { FrameReader, frame } from "../src/link/frames.js";
import { truncate } from "../src/platform.js";
import { SEED } from "./helpers.js";

/** Numbers below `end`, the same in each run with this `SEED`. */
function seeded(seed: number): (end: number) => number {
  let state = seed + 1000 * SEED;
  return (end) => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((state / 2 ** 32) * end);
  };
}

test("frames are the same wherever their bytes are cut", () => {
  for (let seed = 1; seed <= 200; seed++) {
    const random = seeded(seed);
    const texts = Array.from({ length: 1 + random(12) }, () => "aü🐕".repeat(random(3) ? random(4) : random(300)));
    const frames = texts.map(frame);
    frames.at(-1)?.writeUInt8(2, 0);
    const [bytes, reader, read] = [Buffer.concat(frames), new FrameReader(), []] as [Buffer, FrameReader, object[]];
    for (let at = 0, length = 0; at < bytes.length; at += length) {
      length = random(2) ? random(7) : random(900);
      read.push(...reader.read(bytes.subarray(at, at + length)));
    }
    const wanted = texts.map((json, index) => ({ isLast: index === texts.length - 1, json }));
    assert.deepEqual(read, wanted, `seed ${seed}`);
  }
});

test("what is no frame is refused before it is waited for", () => {
  assert.throws(() => new FrameReader().read(Buffer.from("<html>")), /not a Corndogs frame/);
  assert.throws(() => new FrameReader().read(Buffer.from([0, 255, 255, 255, 255])), /not a Corndogs frame/);
});

test("any value comes back as it was", () => {
  const leaves = [null, true, 0, -1.5, 1e21, 2 ** 60, 2 ** 53 - 1, 2n ** 53n + 1n, -(2n ** 63n), 0.1234567890123456];
  const texts = ["", '"', "\\", '\\"9007199254740993', "12345678901234567890", "\ud800🐕\n"];
  for (let seed = 1; seed <= 500; seed++) {
    const random = seeded(seed);
    const make = (depth: number): unknown => {
      const kind = random(depth ? 4 : 2);
      if (kind < 2) return kind ? texts[random(texts.length)] : leaves[random(leaves.length)];
      const parts = Array.from({ length: random(5) }, () => make(depth - 1));
      // No key ends in a backslash: the JSON.parse of Node.js 24.16 takes a later key for such a one.
      return kind === 2 ? parts : Object.fromEntries(parts.map((part) => [`${texts[random(texts.length)]}.`, part]));
    };
    const value = [make(3), make(3)];
    assert.deepEqual(parse(stringify(value, "value", false)), value, `seed ${seed}`);
  }
});

test("what JSON would change is refused, by its place", () => {
  const circle: Record<string, unknown> = {};
  circle.self = circle;
  const refused: [unknown, RegExp][] = [
    [{ at: [new Date()] }, /input\.at\[0\]: a Date would be deserialized as plain JSON/],
    [{ id: 7n }, /input\.id: a small bigint would be deserialized as a number/],
    [{ line: new (class Line {})() }, /a Line would be deserialized as a plain object/],
    [{ set: new Set([1]) }, /a Set is not JSON serializable/],
    [{ sum: NaN }, /NaN is not JSON serializable/],
    [{ list: [undefined] }, /undefined is not JSON serializable/],
    [{ later: Promise.resolve() }, /a Promise is not JSON serializable/],
    [circle, /input\.self: a circular reference/],
  ];
  for (const [value, message] of refused) assert.throws(() => stringify(value, "input", false), message);
  assert.throws(() => stringify({ at: new Date(NaN) }, "input", true), /an invalid Date/);
  assert.equal(stringify([new Date(0), new Date(1)], "input", true), '["1970-01-01T00:00:00Z","1970-01-01T00:00:00.001Z"]');
  const twice = Object.create(null);
  assert.equal(stringify({ a: twice, b: twice, left: undefined }, "input", false), '{"a":{},"b":{}}');
});

test("texts are cut between characters, and spans are rounded up", () => {
  assert.deepEqual([truncate("a🐕", 4), truncate("a🐕", 5), truncate("\ud800", 9)], ["a", "a🐕", "\ufffd"]);
  const spans = [{ milliseconds: 1 }, { hours: 1.1 }, { minutes: 1, seconds: 0.5 }, { seconds: 0 }];
  assert.deepEqual(
    spans.map((span) => seconds("span", span)),
    [1, 3960, 61, 0],
  );
  for (const wrong of [5000, {}, { second: 5 }, { seconds: -1 }, { seconds: NaN }, { seconds: 1, weeks: 1 }]) {
    assert.throws(() => seconds("delay", wrong as object), /delay: must be/);
  }
});

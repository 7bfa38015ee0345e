/** Seeded property tests for the parsing of HTTP/1.1 responses. Each character of a string stands for one byte. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { ResponseReader } from "../src/transport/response-reader.js";
import { SEED } from "./helpers.js";

const CASES = 2000;
const OK = "HTTP/1.1 200 OK\r\n";
const CHUNKED = `${OK}Transfer-Encoding: chunked\r\n\r\n`;
const STALE = `${OK}Content-Length: 5\r\n\r\nstale`;
const EURO_SIGN = "\xe2\x82\xac";
const FRAGMENTS = ["\r\n", "\r\n\r\n", "\n", "0\r\n\r\n", "-", "9".repeat(11), "f".repeat(20), ";", " ", "h", EURO_SIGN, STALE];

class Random {
  #state: number;

  constructor(seed: number) {
    this.#state = seed;
  }

  below(limit: number): number {
    this.#state = (Math.imul(this.#state, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((this.#state / 2 ** 32) * limit);
  }

  pick<Value>(...values: Value[]): Value {
    return values[this.below(values.length)] as Value;
  }

  join(count: number, ...values: string[]): string {
    return Array.from({ length: count }, () => this.pick(...values)).join("");
  }

  split(data: string): string[] {
    const cuts = Array.from({ length: this.pick(0, 1, 3, 200) }, () => this.below(data.length));
    const starts = [...new Set([0, ...cuts])].sort((a, b) => a - b);
    return data ? starts.map((start, index) => data.slice(start, starts[index + 1])) : [];
  }

  mutate(data: string): string {
    const at = this.pick(this.below(data.length), data.indexOf(this.pick("\n", " "), this.below(data.length)) + 1);
    const inserted = this.pick("", String.fromCharCode(this.below(256)), ...FRAGMENTS);
    return data.slice(0, at) + inserted + data.slice(at + this.pick(0, 0, 1, 5));
  }
}

function chunked(random: Random, body: string): string {
  const size = (length: number) => `${random.pick("", "00")}${length.toString(16)}${random.pick("", ';name="value"')}\r\n`;
  const chunks = random.split(body).map((piece) => `${size(piece.length)}${piece}\r\n`);
  return `${chunks.join("")}${size(0)}${random.pick("", "Content-Length: 3\r\nB: c\r\n")}\r\n`;
}

function* cases() {
  const random = new Random(1 + SEED);
  for (let count = 0; count < CASES; count++) {
    const [status, retryAfter] = [random.pick(200, 404, 503), random.pick(undefined, "7")];
    const body = random.join(random.below(5), ...FRAGMENTS);
    const head = [
      random.join(random.pick(0, 0, 1, 2), "HTTP/1.1 100 Continue\r\n\r\n", "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"),
      `HTTP/1.1 ${status} ${random.pick("", "Reason")}\r\n`,
      random.pick("", "X-Content-Length: 1\r\n", "Connection: keep-alive\r\n"),
      retryAfter ? `Retry-After: ${retryAfter}\r\n` : "",
    ].join("");
    const framed = random.pick(
      `${random.pick("content-length: ", "CONTENT-LENGTH:")}${body.length}\r\n\r\n${body}`,
      `Transfer-Encoding: chunked\r\n\r\n${chunked(random, body)}`,
      undefined,
    );
    const response = { status, body: Buffer.from(body, "latin1").toString(), retryAfter };
    const data = head + (framed ?? `\r\n${body}`);
    // The end of the connection can't reveal that a body without a length was truncated.
    yield { random, data, response, isFramed: framed !== undefined, required: data.length - (framed ? 0 : body.length) };
  }
}

/** Reads the pieces, and then the end of the connection. */
function read(pieces: string[]) {
  const reader = new ResponseReader();
  for (const [index, piece] of pieces.entries()) {
    try {
      const response = reader.read(Buffer.from(piece, "latin1"));
      if (response) return { response, isReusable: reader.isReusable, unread: pieces.length - 1 - index };
    } catch (error) {
      assert.match(String(error), /not a valid HTTP/);
      return undefined;
    }
  }
  const response = reader.end();
  return response && { response, isReusable: reader.isReusable, unread: 0 };
}

test("a valid response is read exactly, however it is split", () => {
  for (const { random, data, response, isFramed } of cases()) {
    for (const pieces of [[data], random.split(data)]) {
      assert.deepEqual(read(pieces), { response, isReusable: isFramed, unread: 0 }, JSON.stringify(pieces));
    }
  }
});

test("a truncated response is an error", () => {
  for (const { random, data, required } of cases()) {
    const pieces = random.split(data.slice(0, random.below(required)));
    assert.equal(read(pieces), undefined, JSON.stringify(pieces));
  }
});

test("surplus bytes end the connection, so that no later call reads them", () => {
  for (const { random, data, response, isFramed } of cases()) {
    const pieces = random.split(data);
    pieces.push(pieces.pop() + STALE.slice(0, 1 + random.below(STALE.length)));
    if (isFramed) assert.deepEqual(read(pieces), { response, isReusable: false, unread: 0 }, JSON.stringify(pieces));
  }
  assert.equal(read([`${OK}Content-Length: 50\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n`])?.isReusable, false);
});

test("a mutated response has one outcome, however it is split", () => {
  for (const { random, data } of cases()) {
    const mutated = random.mutate(random.pick(data, random.mutate(data)));
    assert.deepEqual(read(random.split(mutated))?.response, read([mutated])?.response, JSON.stringify(mutated));
  }
  for (const data of [STALE.toLowerCase(), `${OK}A: ${"b".repeat(70_000)}\r\n\r\n`]) {
    assert.deepEqual(read([data.slice(0, 1), data.slice(1, -9), data.slice(-9)]), read([data]));
  }
});

test("an endless response is abandoned", () => {
  // The reader keeps references to this buffer, and doesn't copy it.
  const filler = Buffer.alloc(1 << 20, "a");
  for (const start of [OK, CHUNKED, `${OK}\r\n`, `${OK}Content-Length: 999999999999\r\n\r\n`, `${CHUNKED}ffffffffffff\r\n`]) {
    const reader = new ResponseReader();
    assert.throws(() => {
      reader.read(Buffer.from(start));
      for (let mebibytes = 0; mebibytes < 1024; mebibytes++) reader.read(filler);
    }, /not a valid HTTP/);
  }
});

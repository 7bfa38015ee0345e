/** JSON in which whole numbers stay exact, and nothing is lost without a word. */

import { InvalidValue } from "./errors.js";

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** As `JSON.parse`, but whole numbers that a `number` can't hold become a `bigint`. */
export function parse(text: string): unknown {
  const plain = JSON.parse(text);
  if (!/\d{16}/.test(text)) return plain;
  const mark = crypto.randomUUID();
  const isLarge = (token: string) => /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
  const marked = text.replace(TOKENS, (token) => (isLarge(token) ? `"${mark}${token}"` : token));
  if (marked.length === text.length) return plain;
  return JSON.parse(marked, (_, value) =>
    typeof value === "string" && value.startsWith(mark) ? BigInt(value.slice(mark.length)) : value,
  );
}

/**
 * As `JSON.stringify`, but with `bigint`s, and it throws for what JSON would drop or change. With `hasSchema`, a schema makes dates and
 * the like again from what arrives, so they pass.
 */
export function stringify(value: unknown, name: string, hasSchema: boolean): string {
  const within = new Set<unknown>();

  function refuse(path: string, what: string, as?: string): never {
    const why = as ? `would arrive as ${as}: give the task a schema that makes it again` : "can't be JSON";
    throw new InvalidValue(`${path}: ${what} ${why}`);
  }

  function write(value: unknown, path: string): string {
    if (value === null || typeof value === "string" || typeof value === "boolean") return JSON.stringify(value);
    if (typeof value === "object") return writeObject(value, path);
    if (typeof value === "bigint") {
      return hasSchema || !Number.isSafeInteger(Number(value)) ? String(value) : refuse(path, "a small bigint", "a number");
    }
    if (typeof value !== "number") return refuse(path, value === undefined ? "undefined" : `a ${typeof value}`);
    if (!Number.isFinite(value)) return refuse(path, String(value));
    // In digits alone, it would arrive as a bigint.
    return Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : String(value);
  }

  function writeObject(value: object, path: string): string {
    if (within.has(value)) refuse(path, "an object within itself");
    within.add(value);
    const text = Array.isArray(value) ? writeArray(value, path) : writeFields(value, path);
    within.delete(value);
    return text;
  }

  function writeArray(values: unknown[], path: string): string {
    return `[${Array.from(values, (each, index) => write(each, `${path}[${index}]`)).join(",")}]`;
  }

  /** A whole second has no fraction, as in the other languages. */
  function writeDate(date: Date, path: string): string {
    return Number.isNaN(date.getTime()) ? refuse(path, "an invalid Date") : `"${date.toISOString().replace(".000Z", "Z")}"`;
  }

  function writeFields(value: object, path: string): string {
    // Not by identity: test runners have another `Object` for each file.
    const isPlain = Object.getPrototypeOf(Object.getPrototypeOf(value) ?? Object.prototype) === null;
    if (!isPlain) {
      const what = `a ${value.constructor?.name}`;
      const toJSON = (value as { toJSON?: unknown }).toJSON;
      const tag = Object.prototype.toString.call(value);
      if (tag === "[object Date]" && hasSchema) return writeDate(value as Date, path);
      if (typeof toJSON === "function") return hasSchema ? write(toJSON.call(value), path) : refuse(path, what, "plain JSON");
      if (tag !== "[object Object]") refuse(path, what);
      if (!hasSchema) refuse(path, what, "a plain object");
    }
    const fields = Object.entries(value).filter(([, each]) => each !== undefined);
    return `{${fields.map(([key, each]) => `${JSON.stringify(key)}:${write(each, `${path}.${key}`)}`).join(",")}}`;
  }

  return write(value, name);
}

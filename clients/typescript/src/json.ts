/** JSON that keeps integers exact and never loses data silently. */

import { InvalidValue } from "./errors.js";

/** A deeper value may be circular. */
const MAX_ORDINARY_DEPTH = 32;

/** Like `JSON.parse`, but integers that a `number` can't represent exactly become a `bigint`. */
export function parse(text: string): unknown {
  // A reviver is several times slower.
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value, { source = "" }) =>
    /^-?\d+$/.test(source) && !Number.isSafeInteger(value) ? BigInt(source) : value,
  );
}

/**
 * Like `JSON.stringify`, but supports `bigint` and throws for values that JSON would drop or change. With `hasSchema`,
 * dates and similar values are allowed, because the schema restores them after parsing.
 */
export function stringify(value: unknown, name: string, hasSchema: boolean): string {
  return isOrdinary(value, MAX_ORDINARY_DEPTH) ? JSON.stringify(value) : stringifyStrictly(value, name, hasSchema);
}

/** Whether `JSON.stringify`, which is several times faster, gives the same result as {@link stringifyStrictly}. */
function isOrdinary(value: unknown, depth: number): boolean {
  if (typeof value === "number") return Math.abs(value) <= Number.MAX_SAFE_INTEGER;
  if (typeof value !== "object" || value === null)
    return value === null || typeof value === "string" || typeof value === "boolean";
  const isArray = Array.isArray(value);
  if (depth === 0 || "toJSON" in value || !(isArray || isPlain(value))) return false;
  for (const each of isArray ? value : Object.values(value)) {
    if ((isArray || each !== undefined) && !isOrdinary(each, depth - 1)) return false;
  }
  return true;
}

function stringifyStrictly(value: unknown, name: string, hasSchema: boolean): string {
  const within = new Set<unknown>();

  function refuse(path: string, what: string, as?: string): never {
    const why = as ? `would be deserialized as ${as}; use a schema that restores it` : "is not JSON serializable";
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
    // Without an exponent, the number would be parsed as a bigint.
    return Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : String(value);
  }

  function writeObject(value: object, path: string): string {
    if (within.has(value)) refuse(path, "a circular reference");
    within.add(value);
    const text = Array.isArray(value) ? writeArray(value, path) : writeFields(value, path);
    within.delete(value);
    return text;
  }

  function writeArray(values: unknown[], path: string): string {
    return `[${Array.from(values, (each, index) => write(each, `${path}[${index}]`)).join(",")}]`;
  }

  /** Omits the fraction for a whole second, as the clients in other languages do. */
  function writeDate(date: Date, path: string): string {
    return Number.isNaN(date.getTime()) ? refuse(path, "an invalid Date") : `"${date.toISOString().replace(".000Z", "Z")}"`;
  }

  function writeFields(value: object, path: string): string {
    if (!isPlain(value)) {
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

/** Whether a value is an object without a class. */
export function isPlain(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  // Don't compare prototypes by identity: test runners have a different `Object` for each file.
  return Object.getPrototypeOf(Object.getPrototypeOf(value) ?? Object.prototype) === null;
}

/** Copies arrays, plain objects and dates. Instances of other classes and circular references are shared. */
export function snapshot<Value>(value: Value, parents: unknown[] = []): Value {
  if (typeof value !== "object" || parents.includes(value)) return value;
  if (value instanceof Date) return new Date(value) as Value;
  const path = [...parents, value];
  if (Array.isArray(value)) return value.map((each) => snapshot(each, path)) as Value;
  if (!isPlain(value)) return value;
  const copy: Record<string, unknown> = { ...value };
  for (const key of Object.keys(copy)) if (typeof copy[key] === "object") copy[key] = snapshot(copy[key], path);
  return copy as Value;
}

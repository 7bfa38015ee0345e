/** Encodes inputs, results, steps and signals so that they arrive unchanged. */

import { InvalidValue } from "./errors.js";
import { isPlain, parse, stringify } from "./json.js";
import { check, type Schema } from "./schema.js";

type Fields = Record<string, unknown>;

const DATE = "$corndogs.date";
const INFINITY = "$corndogs.infinity";

/** Tags dates and infinity, which a `Task` contains, so that a step can return them without a schema. */
export function tagged(value: unknown, parents: unknown[] = []): unknown {
  if (value === Infinity) return { [INFINITY]: true };
  if (value instanceof Date && !Number.isNaN(+value)) return { [DATE]: value.toISOString() };
  return parents.includes(value) ? value : mapped(value, (each) => tagged(each, [...parents, value]));
}

export function untagged(value: unknown): unknown {
  if (isPlain(value) && DATE in value) return new Date(value[DATE] as string);
  return isPlain(value) && INFINITY in value ? Infinity : mapped(value, untagged);
}

function mapped(value: unknown, change: (each: unknown) => unknown): unknown {
  if (Array.isArray(value)) return value.map(change);
  return isPlain(value) ? Object.fromEntries(Object.entries(value).map(([key, each]) => [key, change(each)])) : value;
}

/** A position at which two values differ. */
export interface Difference {
  path: string[];
  left: unknown;
  right: unknown;
  isElement: boolean;
}

/** Compares two values, descending into arrays of equal length and into plain objects. */
export function differences(left: unknown, right: unknown, path: string[] = [], parents: unknown[] = []): Difference[] {
  // A schema's output may be circular.
  if (Object.is(left, right) || parents.includes(left)) return [];
  const areArrays = Array.isArray(left) && Array.isArray(right) && left.length === right.length;
  if (!(areArrays || (isPlain(left) && isPlain(right)))) return [{ path, left, right, isElement: Array.isArray(parents.at(-1)) }];
  const own = (value: unknown, key: string) => (Object.hasOwn(value as Fields, key) ? (value as Fields)[key] : undefined);
  const keys = new Set([...Object.keys(left as Fields), ...Object.keys(right as Fields)]);
  return [...keys].flatMap((key) => differences(own(left, key), own(right, key), [...path, key], [...parents, left]));
}

/** Returns a value's JSON, or `undefined` if it has none. */
export function jsonOf(value: unknown, hasSchema: boolean): string | undefined {
  try {
    return stringify(value, "", hasSchema);
  } catch {
    return undefined;
  }
}

/** Throws if the schema accepts a value such as a `Date`, but does not restore it from JSON, as with `z.unknown()`. */
export async function checkRestored(schema: Schema | undefined, value: unknown, json: string, name: string): Promise<void> {
  if (!schema || jsonOf(value, false) !== undefined) return;
  const [direct, decoded] = await Promise.all([value, parse(json)].map((each) => check(schema, each, name))).catch(() => []);
  for (const { path, left, right } of differences(direct, decoded)) {
    if (left !== undefined && jsonOf(right, false) !== undefined) stringify(left, [name, ...path].join("."), false);
  }
}

/** Returns a value's JSON, and what a reader will decode from it. Throws {@link InvalidValue} if either fails. */
export async function encode(
  schema: Schema | undefined,
  value: unknown,
  name: string,
  json = stringify(value, name, schema !== undefined),
): Promise<{ json: string; decoded: unknown }> {
  if (!schema) return { json, decoded: value };
  await checkRestored(schema, value, json, name);
  try {
    return { json, decoded: await check(schema, parse(json), name) };
  } catch (error) {
    // If the original value doesn't match the schema either, report that error instead.
    await check(schema, value, name);
    const hint = "The value is valid, but its JSON form is not; the schema must convert from JSON, as z.coerce.date() does";
    throw new InvalidValue(`${(error as Error).message}. ${hint}`);
  }
}

/** Encodes and decodes durable values, so that every replay sees what the first run saw. */

import { describe } from "../errors.js";
import { parse } from "../json.js";
import { Payload } from "../payload.js";
import { toBase64 } from "../platform.js";
import { check, type Schema } from "../schema.js";
import { jsonOfStep } from "../task-values.js";
import { encode, jsonOf, tagged } from "../values.js";
import * as wire from "../wire.js";
import type { Journal } from "./journal.js";

/** Adds the defaults that a schema has supplied, since they may be generated. An empty text stands for `undefined`. */
async function withDefaults({ context }: Journal, schema: Schema, json: string, decoded: unknown): Promise<string> {
  if (!json) {
    const whole = jsonOf(decoded, true);
    const again = whole && (await check(schema, parse(whole), "").catch(() => {}));
    return whole && jsonOf(again, true) === whole ? whole : json;
  }
  const payload = new Payload(schema, json, decoded);
  const varying = await payload.normalize(true, false);
  if (varying) context.warn(`a step's schema generates a different ${varying} in each replay; generate it inside a step`);
  return payload.json;
}

export async function encodeStep(journal: Journal, name: string, value: unknown, schema?: Schema): Promise<string> {
  let json = "";
  try {
    if (value !== undefined) ({ json } = await encode(schema, schema ? value : tagged(value), "value"));
    if (schema) json = await withDefaults(journal, schema, json, await check(schema, json ? parse(json) : undefined, "value"));
  } catch (error) {
    journal.die(name, describe(error));
  }
  if (Buffer.byteLength(json) > wire.MAX_VALUE_BYTES) journal.die(name, "the value exceeds the limit of 256 KiB");
  return toBase64(json);
}

export function unusable(journal: Journal, name: string, why: string): never {
  const command = `corndogs task requeue ${journal.context.task.uuid} --from-step ${name}`;
  journal.die(name, `${why.slice(0, 300)}; discard it with \`${command}\``);
}

export async function decodeStep(
  journal: Journal,
  step: wire.Step,
  expected: wire.Step["source"],
  schema?: Schema,
): Promise<unknown> {
  // An early signal can take any name, but must not forge a step's value or skip a sleep.
  if (step.source !== expected) unusable(journal, step.name, `its value was written by a ${step.source}, not by a ${expected}`);
  const decoded = await check(schema, jsonOfStep(step), "value").catch((error) => unusable(journal, step.name, error.message));
  return schema && expected !== "worker" ? pinDefaults(journal, step, schema, decoded) : decoded;
}

/** The worker can't change a value that it didn't write, so it saves a copy with the defaults. */
async function pinDefaults(journal: Journal, step: wire.Step, schema: Schema, decoded: unknown): Promise<unknown> {
  const name = `${step.name}/decoded`;
  let copy = journal.values.get(name);
  if (!copy) {
    const original = jsonOf(jsonOfStep(step), true) ?? "";
    const json = await withDefaults(journal, schema, original, decoded);
    if (json === original) return decoded;
    // Constant defaults must not exhaust the limits of a task with many or large values.
    const bytes = [...journal.values.values()].reduce((sum, { value = "" }) => sum + value.length, 0);
    const isCostly = journal.values.size > wire.MAX_STEPS / 10 || bytes > wire.MAX_VALUE_BYTES;
    if (isCostly && jsonOf(await check(schema, jsonOfStep(step), "value"), true) === jsonOf(decoded, true)) return decoded;
    copy = await journal.save({ name, value: toBase64(json), isMarker: true });
  }
  journal.ask(name);
  return decodeStep(journal, copy, "worker", schema);
}

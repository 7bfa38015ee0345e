/** Finds the options of a worker's definitions that would silently not do what they say. */

import { OF_DEFINITIONS } from "../requests.js";
import { KEY_HINT } from "../shared-keys.js";
import type { AnyDefinition } from "../types.js";

/** An arrow function without calls or assignments. */
const TEMPLATE = /^(?:\([^()]*\)|[\w$]+)\s*=>(?!.*(?:[(=]|\+\+|--))/s;
const PLACEHOLDERS = new Proxy({}, { get: () => "{}" });

/** Equal sources may capture different prefixes, so a function that can't have side effects is evaluated. */
function keyPatternOf({ options: { unique } }: AnyDefinition): unknown {
  if (typeof unique !== "function" || !TEMPLATE.test(String(unique))) return unique;
  try {
    return unique(PLACEHOLDERS as never) || unique;
  } catch {
    return unique;
  }
}

function haveEqualKeys(one: AnyDefinition, other: AnyDefinition): boolean {
  if (!one.options.unique || one.queue !== other.queue || one.options.sharesKey || other.options.sharesKey) return false;
  return keyPatternOf(one) === keyPatternOf(other);
}

export function* warningsOf(definition: AnyDefinition, isBatch: boolean, others: AnyDefinition[]): Generator<string> {
  const { name, queue, options } = definition;
  for (const option of Object.keys(options))
    if (!OF_DEFINITIONS.includes(option)) yield `${name}: ignoring the unknown option ${option}`;
  if (options.handlesCancel && isBatch) yield `${name}: handlesCancel has no effect on a batch handler`;
  const twin = others.find((other) => haveEqualKeys(definition, other));
  if (twin)
    yield `${twin.name} and ${name} build the same unique keys in queue ${queue}, so a live task of one prevents the other's; ${KEY_HINT}`;
}

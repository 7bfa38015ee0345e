/**
 * Adds a schema's defaults to a payload, and removes the fields that it strips.
 *
 * The schema's output can't be sent instead, since the worker would transform it again. Standard Schema has no
 * introspection either, so each edit is tried, and kept only if the worker would still get the same arguments.
 */

import { parse, stringify } from "./json.js";
import { check, type Schema } from "./schema.js";
import { type Difference, differences, jsonOf } from "./values.js";

/** Bounds the number of validations for input with arbitrary keys. */
const MAX_GROUPS = 100;
/** A value that a schema can only reject, pass through or ignore. */
const PROBE = Symbol("probe");

const nameOf = ({ path }: Difference) => path.join(".");
const isWithin = (change: Difference, names: Set<string>) =>
  change.path.some((_, index) => names.has(change.path.slice(0, index + 1).join(".")));

/** Groups the same field of all elements of a collection. */
function grouped(edits: Difference[]): Difference[][] {
  const groups = new Map<string, Difference[]>();
  for (const edit of edits) {
    const key = `${edit.path.length} ${edit.path.at(-1)}`;
    if (!groups.get(key)?.push(edit)) groups.set(key, [edit]);
  }
  return [...groups.values()].slice(0, MAX_GROUPS);
}

export class Payload {
  json: string;
  readonly #schema: Schema;
  readonly #args: unknown;

  constructor(schema: Schema, json: string, args: unknown) {
    this.json = json;
    this.#schema = schema;
    this.#args = args;
  }

  /** Edits `json`. Returns the name of a generated field that could not be fixed, if there is one. */
  async normalize(withDefaults: boolean, strips = true): Promise<string | undefined> {
    const edits = differences(parse(this.json), this.#args).filter(({ path }) => path.length > 0);
    const added = edits.filter(({ left, right }) => left === undefined && jsonOf(right, true) !== undefined);
    // Removing an array element would leave a hole.
    const removed = edits.filter(({ right, isElement }) => strips && right === undefined && !isElement);
    if (added.length + removed.length === 0) return undefined;
    const defaults: Difference[][] = [];
    // A field that a transform computes is ignored as input.
    for (const group of grouped(added)) if (!(await this.#ignores(group))) defaults.push(group);
    const varying = new Set([...((await this.#changes([])) ?? []), ...defaults.flat()].map(nameOf));
    for (const group of withDefaults ? defaults : []) await this.#add(group, varying);
    if (removed.length > 0 && !(await this.#remove(removed, varying))) {
      for (const group of grouped(removed)) await this.#remove(group, varying);
    }
    const remaining = withDefaults && added.length > 0 ? await this.#changes([]) : [];
    return remaining?.find(({ left, right }) => jsonOf(left, true) !== jsonOf(right, true))?.path.at(-1);
  }

  async #add(edits: Difference[], varying: Set<string>): Promise<void> {
    const own = new Set(edits.map(nameOf));
    if ((await this.#changes(edits))?.every((each) => isWithin(each, varying) && !isWithin(each, own))) this.#keep(edits);
  }

  async #remove(edits: Difference[], varying: Set<string>): Promise<boolean> {
    const changes = await this.#changes(edits);
    if (!changes?.every((each) => isWithin(each, varying))) return false;
    // The comparison can't show whether a varying argument was computed from these fields.
    if (changes.length > 0 && !(await this.#ignores(edits))) return false;
    this.#keep(edits);
    return true;
  }

  async #ignores(edits: Difference[]): Promise<boolean> {
    const changes = await this.#changes(edits.map((edit) => ({ ...edit, right: PROBE })));
    return changes?.every(({ right }) => right !== PROBE) ?? false;
  }

  /** Returns how the edits would change the worker's arguments, or `undefined` if they make the payload invalid. */
  async #changes(edits: Difference[]): Promise<Difference[] | undefined> {
    try {
      const found = differences(this.#args, await check(this.#schema, this.#edited(edits), ""));
      const isSameDate = ({ left, right }: Difference) => left instanceof Date && right instanceof Date && +left === +right;
      return found.filter((each) => !isSameDate(each));
    } catch {
      return undefined;
    }
  }

  #keep(edits: Difference[]): void {
    this.json = stringify(this.#edited(edits), "", true);
  }

  #edited(edits: Difference[]): unknown {
    type Tree = { [key: string]: Tree };
    const root = parse(this.json) as Tree;
    for (const { path, right } of edits) {
      const [parent, key] = [path.slice(0, -1).reduce((tree, key) => tree[key] as Tree, root), path.at(-1) as string];
      if (right === undefined) delete parent[key];
      else parent[key] = (right === PROBE ? right : parse(stringify(right, "", true))) as Tree;
    }
    return root;
  }
}

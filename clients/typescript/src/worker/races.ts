/** Gets the winner of `first`, which the server decides and saves. */

import { Suspended } from "../errors.js";
import type * as wire from "../wire.js";
import type { Journal } from "./journal.js";
import { decodeStep } from "./step-values.js";

/** A worker with other code has decided a race, and can continue the task. */
export class UnknownWinner extends Suspended {
  /** @internal */
  static override readonly kind = "UnknownWinner";
}

/** Returns the winner's index. One of the waits must have ended, and the caller must be inside `hold`. */
export async function winnerOf(journal: Journal, name: string, waits: wire.Wait[]): Promise<number> {
  if (!journal.values.has(name)) await decide(journal, name, waits);
  const step = journal.values.get(name) ?? journal.die(name, "an alternative has the name of an unfinished step; rename it");
  const winner = await decodeStep(journal, step, "worker");
  const index = waits.findLastIndex((wait) => wait.name === winner);
  if (index >= 0) return index;
  const why = `its winner ${winner} is not one of the alternatives`;
  throw journal.stop(new UnknownWinner(`step ${name}: ${why}; restore that name`));
}

function decide(journal: Journal, race: string, waits: wire.Wait[]): Promise<void> {
  // The server needs no child here, and doesn't open a wait with this timeout.
  const brief = waits.map((wait) => (wait.child ? { name: wait.name, onCancel: wait.onCancel, timeout: -1 } : wait));
  return journal.resolve(race, { race, waits: [...new Map(brief.map((wait) => [wait.name, wait])).values()] });
}

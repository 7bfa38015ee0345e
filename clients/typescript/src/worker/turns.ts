/** Detects the end of a branch's turn without an iteration of the event loop, which other handlers may keep busy. */

/** Each round follows all pending promise callbacks. */
const ROUNDS = 4;

function immediates(): number {
  return process.getActiveResourcesInfo?.().filter((kind) => kind === "Immediate").length ?? 0;
}

/** Returns once the running code has reached I/O or a timer. Returns false if it has yielded with `setImmediate`. */
export async function endOfTurn(): Promise<boolean> {
  const before = immediates();
  for (let round = 0; round < ROUNDS; round++) await new Promise((resolve) => process.nextTick(resolve));
  return immediates() <= before;
}

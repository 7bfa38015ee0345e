/** What the tests with a real server share. */

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Logger } from "corndogs-client";
import type { Worker } from "corndogs-client/worker";

/** The seed of all generators. */
export const SEED = Number(process.env.CORNDOGS_SEED ?? 0);

/** Generous, since the machine may be busy. */
export const PATIENCE_MS = 60_000;

/** Waits for a condition, and returns what it says. */
export async function until<Value>(condition: () => Value): Promise<NonNullable<Awaited<Value>>> {
  for (const end = performance.now() + PATIENCE_MS; performance.now() < end; await sleep(20)) {
    const met = await condition();
    if (met) return met;
  }
  throw new Error(`waited in vain for ${condition}`);
}

/** A logger that keeps its lines. */
export function recorder(): Logger & { lines: string[] } {
  const lines: string[] = [];
  const keep = (line: string) => void lines.push(line);
  return { lines, info: keep, warn: keep, error: keep };
}

/** Runs a worker until the end of a test. */
export function working(test: TestContext, worker: Worker): Worker {
  const running = worker.run({ signal: new AbortController().signal });
  test.after(() => Promise.all([running, worker.stop({ now: true })]));
  return worker;
}

/** A folder that is deleted after a test. */
export function folder(test: TestContext): string {
  const path = mkdtempSync(join(tmpdir(), "corndogs-test-"));
  test.after(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

/** Resolves when a signal is aborted. */
export function aborted(signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) =>
    signal.aborted ? resolve(signal.reason) : signal.addEventListener("abort", () => resolve(signal.reason)),
  );
}

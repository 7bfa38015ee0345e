/** Keeps the server from sending large payloads back in its response to a submit. */

import { toBase64 } from "../platform.js";
import type * as wire from "../wire.js";

/** 1 KiB in base64. The server returns smaller payloads in any case. */
const MIN_REPLACED_LENGTH = 1368;

/** Returns a random value that stands for these submits' payloads in the response, unless all are small. */
export function placeholderFor(submits: wire.Submit[]): string | undefined {
  return submits.some(({ payload = "" }) => payload.length >= MIN_REPLACED_LENGTH) ? crypto.randomUUID() : undefined;
}

export function restorePayloads(tasks: wire.Task[], submits: wire.Submit[], placeholder: string | undefined): void {
  if (!placeholder) return;
  const encoded = toBase64(placeholder);
  for (const [index, task] of tasks.entries()) if (task.payload === encoded) task.payload = submits[index]?.payload;
}

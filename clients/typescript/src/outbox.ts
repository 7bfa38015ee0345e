/** Converts tasks to outbox rows. */

import { InvalidValue } from "./errors.js";
import { fromBase64 } from "./platform.js";
import { inherited, requestOf } from "./requests.js";
import type { ClientRef, Row, SubmissionData } from "./types.js";
import { timeOrderedUuid } from "./uuid.js";

const PRINTABLE = /^[ -~]*$/;
const HALF_A_PAIR = /\p{Surrogate}/u;
export const UUID = /^(?:urn:uuid:)?\{?([\da-f]{8})-?([\da-f]{4})-?([\da-f]{4})-?([\da-f]{4})-?([\da-f]{12})\}?$/;

/** Builds a row. Throws for values that PostgreSQL would reject, which would abort the whole transaction. */
export async function rowOf(submission: SubmissionData, client?: ClientRef): Promise<Row> {
  const { uuid, payload = "", retryBackoff, ...rest } = await requestOf(submission, inherited(client));
  const fields = protoFields({ ...rest, retryBackoff: retryBackoff && protoFields(retryBackoff) });
  for (const [name, value] of Object.entries(fields)) check(name, value);
  const text = fromBase64(payload);
  const written = PRINTABLE.test(text) ? { payload_text: text } : { payload_base64: payload };
  return { uuid: uuid ? canonical(uuid) : timeOrderedUuid(), task: JSON.stringify({ ...fields, ...written }) };
}

/** Converts field names to snake_case, as all clients do, so that one query works for the rows of any client. */
function protoFields(message: object): Record<string, unknown> {
  const renamed = Object.entries(message).map(([name, value]) => [name.replace(/[A-Z]/g, "_$&").toLowerCase(), value]);
  return Object.fromEntries(renamed);
}

function check(name: string, value: unknown): void {
  if (typeof value === "object" && value !== null) {
    for (const each of Object.entries(value).flat()) check(name, each);
  } else if (typeof value === "string" && (value.includes("\0") || HALF_A_PAIR.test(value))) {
    throw new InvalidValue(
      `${name}: PostgreSQL cannot store a NUL character or an unpaired surrogate, got ${JSON.stringify(value)}`,
    );
  }
}

/** Formats a uuid as the server does. */
function canonical(uuid: string): string {
  const groups = UUID.exec(String(uuid).toLowerCase());
  if (!groups) throw new InvalidValue(`uuid: must be a uuid, got ${JSON.stringify(uuid)}`);
  return groups.slice(1).join("-");
}

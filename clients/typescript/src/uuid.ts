/** Generates uuids. */

/** Returns a version 7 uuid. Task lists are ordered by uuid, and the server stores ascending idempotency keys more cheaply. */
export function timeOrderedUuid(): string {
  const time = Date.now().toString(16).padStart(12, "0");
  return `${time.slice(0, 8)}-${time.slice(8)}-7${crypto.randomUUID().slice(15)}`;
}

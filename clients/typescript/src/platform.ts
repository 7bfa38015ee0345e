/** What only some runtimes have. Nothing is imported, so that bundlers for browsers and edge functions find nothing of Node.js. */

interface Builtins {
  "node:fs": typeof import("node:fs");
  "node:https": typeof import("node:https");
}

const host = globalThis as { process?: Partial<NodeJS.Process>; Buffer?: typeof Buffer };

/** A variable of the environment, if there is one and it isn't empty. */
export function variable(name: string): string | undefined {
  return host.process?.env?.[name] || undefined;
}

/** A module of Node.js, which an option needs. */
export function builtin<Name extends keyof Builtins>(name: Name, option: string): Builtins[Name] {
  const found = host.process?.getBuiltinModule?.(name);
  if (!found) throw new TypeError(`${option}: needs Node.js 20.16, 22.3 or newer`);
  return found as Builtins[Name];
}

/** The base64 of a text's UTF-8. */
export function toBase64(text: string): string {
  if (host.Buffer) return host.Buffer.from(text).toString("base64");
  return btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));
}

/** The text whose UTF-8 this is. */
export function fromBase64(base64: string): string {
  if (host.Buffer) return host.Buffer.from(base64, "base64").toString();
  return new TextDecoder().decode(Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0)));
}

/** The begin of a text that has at most so many bytes, cut between characters. Half a character becomes U+FFFD. */
export function cut(text: string, bytes: number): string {
  const room = new Uint8Array(bytes);
  return new TextDecoder().decode(room.subarray(0, new TextEncoder().encodeInto(text, room).written));
}

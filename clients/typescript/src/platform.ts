/**
 * Features that only some runtimes have. This module has no imports, so that bundlers for browsers and edge functions
 * find no Node.js dependency.
 */

interface Builtins {
  "node:fs": typeof import("node:fs");
  "node:http": typeof import("node:http");
  "node:http2": typeof import("node:http2");
  "node:https": typeof import("node:https");
}

const host = globalThis as { process?: Partial<NodeJS.Process>; Buffer?: typeof Buffer; navigator?: { userAgent?: string } };

/** Whether the process owns its sockets. Cloudflare emulates Node.js, but its requests can't share connections. */
export function hasSockets(): boolean {
  return host.process?.versions?.node !== undefined && host.navigator?.userAgent !== "Cloudflare-Workers";
}

/** Whether {@link builtin} provides the network modules. */
export function hasNodeNetwork(): boolean {
  return hasSockets() && host.process?.getBuiltinModule !== undefined;
}

/** Returns an environment variable, if it is set and not empty. */
export function environmentVariable(name: string): string | undefined {
  return host.process?.env?.[name] || undefined;
}

/** Returns a Node.js module that an option requires. */
export function builtin<Name extends keyof Builtins>(name: Name, option: string): Builtins[Name] {
  const found = host.process?.getBuiltinModule?.(name);
  if (!found) throw new TypeError(`${option}: requires Node.js 26 or newer`);
  return found as Builtins[Name];
}

/** Encodes a string as base64 of its UTF-8 bytes. */
export function toBase64(text: string): string {
  if (host.Buffer) return host.Buffer.from(text).toString("base64");
  return btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));
}

/** Decodes base64 of UTF-8 bytes to a string. */
export function fromBase64(base64: string): string {
  if (host.Buffer) return host.Buffer.from(base64, "base64").toString();
  return new TextDecoder().decode(Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0)));
}

/** Truncates a string to at most `bytes` bytes, at a character boundary. A lone surrogate becomes U+FFFD. */
export function truncate(text: string, bytes: number): string {
  const room = new Uint8Array(bytes);
  return new TextDecoder().decode(room.subarray(0, new TextEncoder().encodeInto(text, room).written));
}

/** One request, and what its answer means. */

import { type CorndogsError, errorOf } from "./errors.js";
import { builtin } from "./platform.js";
import type { ClientOptions, Settings } from "./settings.js";

export interface Answer {
  status: number;
  body: string;
}

/** Sends a request. Throws if no answer comes. */
export type Post = (url: string, headers: Record<string, string>, body: string, signal: AbortSignal) => Promise<Answer>;

/** By `fetch`, unless there are certificates, which that doesn't take. */
export function postFor({ tls }: Settings, ownFetch: ClientOptions["fetch"]): Post {
  if (!ownFetch && tls && Object.values(tls).some(Boolean)) return postByNode(builtin("node:https", "tls"), tls);
  return async (url, headers, body, signal) => {
    const response = await (ownFetch ?? fetch)(url, { method: "POST", headers, body, signal, redirect: "manual" });
    return { status: response.status, body: await response.text() };
  };
}

/**
 * By `node:http` or `node:https`. It is left out of the published types, which must need none of Node.js.
 * @internal
 */
export function postByNode(http: Pick<typeof import("node:http"), "Agent" | "request">, tls: Settings["tls"]): Post {
  // Idle connections are closed soon: each one that went silent would cost a try.
  const agent = new http.Agent({ keepAlive: true, timeout: 4000, ...withoutUndefined(tls) });
  return (url, headers, body, signal) =>
    new Promise((resolve, reject) => {
      const request = http.request(url, { method: "POST", headers, agent, signal }, (response) => {
        let text = "";
        response.setEncoding("utf8").on("data", (chunk) => {
          text += chunk;
        });
        response.on("error", reject).on("end", () => resolve({ status: response.statusCode ?? 0, body: text }));
      });
      request.on("error", reject).end(body);
    });
}

/** For options of Node.js, where `undefined` would replace a default. */
export function withoutUndefined(options: object = {}): object {
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));
}

/** What a status means if something else than the server has answered, such as a proxy. */
function codeOf(status: number): string {
  if (status === 401) return "unauthenticated";
  if (status === 403) return "permission_denied";
  if (status === 404 || status === 501 || status === 505) return "unimplemented";
  if (status === 413) return "resource_exhausted";
  return status === 408 || status === 429 || status >= 500 ? "unavailable" : "internal";
}

/** The JSON object in a text, if it is one. */
export function objectIn(text: string): Record<string, unknown> | undefined {
  try {
    const value = JSON.parse(text);
    return typeof value === "object" && value !== null ? value : undefined;
  } catch {
    return undefined;
  }
}

/** The error of an answer that isn't the one that was asked for. */
export function refusalOf({ status, body }: Answer): CorndogsError {
  const { code, message } = objectIn(body) ?? {};
  if (typeof code === "string") return errorOf(code, String(message ?? code));
  return errorOf(codeOf(status), `HTTP ${status}, and no answer of Corndogs: ${body.slice(0, 200).trim()}`);
}

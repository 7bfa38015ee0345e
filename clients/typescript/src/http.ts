/** Sends single HTTP requests and interprets their responses. */

import { CODES, type CorndogsError, errorOf } from "./errors.js";
import { builtin, hasNodeHttp } from "./platform.js";
import type { ClientOptions, Settings } from "./settings.js";

export interface HttpResponse {
  status: number;
  body: string;
  retryAfter?: string | null;
}

/** Sends a request. Throws if no response arrives. */
export type Post = (url: string, headers: Record<string, string>, body: string, signal: AbortSignal) => Promise<HttpResponse>;

const MAX_RETRY_AFTER_MS = 300_000;
const retryDelays = new WeakMap<object, number>();

/** Uses persistent Node.js connections where they exist. Certificates require them. */
export function postFor({ tls }: Settings, ownFetch: ClientOptions["fetch"]): Post {
  if (!ownFetch && (hasNodeHttp() || Object.values(tls ?? {}).some(Boolean))) {
    return postByNode(builtin(tls ? "node:https" : "node:http", "tls"), tls);
  }
  const options = uncached();
  return async (url, headers, body, signal) => {
    const response = await (ownFetch ?? fetch)(url, { ...options, method: "POST", headers, body, signal, redirect: "manual" });
    return { status: response.status, body: await response.text(), retryAfter: response.headers?.get("retry-after") };
  };
}

/** Next.js caches even POST requests, whereas some edge runtimes throw for the option that prevents it. */
function uncached(): object {
  const options: object = { cache: "no-store" };
  try {
    new Request("http://localhost", options);
    return options;
  } catch {
    return {};
  }
}

/**
 * Uses `node:http` or `node:https`. Omitted from the published types, which must not depend on those of Node.js.
 * @internal
 */
export function postByNode(http: Pick<typeof import("node:http"), "Agent" | "request">, tls: Settings["tls"]): Post {
  // Close idle connections quickly: each dead one would waste a try.
  const agent = new http.Agent({ keepAlive: true, timeout: 4000, ...withoutUndefined(tls) });
  return (url, headers, body, signal) =>
    new Promise((resolve, reject) => {
      const request = http.request(url, { method: "POST", headers, agent, signal }, (response) => {
        let text = "";
        response.setEncoding("utf8").on("data", (chunk) => {
          text += chunk;
        });
        response
          .on("error", reject)
          .on("end", () =>
            resolve({ status: response.statusCode ?? 0, body: text, retryAfter: response.headers["retry-after"] }),
          );
      });
      request.on("error", reject).end(body);
    });
}

/** Removes `undefined` values from Node.js options, where they would override the defaults. */
export function withoutUndefined(options: object = {}): object {
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));
}

/** Maps the HTTP status of a response that didn't come from the server, such as a proxy's, to an error code. */
function codeOf(status: number): string {
  if (status === 401) return "unauthenticated";
  if (status === 403) return "permission_denied";
  if (status === 404 || status === 501 || status === 505) return "unimplemented";
  if (status === 413) return "resource_exhausted";
  return status === 408 || status === 429 || status >= 500 ? "unavailable" : "internal";
}

/** Parses a JSON object. Returns `undefined` if the text isn't one. */
export function objectIn(text: string): Record<string, unknown> | undefined {
  try {
    const value = JSON.parse(text);
    return typeof value === "object" && value !== null ? value : undefined;
  } catch {
    return undefined;
  }
}

/** Converts an unsuccessful or unexpected response to an error. */
export function errorOfResponse({ status, body, retryAfter }: HttpResponse): CorndogsError {
  const { code, message } = objectIn(body) ?? {};
  if (typeof code === "string" && CODES.includes(code)) return errorOf(code, String(message ?? code));
  const error = errorOf(codeOf(status), `HTTP ${status}, not a Corndogs response: ${body.slice(0, 200).trim()}`);
  if (status === 429 || (status === 503 && retryAfter)) {
    const ms = Number(retryAfter ?? 0) * 1000 || (/GMT/.test(retryAfter ?? "") ? Date.parse(retryAfter ?? "") - Date.now() : 0);
    retryDelays.set(error, Math.min(Math.max(ms || 0, 1000), MAX_RETRY_AFTER_MS));
  }
  return error;
}

/** Returns how many milliseconds a throttling gateway asked the client to wait, if that caused the error. */
export function retryDelayOf(error: CorndogsError): number | undefined {
  return retryDelays.get(error) ?? retryDelays.get(error.cause as object);
}

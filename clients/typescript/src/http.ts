/** Sends single HTTP requests and interprets their responses. */

import { CODES, type CorndogsError, errorOf } from "./errors.js";
import type { ClientOptions } from "./settings.js";

export interface HttpResponse {
  status: number;
  body: string;
  retryAfter?: string | null;
  location?: string | null;
}

/** A request in flight. */
export interface Exchange {
  /** Rejects if no response arrives. */
  response: Promise<HttpResponse>;
  cancel(): void;
}

type RequestParts = [origin: string, path: string, headers: Record<string, string>, body: string];

/** Sends a request. It takes no `AbortSignal`, which is costly to create. */
export type Post = (...request: RequestParts) => Exchange;

const MAX_RETRY_AFTER_MS = 300_000;
const retryDelays = new WeakMap<object, number>();

/** Adapts a function that takes an `AbortSignal`. */
export function cancelable(send: (...request: [...RequestParts, signal: AbortSignal]) => Promise<HttpResponse>): Post {
  return (...request) => {
    const ending = new AbortController();
    return { response: send(...request, ending.signal), cancel: () => ending.abort() };
  };
}

/** Uses the application's `fetch`, or else the runtime's. */
export function postByFetch(ownFetch: ClientOptions["fetch"]): Post {
  const options = uncached();
  return cancelable(async (origin, path, headers, body, signal) => {
    const response = await (ownFetch ?? fetch)(origin + path, {
      ...options,
      method: "POST",
      headers,
      body,
      signal,
      redirect: "manual",
    });
    const [retryAfter, location] = ["retry-after", "location"].map((name) => response.headers?.get(name));
    return { status: response.status, body: await response.text(), retryAfter, location };
  });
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

/** Removes `undefined` values from Node.js options, where they would override the defaults. */
export function withoutUndefined(options: object = {}): object {
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));
}

/** Maps the HTTP status of a response that didn't come from the server, such as a proxy's, to an error code. */
function codeOf(status: number): string {
  if (status === 401) return "unauthenticated";
  if (status === 403) return "permission_denied";
  if ([404, 405, 501, 505].includes(status)) return "unimplemented";
  if (status === 413 || status === 431) return "resource_exhausted";
  if ([408, 425, 429].includes(status) || status >= 500) return "unavailable";
  return status >= 300 ? "invalid_argument" : "internal";
}

/** Converts a rejection by the server, whose code is a name or a gRPC number. */
export function rejectionOf({ code, message, reason }: { code?: unknown; message?: unknown; reason?: unknown }): CorndogsError {
  const name = typeof code === "string" ? code : (CODES[Number(code)] ?? "internal");
  return errorOf(name, String(message || name), { reason: reason ? String(reason) : undefined });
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
export function errorOfResponse({ status, body, retryAfter, location }: HttpResponse): CorndogsError {
  const rejection = objectIn(body) ?? {};
  if (CODES.includes(rejection.code as string)) return rejectionOf(rejection);
  const code = codeOf(status);
  const detail = location ? `a redirect to ${location}` : body.slice(0, 200).trim();
  const reason = code === "resource_exhausted" ? "message_too_large" : "gateway";
  const error = errorOf(code, `HTTP ${status}, not a Corndogs response: ${detail}`, { reason });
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

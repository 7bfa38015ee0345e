/** Sends requests over persistent HTTP/1.1 connections. `fetch` takes no certificates, and needs more CPU time. */

import type { Agent, ClientRequest, IncomingMessage } from "node:http";
import { type Exchange, type Post, withoutUndefined } from "../http.js";
import { builtin } from "../platform.js";
import type { Settings } from "../settings.js";

/** Idle connections are closed quickly, because each dead one would waste a try. */
const IDLE_MS = 4000;

type Target = { host: string; port: string };

export function postByNode(tls: Settings["tls"]): Post {
  const http = builtin(tls ? "node:https" : "node:http", "tls");
  const agent = new http.Agent({ keepAlive: true, timeout: IDLE_MS, ...withoutUndefined(tls) });
  const targets = new Map<string, Target>();
  let sentAt = 0;
  return (origin, path, headers, body) => {
    // The agent's timers may stop while a platform freezes the process.
    if (Date.now() - sentAt >= IDLE_MS) closeIdle(agent);
    sentAt = Date.now();
    // Passing a URL would add a sixth to the CPU time of a request.
    const target = targets.get(origin) ?? targetOf(origin);
    targets.set(origin, target);
    return exchangeOf(http.request({ host: target.host, port: target.port, path, method: "POST", agent, headers }).end(body));
  };
}

function targetOf(origin: string): Target {
  const { hostname, port } = new URL(origin);
  return { host: hostname.replace(/^\[|\]$/g, ""), port };
}

function closeIdle({ freeSockets }: Agent): void {
  for (const socket of Object.values(freeSockets).flat()) socket?.destroy();
}

function exchangeOf(request: ClientRequest): Exchange {
  const { promise, resolve, reject } = Promise.withResolvers<IncomingMessage>();
  const chunks: Buffer[] = [];
  request.on("error", reject).on("response", (message) => {
    message.on("data", (chunk) => chunks.push(chunk));
    message.on("error", reject).on("end", () => resolve(message));
  });
  const response = promise.then(({ statusCode: status = 0, headers }) => {
    return { status, body: String(Buffer.concat(chunks)), retryAfter: headers["retry-after"], location: headers.location };
  });
  const cancel = () => {
    request.destroy();
    // A request whose connection was closed by a protocol upgrade reports no error.
    reject(new Error("canceled"));
  };
  return { response, cancel };
}

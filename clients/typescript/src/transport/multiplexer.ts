/** Shares HTTP/2 connections between long polls, each of which would otherwise occupy a socket. */

import type { ClientHttp2Session } from "node:http2";
import { cancelable, type HttpResponse, type Post, withoutUndefined } from "../http.js";
import { builtin } from "../platform.js";
import type { Settings } from "../settings.js";

/** Within the default limits of nginx and HAProxy. */
const STREAMS_PER_SESSION = 100;
const MAX_SESSIONS = 100;

interface Shared {
  origin: string;
  session: ClientHttp2Session;
  streams: number;
}

/** A connection lasts as long as it has requests, so none is left to keep the process alive. */
export function multiplexer({ tls }: Settings): Post {
  const open = new Set<Shared>();

  function sessionFor(origin: string): Shared {
    for (const shared of open) {
      const { closed, destroyed } = shared.session;
      if (shared.origin === origin && shared.streams < STREAMS_PER_SESSION && !closed && !destroyed) return shared;
    }
    if (open.size >= MAX_SESSIONS) throw new Error("too many concurrent long polls");
    // Each of the session's streams reports its errors.
    const session = builtin("node:http2", "HTTP/2")
      .connect(origin, withoutUndefined(tls))
      .on("error", () => {});
    const shared = { origin, session, streams: 0 };
    open.add(shared);
    return shared;
  }

  return cancelable(async (origin, path, headers, body, signal) => {
    const shared = sessionFor(origin);
    shared.streams++;
    try {
      return await new Promise((resolve, reject) => {
        const response: HttpResponse = { status: 0, body: "" };
        shared.session
          .request({ ...headers, ":method": "POST", ":path": path }, { signal })
          .setEncoding("utf8")
          .on("response", (head) => Object.assign(response, { status: head[":status"], retryAfter: head["retry-after"] }))
          .on("data", (chunk) => {
            response.body += chunk;
          })
          .on("error", reject)
          .on("close", () => resolve(response))
          .end(body);
        // A stream on a dead connection may never close.
        signal.addEventListener("abort", () => reject(signal.reason));
      });
    } finally {
      if (--shared.streams === 0) {
        open.delete(shared);
        shared.session.destroy();
      }
    }
  });
}

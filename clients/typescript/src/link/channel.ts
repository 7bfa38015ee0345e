/** One `Work` stream, on its own HTTP/2 connection. */

import { type ClientHttp2Session, type ClientHttp2Stream, connect } from "node:http2";
import { type CorndogsError, describe, errorOf } from "../errors.js";
import { errorOfResponse, type HttpResponse, rejectionOf, withoutUndefined } from "../http.js";
import { type Nodes, pathOf } from "../nodes.js";
import type * as wire from "../wire.js";
import { FrameReader, frame } from "./frames.js";
import { AFTER_STALL_MS, now } from "./messages.js";

export interface WorkResponse {
  tasks?: wire.Task[];
  answers?: (wire.Answer & { id: string; code?: number; message?: string; reason?: string })[];
  lost?: wire.LostLease[];
  capabilities?: string[];
  isDrained?: boolean;
  isLeaving?: boolean;
}

const LOOK_MS = 1000;
/** A connection that is idle for this long is pinged. */
const PING_AFTER_MS = 4000;
/** A connection that receives no bytes for this long is considered dead. */
const DEAD_AFTER_MS = 12_000;
/** A healthy node sends a message every ten seconds. */
const SILENCE_MS = 30_000;
/** With HTTP/2's default window of 64 KiB, large payloads would wait for many round trips. */
const WINDOW = 4 << 20;
const CONTENT_TYPE = "application/connect+json";

export class Channel {
  /** Resolves to the reason why the stream ended. */
  readonly ended: Promise<CorndogsError>;
  /** Whether the response came from Corndogs. If not, an intermediary may not support streams. */
  isUnderstood = false;
  /** Whether a message has arrived. */
  hasSpoken = false;
  readonly #session: ClientHttp2Session;
  readonly #stream: ClientHttp2Stream;
  readonly #timer: NodeJS.Timeout;
  readonly #leaseMs: number;
  #resolve: ((why: CorndogsError) => void) | undefined;
  #spokeAt = now();
  #heardAt = now();
  #lateUntil = 0;
  #isPinging = false;

  constructor(nodes: Nodes, node: number, extraHeaders: object, leaseMs: number, hear: (response: WorkResponse) => void) {
    this.#leaseMs = leaseMs;
    this.ended = new Promise((resolve) => {
      this.#resolve = resolve;
    });
    const broken = (cause: unknown) => this.end(errorOf("unavailable", describe((cause as Error).cause ?? cause), { cause }));
    const options = { ...withoutUndefined(nodes.settings.tls), settings: { initialWindowSize: WINDOW } };
    this.#session = connect(nodes.origin(node), options).on("error", broken);
    this.#session.once("connect", () => this.#session.destroyed || this.#session.setLocalWindowSize(WINDOW));
    const headers = { ...nodes.headers, ":method": "POST", ":path": pathOf("Work"), "content-type": CONTENT_TYPE };
    this.#stream = this.#session.request({ ...headers, ...withoutUndefined(extraHeaders) }).on("error", broken);
    this.#stream.on("close", () => broken("the node closed the worker stream"));
    this.#stream.on("response", ({ ":status": status = 0, "content-type": type, "retry-after": retryAfter, location }) => {
      if (status === 200 && type?.startsWith(CONTENT_TYPE)) this.#listen(hear);
      else this.#readError({ status, retryAfter, location });
    });
    this.#timer = setInterval(() => this.#checkLiveness(nodes.settings.tryTimeoutMs), LOOK_MS);
  }

  get isOpen(): boolean {
    return this.#resolve !== undefined;
  }

  /** Whether a message that arrives now may have been in transit for a whole lease. */
  get isLate(): boolean {
    return now() < this.#lateUntil;
  }

  send(json: string): void {
    if (this.isOpen && this.#stream.writable) this.#stream.write(frame(json));
  }

  /** Ends the stream. Only the first reason is kept. */
  end(why: CorndogsError): void {
    this.#resolve?.(why);
    this.#resolve = undefined;
    clearInterval(this.#timer);
    this.#session.destroy();
  }

  #listen(hear: (response: WorkResponse) => void): void {
    this.isUnderstood = true;
    const reader = new FrameReader();
    this.#stream.on("end", () => this.end(errorOf("unavailable", "the node closed the worker stream")));
    this.#stream.on("data", (chunk: Buffer) => {
      this.#heardAt = now();
      if (this.#heardAt - this.#spokeAt > this.#leaseMs) this.#lateUntil = this.#heardAt + AFTER_STALL_MS;
      this.#spokeAt = this.#heardAt;
      try {
        for (const { isLast, json } of reader.read(chunk)) {
          if (!this.isOpen) return;
          const said = JSON.parse(json);
          if (isLast) return this.end(rejectionOf({ code: "unavailable", message: "the stream has ended", ...said.error }));
          this.hasSpoken = true;
          hear(said);
        }
      } catch (cause) {
        this.end(errorOf("internal", `cannot read the worker stream: ${describe(cause)}`));
      }
    });
  }

  #readError(head: Omit<HttpResponse, "body">): void {
    let body = "";
    this.#stream.setEncoding("utf8").on("data", (chunk) => {
      body = (body + chunk).slice(0, 65_536);
    });
    this.#stream.on("end", () => this.end(errorOfResponse({ ...head, body })));
  }

  #checkLiveness(openingMs: number): void {
    const late = (what: string) => this.end(errorOf("deadline_exceeded", what));
    const quietMs = now() - this.#heardAt;
    if (!this.isUnderstood) {
      if (quietMs >= openingMs) late("the node did not respond in time");
    } else if (quietMs > DEAD_AFTER_MS) late("the connection stopped responding");
    else if (now() - this.#spokeAt > SILENCE_MS) late("the node stopped responding");
    else if (quietMs > PING_AFTER_MS && !this.#isPinging && !this.#session.destroyed) {
      this.#isPinging = true;
      this.#session.ping((error) => {
        this.#isPinging = false;
        if (!error) this.#heardAt = now();
      });
    }
  }
}

/** Sends requests over persistent HTTP/1.1 connections. `node:http` would double the CPU time of a call. */

import type { Socket } from "node:net";
import type { SecureContext } from "node:tls";
import { type Exchange, type HttpResponse, type Post, withoutUndefined } from "../http.js";
import type { Settings } from "../settings.js";
import { ResponseReader } from "./response-reader.js";

/** Idle connections are closed quickly, because each dead one would waste a try. */
const IDLE_MS = 4000;

/**
 * Omitted from the published types, which must not depend on those of Node.js.
 * @internal
 */
export interface SocketModules {
  net: Pick<typeof import("node:net"), "connect" | "isIP">;
  /** Loaded only if TLS is enabled. */
  tls(): Pick<typeof import("node:tls"), "connect" | "createSecureContext">;
}

/** A connection that carries one request at a time. */
class PooledSocket {
  readonly #socket: Socket;
  /** The idle connections to the same node. */
  readonly #idle: PooledSocket[];
  #idleSince = 0;
  #pending: { reader: ResponseReader; resolve(response: HttpResponse): void; reject(error: unknown): void } | undefined;

  constructor(socket: Socket, idle: PooledSocket[]) {
    this.#socket = socket;
    this.#idle = idle;
    socket.setNoDelay(true).setTimeout(IDLE_MS);
    socket.on("timeout", () => this.#pending || this.#close());
    socket.on("data", (chunk: Buffer) => this.#read(chunk));
    socket.on("error", (error) => this.#close(error)).on("close", () => this.#close());
    socket.on("end", () => {
      const response = this.#pending?.reader.end();
      if (response) this.#pending?.resolve(response);
      this.#close();
    });
  }

  /** Takes an idle connection. Timers, and even the monotonic clock, may stop while a platform freezes the process. */
  static take(idle: PooledSocket[]): PooledSocket | undefined {
    while (idle[0] && Date.now() - idle[0].#idleSince >= IDLE_MS) idle[0].#close();
    return idle.pop();
  }

  send(request: string): Exchange {
    const reader = new ResponseReader();
    const response = new Promise<HttpResponse>((resolve, reject) => {
      this.#pending = { reader, resolve, reject };
    });
    this.#socket.ref().write(request);
    return { response, cancel: () => this.#pending?.reader === reader && this.#close() };
  }

  #read(chunk: Buffer): void {
    const pending = this.#pending;
    try {
      const response = pending?.reader.read(chunk);
      if (pending && !response) return;
      this.#pending = undefined;
      if (response) pending?.resolve(response);
      // A proxy may respond before it has read the request, or send a timeout page to an idle connection.
      if (!pending?.reader.isReusable || this.#socket.writableLength > 0) this.#close();
      else {
        this.#socket.unref();
        this.#idleSince = Date.now();
        this.#idle.push(this);
      }
    } catch (error) {
      this.#close(error);
    }
  }

  #close(error?: unknown): void {
    this.#pending?.reject(error ?? new Error("the connection closed before the response was complete"));
    this.#pending = undefined;
    const index = this.#idle.indexOf(this);
    if (index >= 0) this.#idle.splice(index, 1);
    this.#socket.destroy();
  }
}

/** @internal */
export function socketPool(modules: SocketModules, tls: Settings["tls"]): Post {
  const pools = new Map<string, { url: URL; idle: PooledSocket[] }>();
  let secureContext: SecureContext | undefined;

  function connect(url: URL): Socket {
    const target = { host: url.hostname.replace(/^\[|\]$/g, ""), port: Number(url.port || (tls ? 443 : 80)) };
    if (!tls) return modules.net.connect(target);
    const { servername = modules.net.isIP(target.host) ? undefined : target.host, ...certificates } = tls;
    secureContext ??= modules.tls().createSecureContext(withoutUndefined(certificates));
    return modules.tls().connect({ ...target, ...withoutUndefined({ servername }), secureContext });
  }

  return (origin, path, headers, body) => {
    const pool = pools.get(origin) ?? { url: new URL(origin), idle: [] };
    pools.set(origin, pool);
    let head = `POST ${path} HTTP/1.1\r\nhost: ${pool.url.host}\r\ncontent-length: ${Buffer.byteLength(body)}\r\n`;
    // Keys and tokens have been validated as printable ASCII.
    for (const name of Object.keys(headers)) head += `${name}: ${headers[name]}\r\n`;
    const socket = PooledSocket.take(pool.idle) ?? new PooledSocket(connect(pool.url), pool.idle);
    return socket.send(`${head}\r\n${body}`);
  };
}

/** Server addresses and connection settings. */

import { milliseconds, type Span } from "./duration.js";
import type { Logger } from "./log.js";
import { builtin, environmentVariable } from "./platform.js";

/** Certificates and keys, as the contents of PEM files. These options require Node.js. */
export interface TlsOptions {
  /** The CAs to trust, instead of the system's. */
  ca?: string | Uint8Array;
  /** The client's certificate, for a server with `--tls-client-ca`. */
  cert?: string | Uint8Array;
  key?: string | Uint8Array;
  /** The name that the server's certificate must have, if that isn't the address's host. */
  serverName?: string;
}

/** The connection options of a client. */
export interface ClientOptions {
  /** The token, for servers that require authentication. */
  token?: string;
  /** A file that contains the token, and is reloaded when it changes. Default: `CORNDOGS_TOKEN_FILE`. */
  tokenFile?: string;
  /**
   * `true` enables TLS with the system's CAs. By default, TLS is enabled if the addresses start with `https://`, or if
   * `CORNDOGS_TLS_CA` is the path of a CA certificate file.
   */
  tls?: boolean | TlsOptions;
  /**
   * How long a call is retried while no node responds. Default: 1 minute. The maximum is 8 minutes, so that the server
   * still has the call's idempotency key.
   */
  retryFor?: Span;
  /** The timeout of one try on one node, which also gets at most a third of `retryFor`. Default: 5 seconds. */
  tryTimeout?: Span;
  /** Default: stderr. */
  logger?: Logger;
  /** Writes the current `traceparent` and `tracestate` into the carrier, as OpenTelemetry's `propagation.inject` does. */
  trace?: (carrier: Record<string, string>) => void;
  /** Replaces the runtime's `fetch` for the client's calls. A worker's connection doesn't use it. */
  fetch?: (url: string, init: RequestInit) => Promise<Response>;
}

/** The resolved options as plain data, which can be passed to a thread. */
export interface Settings {
  addresses: string[];
  token?: string;
  tokenFile?: string;
  tls?: { ca?: string; cert?: string; key?: string; servername?: string };
  retryForMs: number;
  tryTimeoutMs: number;
}

const ADDRESS = /^(?:(https?):\/\/)?(\[[\da-f:.]+\]|[\w.-]+)(?::(\d+))?\/?$/i;
const MAX_RETRY_MS = 8 * 60_000;

function parseAddress(given: string): { address: string; scheme?: string } {
  const text = String(given).trim();
  const isBareIpv6 = /^[\da-f.]*(:[\da-f.]*){2,}$/i.test(text);
  const [, written, host, named] = ADDRESS.exec(isBareIpv6 ? `[${text}]` : text) ?? [];
  const scheme = written?.toLowerCase();
  const port = Number(named ?? (scheme === "https" ? 443 : scheme ? 80 : 5080));
  if (typeof given !== "string" || !host || /^\d+$/.test(host) || port < 1 || port > 65_535) {
    throw new TypeError(`addresses: must be HOST:PORT, such as 127.0.0.1:5080, got ${JSON.stringify(given)}`);
  }
  return { address: `${host}:${port}`, scheme };
}

function tlsOf(given: ClientOptions["tls"], isHttps: boolean): Settings["tls"] {
  const pem = (data?: string | Uint8Array) => (typeof data === "object" ? new TextDecoder().decode(data) : data);
  if (given === false) {
    if (isHttps) throw new TypeError("tls: is false, but an address begins with https://");
    return undefined;
  }
  const { ca, cert, key, serverName } = typeof given === "object" ? given : ({} as TlsOptions);
  const file = ca ? undefined : environmentVariable("CORNDOGS_TLS_CA");
  const trusted = file ? builtin("node:fs", "CORNDOGS_TLS_CA").readFileSync(file, "utf8") : pem(ca);
  if (trusted?.includes("-----BEGIN") === false) throw new TypeError("tls.ca: must be the contents of a PEM file, not its path");
  if (!cert !== !key) throw new TypeError("tls: cert and key must be specified together");
  return given || isHttps || file ? { ca: trusted, cert: pem(cert), key: pem(key), servername: serverName } : undefined;
}

function limitOf(name: string, span: Span): number {
  const ms = milliseconds(name, span);
  if (ms === 0 || ms > MAX_RETRY_MS) throw new RangeError(`${name}: must be greater than zero and at most 8 minutes`);
  return ms;
}

/** Validates the options, and fills in defaults from environment variables. */
export function settingsOf(addresses: string | readonly string[] | undefined, options: ClientOptions): Settings {
  const given = addresses ?? environmentVariable("CORNDOGS_ADDRESS") ?? "127.0.0.1";
  const nodes = (typeof given === "string" ? given.split(",") : given).map(parseAddress);
  if (nodes.length === 0) throw new TypeError("addresses: at least one HOST:PORT is required");
  const isHttps = nodes.some(({ scheme }) => scheme === "https");
  const tls = tlsOf(options.tls, isHttps);
  if (tls && nodes.some(({ scheme }) => scheme === "http"))
    throw new TypeError("addresses: an address begins with http://, but TLS is enabled");
  return {
    addresses: nodes.map(({ address }) => address),
    token: options.token,
    tokenFile: options.tokenFile ?? (options.token ? undefined : environmentVariable("CORNDOGS_TOKEN_FILE")),
    tls,
    retryForMs: limitOf("retryFor", options.retryFor ?? { minutes: 1 }),
    tryTimeoutMs: limitOf("tryTimeout", options.tryTimeout ?? { seconds: 5 }),
  };
}

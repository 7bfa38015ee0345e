/** Where the server is, and how to speak to it. */

import type { Logger } from "./log.js";
import { builtin, variable } from "./platform.js";
import { milliseconds, type Span } from "./span.js";

/** Certificates and keys, as the contents of PEM files. They need Node.js. */
export interface TlsOptions {
  /** The CAs to trust, in place of the system's. */
  ca?: string | Uint8Array;
  /** The client's certificate, for a server with `--tls-client-ca`. */
  cert?: string | Uint8Array;
  key?: string | Uint8Array;
  /** The name that the server's certificate must have, if that isn't the address's host. */
  serverName?: string;
}

/** How a client speaks to the server. */
export interface ClientOptions {
  /** The token, for servers that ask for one. */
  token?: string;
  /** A file with the token, which is read again when it changes. Default: `CORNDOGS_TOKEN_FILE`. */
  tokenFile?: string;
  /** `true` trusts the system's CAs. Default: TLS if the addresses begin with `https://`, or `CORNDOGS_TLS_CA` names a file of CAs. */
  tls?: boolean | TlsOptions;
  /** How long a call is tried while no node answers: a minute by default, and at most 8, while the server remembers it. */
  retryFor?: Span;
  /** How long one node has to answer: 5 seconds by default. */
  tryTimeout?: Span;
  /** Default: stderr. */
  logger?: Logger;
  /** Writes the current `traceparent` and `tracestate` into the carrier, as OpenTelemetry's `propagation.inject` does. */
  trace?: (carrier: Record<string, string>) => void;
  /** In place of the runtime's own, for the client's calls. A worker's connection doesn't use it. */
  fetch?: (url: string, init: RequestInit) => Promise<Response>;
}

/** The same as plain data, which can go to a thread. */
export interface Settings {
  addresses: string[];
  token?: string;
  tokenFile?: string;
  tls?: { ca?: string; cert?: string; key?: string; servername?: string };
  retryForMs: number;
  tryTimeoutMs: number;
}

const ADDRESS = /^(?:(https?):\/\/)?(\[[\da-f:.]+\]|[\w.-]+)(?::(\d+))?\/?$/i;
const LONGEST_RETRY_MS = 8 * 60_000;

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
  const file = ca ? undefined : variable("CORNDOGS_TLS_CA");
  const trusted = file ? builtin("node:fs", "CORNDOGS_TLS_CA").readFileSync(file, "utf8") : pem(ca);
  if (trusted?.includes("-----BEGIN") === false) throw new TypeError("tls.ca: must be what a PEM file holds, not its name");
  if (!cert !== !key) throw new TypeError("tls: cert and key go together");
  return given || isHttps || file ? { ca: trusted, cert: pem(cert), key: pem(key), servername: serverName } : undefined;
}

function limitOf(name: string, span: Span): number {
  const ms = milliseconds(name, span);
  if (ms === 0 || ms > LONGEST_RETRY_MS) throw new RangeError(`${name}: must be longer than nothing, and at most 8 minutes`);
  return ms;
}

/** Checks the options, and adds what the environment says. */
export function settingsOf(addresses: string | readonly string[] | undefined, options: ClientOptions): Settings {
  const given = addresses ?? variable("CORNDOGS_ADDRESS") ?? "127.0.0.1";
  const nodes = (typeof given === "string" ? given.split(",") : given).map(parseAddress);
  if (nodes.length === 0) throw new TypeError("addresses: at least one HOST:PORT is needed");
  const isHttps = nodes.some(({ scheme }) => scheme === "https");
  const tls = tlsOf(options.tls, isHttps);
  if (tls && nodes.some(({ scheme }) => scheme === "http"))
    throw new TypeError("addresses: one begins with http://, but TLS is on");
  return {
    addresses: nodes.map(({ address }) => address),
    token: options.token,
    tokenFile: options.tokenFile ?? (options.token ? undefined : variable("CORNDOGS_TOKEN_FILE")),
    tls,
    retryForMs: limitOf("retryFor", options.retryFor ?? { minutes: 1 }),
    tryTimeoutMs: limitOf("tryTimeout", options.tryTimeout ?? { seconds: 5 }),
  };
}

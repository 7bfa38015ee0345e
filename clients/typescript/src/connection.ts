/** The state that a client shares with its workers and with the test helpers. */

import { type Post, postByFetch } from "./http.js";
import { type Logger, loggerOf, warnOnce } from "./log.js";
import { type Caller, Nodes, type Policy } from "./nodes.js";
import { hasNodeNetwork, hasSockets } from "./platform.js";
import type { ClientOptions, Settings } from "./settings.js";
import { multiplexer } from "./transport/multiplexer.js";
import { postByNode } from "./transport/node-http.js";

/** Uses persistent Node.js connections where they exist. Certificates require them. */
function postFor({ tls }: Settings, ownFetch: ClientOptions["fetch"]): Post {
  if (ownFetch || !(hasNodeNetwork() || Object.values(tls ?? {}).some(Boolean))) return postByFetch(ownFetch);
  return postByNode(tls);
}

export class Connection implements Caller {
  readonly log: Logger;
  /** Logs each distinct warning once. */
  readonly warn: (message: string) => void;
  readonly trace: ClientOptions["trace"];
  /** The test helpers temporarily replace these two fields. */
  settings: Settings;
  caller: Caller;
  /** Takes precedence over `caller` while `inPlace` runs. */
  inline: Caller | undefined;

  constructor(settings: Settings, options: ClientOptions) {
    this.log = loggerOf(options.logger);
    this.trace = options.trace;
    this.settings = settings;
    this.warn = warnOnce(this.log);
    const multiplexed = hasNodeNetwork() && !options.fetch ? multiplexer(settings) : undefined;
    // An edge function's I/O belongs to one request, and the application's `fetch` may depend on the caller's context.
    const sharesSubmits = hasSockets() && !options.fetch;
    this.caller = new Nodes(settings, postFor(settings, options.fetch), this.log, { multiplexed, sharesSubmits });
  }

  async call<Response>(method: string, request: object, policy?: Policy): Promise<Response> {
    const response = await (this.inline ?? this.caller).call<Response & { warnings?: string[] }>(method, request, policy);
    for (const warning of response.warnings ?? []) this.warn(warning);
    return response;
  }
}

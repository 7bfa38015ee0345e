/** The state that a client shares with its workers and with the test helpers. */

import { postFor } from "./http.js";
import { type Logger, loggerOf, warnOnce } from "./log.js";
import { multiplexer } from "./multiplexer.js";
import { type Caller, Nodes, type Policy } from "./nodes.js";
import { hasNodeHttp } from "./platform.js";
import type { ClientOptions, Settings } from "./settings.js";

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
    const multiplexed = hasNodeHttp() && !options.fetch ? multiplexer(settings) : undefined;
    this.caller = new Nodes(settings, postFor(settings, options.fetch), this.log, { multiplexed });
  }

  call<Response>(method: string, request: object, policy?: Policy): Promise<Response> {
    return (this.inline ?? this.caller).call(method, request, policy);
  }
}

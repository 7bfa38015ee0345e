/** What a client shares with its workers, and with the test kit. */

import { postFor } from "./http.js";
import { type Logger, loggerOf } from "./log.js";
import { type Caller, Nodes, type Policy } from "./nodes.js";
import type { ClientOptions, Settings } from "./settings.js";

export class Connection implements Caller {
  readonly log: Logger;
  readonly trace: ClientOptions["trace"];
  /** The test kit replaces these two for a while. */
  settings: Settings;
  caller: Caller;

  constructor(settings: Settings, options: ClientOptions) {
    this.log = loggerOf(options.logger);
    this.trace = options.trace;
    this.settings = settings;
    this.caller = new Nodes(settings, postFor(settings, options.fetch), this.log);
  }

  call<Response>(method: string, request: object, policy?: Policy): Promise<Response> {
    return this.caller.call(method, request, policy);
  }
}

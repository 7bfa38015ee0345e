/** The client's logging. */

/** `console`, or a logger from a library such as pino or winston. Each call passes a single string. */
export interface Logger {
  info(message: string): void;
  warn(message: string): void;
  error(message: string): void;
}

/** Wraps the application's logger so that its errors don't affect the client. The default is stderr. */
export function loggerOf(given: Logger | undefined): Logger {
  const at = (level: keyof Logger) => (message: string) => {
    try {
      if (given) return given[level](message);
    } catch {
      // Fall back to stderr below.
    }
    console.error(`corndogs: ${message}`);
  };
  return { info: at("info"), warn: at("warn"), error: at("error") };
}

const MAX_WARNINGS = 1000;

/** Returns a function that logs each distinct warning once. */
export function warnOnce(log: Logger): (message: string) => void {
  const logged = new Set<string>();
  return (message) => {
    if (logged.has(message)) return;
    if (logged.size >= MAX_WARNINGS) logged.clear();
    logged.add(message);
    log.warn(message);
  };
}

/** Where the client says what happens. */

/** `console`, or a logger of pino, winston and the like. Each call has one text. */
export interface Logger {
  info(message: string): void;
  warn(message: string): void;
  error(message: string): void;
}

/** The program's logger, whose failure is none of the client's; by default, stderr. */
export function loggerOf(given: Logger | undefined): Logger {
  const at = (level: keyof Logger) => (message: string) => {
    try {
      if (given) return given[level](message);
    } catch {
      // It is said below.
    }
    console.error(`corndogs: ${message}`);
  };
  return { info: at("info"), warn: at("warn"), error: at("error") };
}

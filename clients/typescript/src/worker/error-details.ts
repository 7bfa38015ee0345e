/** Extracts the type, location and stack trace by which the server shows and groups a failure. */

import { describe } from "../errors.js";
import { truncate } from "../platform.js";
import type * as wire from "../wire.js";

const MAX_CAUSES = 4;
const FRAME = /^\s+at (?:async )?(?:(.+?) \()?(.+?):\d+:\d+\)?$/;

/** Returns the frame lines of an error's stack trace. */
export function framesOf(error: unknown): string {
  try {
    return /\n[ \t]+at .*/s.exec((error as Error).stack ?? "")?.[0] ?? "";
  } catch {
    return "";
  }
}

/** Finds the innermost application frame, without the line number and directories, which deployments change. */
function locationOf(frames: string): string {
  for (const line of frames.split("\n")) {
    const [, name = "<anonymous>", file] = FRAME.exec(line) ?? [];
    if (file && !/^node:|[\\/]node_modules[\\/]/.test(file)) return `${file.split(/[\\/]/).at(-1)?.split("?")[0]} in ${name}`;
  }
  return "";
}

export function detailsOf(thrown: unknown): wire.Fail["errorDetails"] {
  try {
    const { name, stack } = thrown as Error;
    if (typeof stack !== "string") return undefined;
    const chain: string[] = [];
    for (let error = thrown; error && chain.length <= MAX_CAUSES; error = (error as Error).cause) {
      // A long message must leave room for the frames.
      chain.push(truncate(describe(error, 0), 1024) + framesOf(error));
    }
    return {
      errorType: truncate(String(name === "Error" ? (thrown as Error).constructor.name || name : name), 255),
      location: truncate(locationOf(truncate(framesOf(thrown), 8192)), 255),
      stackTrace: truncate(chain.join("\nCaused by: "), 8192),
    };
  } catch {
    return undefined;
  }
}

/** Copies what a handler logs to the link thread, which stores it as the log of the attempt. */

import { Writable } from "node:stream";
import { clearTimeout, setTimeout } from "node:timers";
import { stripVTControlCharacters } from "node:util";
import { currentAttempt } from "../current-task.js";
import { PAGE_BYTES } from "../link/log-pages.js";
import { backlogOf, type HeldTask, type LogSetup, type Output } from "../link/messages.js";
import { truncate } from "../platform.js";

const TRUNCATED = " [truncated]";
/** The end of a long line often names the final error. */
const END_BYTES = 1000;
/** No less than the server keeps of a log. */
const KEPT_LENGTH = 64 << 10;
const MAX_BACKLOG = 1 << 20;
const HOLD_MS = 100;
const LEVELS = { debug: "DEBUG ", log: "", dir: "", info: "INFO ", warn: "WARN ", error: "ERROR " };
/** These are global because an application may load this package twice. */
const INSTALLED = Symbol.for("corndogs.console");
const SINK = Symbol.for("corndogs.log");
const WINSTON_MESSAGE = Symbol.for("message");

/** Returns the start and the end of a line that doesn't fit on a page, as two lines. */
function shorten(line: string): string {
  const end = Buffer.from(line.slice(-END_BYTES)).subarray(-END_BYTES).toString();
  return `${truncate(line, PAGE_BYTES - TRUNCATED.length - 1)}${TRUNCATED}\n...${end.replace(/^\ufffd+/, "")}`;
}

/**
 * Passes each record on immediately, since the handler may block this thread next. Only while a flood outruns the link
 * thread, it holds the flood's end instead, so that the messages between the threads stay bounded.
 */
export class LogWriter {
  readonly #held: HeldTask;
  readonly #backlog: LogSetup["backlog"];
  readonly #send: (output: Output) => void;
  #text = "";
  #omittedBytes = 0;
  #sentLength = 0;
  #timer: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(held: HeldTask, { backlog }: LogSetup, send: (output: Output) => void) {
    this.#held = held;
    this.#backlog = backlog;
    this.#send = send;
  }

  write(record: string): void {
    if (this.#isClosed) return;
    for (const line of `${new Date().toISOString()} ${record}`.replace(/\r?\n$/, "").split("\n")) {
      this.#text += `${line.length < PAGE_BYTES && Buffer.byteLength(line) < PAGE_BYTES ? line : shorten(line)}\n`;
      if (this.#text.length < 2 * KEPT_LENGTH) continue;
      if (this.#sentLength < KEPT_LENGTH) this.#flush();
      else this.#omitOldest();
    }
    if (this.#sentLength < KEPT_LENGTH || Atomics.load(this.#backlog, 0) < MAX_BACKLOG) this.#flush();
    else this.#timer ??= setTimeout(() => this.#flush(), HOLD_MS).unref();
  }

  close(): void {
    this.#flush();
    this.#isClosed = true;
  }

  #omitOldest(): void {
    const cut = this.#text.lastIndexOf("\n", this.#text.length - KEPT_LENGTH) + 1;
    this.#omittedBytes += Buffer.byteLength(this.#text.slice(0, cut));
    this.#text = this.#text.slice(cut);
  }

  #flush(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    if (!this.#text) return;
    const [{ id, task }, text, omittedBytes] = [this.#held, this.#text, this.#omittedBytes];
    Atomics.add(this.#backlog, 0, backlogOf(text));
    this.#send({ kind: "output", id, task: { uuid: task.uuid, attempt: task.attempt }, text, omittedBytes });
    this.#sentLength += text.length;
    [this.#text, this.#omittedBytes] = ["", 0];
  }
}

function copy(sink: Pick<LogWriter, "write"> | undefined, text: () => string): void {
  try {
    sink?.write(text());
  } catch {
    // Logging never throws.
  }
}

/**
 * Copies the text that `console` prints, rather than its arguments. They are then formatted only once, and a wrapper
 * with which the application redacts or silences `console` stays in effect.
 */
export function captureConsole(): void {
  if (INSTALLED in console) return;
  Object.defineProperty(console, INSTALLED, { value: true });
  let level: string | undefined;
  for (const [method, name] of Object.entries(LEVELS) as [keyof typeof LEVELS, string][]) {
    const original = console[method];
    console[method] = (...args: unknown[]) => {
      const outer = level;
      level = name;
      try {
        return Reflect.apply(original, console, args);
      } finally {
        level = outer;
      }
    };
  }
  for (const stream of [process.stdout, process.stderr]) {
    const original = stream.write;
    stream.write = (...args: unknown[]) => {
      const [text] = args;
      // First, because a full pipe may block the write indefinitely.
      if (level !== undefined && typeof text === "string")
        copy(currentAttempt()?.log, () => level + (stream.isTTY ? stripVTControlCharacters(text) : text));
      return Reflect.apply(original, stream, args);
    };
  }
}

/**
 * For winston's `defaultMeta`. It ties each record to its attempt, because winston delays records while a transport is
 * busy, and then passes them on in the context of another handler.
 */
export const taskLogMeta: object = {
  get [SINK]() {
    return currentAttempt()?.log;
  },
};

/** Copies a record from a logger: bytes, a string, or an object of winston. */
function copyRecord(record: unknown): void {
  const info = Object(record) as { [SINK]?: LogWriter; [WINSTON_MESSAGE]?: unknown };
  copy(SINK in info ? info[SINK] : currentAttempt()?.log, () => {
    const text = record instanceof Uint8Array ? new TextDecoder().decode(record) : String(info[WINSTON_MESSAGE] ?? record);
    return text.includes("\x1b") ? stripVTControlCharacters(text) : text;
  });
}

/**
 * Makes a winston transport copy each line that it writes to the log of the attempt, and returns the transport. The
 * transport's own `level` and `format` thus apply, as well as the logger's.
 */
export function withTaskLogs<Transport extends { log?(info: never, next: () => void): unknown }>(
  transport: Transport,
): Transport {
  const { log } = transport;
  if (typeof log !== "function") throw new TypeError("withTaskLogs: expected a winston transport");
  transport.log = (info, next) => {
    copyRecord(info);
    return log.call(transport, info, next);
  };
  return transport;
}

// biome-ignore lint/suspicious/noTsIgnore: only programs without the types of Node.js have an error here.
/** @ts-ignore Without the types of Node.js, this is `any`. */
type LogStream = import("node:stream").Writable;

/**
 * Returns a destination for loggers such as pino. Each write becomes a record in the log of the calling
 * handler's attempt. Writes are ignored outside of handlers, and if the worker's option `logs` is off.
 */
export function taskLogStream(): LogStream {
  return new Writable({
    objectMode: true,
    write(chunk, _encoding, done) {
      copyRecord(chunk);
      done();
    },
  });
}

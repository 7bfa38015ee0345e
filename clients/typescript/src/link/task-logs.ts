/** Buffers the logs of a worker's attempts, and sends their changed pages in the background, with one call in flight. */

import { sleep } from "../abort.js";
import { CorndogsError, isRetryable } from "../errors.js";
import type { Logger } from "../log.js";
import type { Nodes } from "../nodes.js";
import { LogPages, type Page } from "./log-pages.js";
import { backlogOf, type LogSetup, now, type Output } from "./messages.js";

const INTERVAL_MS = 1000;
/** Concurrent failures share a call. */
const AFTER_FAILURE_MS = 10;
const CALL_MS = 5000;
const EXIT_MS = 1000;
const REMIND_MS = 300_000;
/** One more write, with every character escaped, still fits into 256 KiB. */
const FULL_CALL_BYTES = 230 << 10;
const MAX_WRITES = 1000;
const MAX_UNSENT_BYTES = 8 << 20;
/** Bounds the logs that consist of only a gap or a deletion. */
const MAX_LOGS = 20_000;
/** In the order of importance. Every ending except a completion counts as a failure. */
const [FAILED, RUNNING, COMPLETED] = [0, 1, 2];

interface Log {
  readonly id: number;
  readonly task: Output["task"];
  readonly pages: LogPages;
  outcome: number;
  /** Its share of the worker's unsent bytes. */
  size: number;
  /** 0 until it is sent. */
  sentAt: number;
  /** Whether its last call was rejected. */
  isRejected?: boolean;
  needsDiscard?: boolean;
}

/** Without a page, it deletes the log. */
type Write = { log: Log; page?: Page; bytes: number; json: string };

export class TaskLogs {
  readonly #setup: LogSetup;
  readonly #nodes: Nodes;
  readonly #log: Logger;
  /** By the id of the lease, oldest first. */
  readonly #logs = new Map<number, Log>();
  readonly #urgent = new Set<number>();
  #unsentBytes = 0;
  #sending: Promise<void> | undefined;
  #soon: NodeJS.Timeout | undefined;
  /** Whether the server has stored all of the last call. If not, even failures wait for the next interval. */
  #isAccepted = true;
  #remindAt = 0;

  constructor(setup: LogSetup, nodes: Nodes, log: Logger) {
    this.#setup = setup;
    this.#nodes = nodes;
    this.#log = log;
    setInterval(() => this.#send(), INTERVAL_MS);
  }

  write({ id, task, text, omittedBytes }: Output): void {
    Atomics.sub(this.#setup.backlog, 0, backlogOf(text));
    const log = this.#logs.get(id) ?? { id, task, pages: new LogPages(), outcome: RUNNING, size: 0, sentAt: 0 };
    this.#logs.set(id, log);
    if (omittedBytes) log.pages.skip(omittedBytes);
    log.pages.append(text);
    this.#update(log);
    if (this.#unsentBytes > MAX_UNSENT_BYTES || this.#logs.size > MAX_LOGS) this.#evict();
  }

  /** Records that a handler has returned, so that no more text follows, and whether it has completed its task. */
  end(id: number, isCompleted: boolean): void {
    const log = this.#logs.get(id);
    if (!log) return;
    log.outcome = isCompleted ? COMPLETED : FAILED;
    const isUnwanted = isCompleted && !this.#setup.keepsAll;
    log.needsDiscard = isUnwanted && log.sentAt > 0;
    if (isUnwanted) log.pages.dropText();
    if (isUnwanted && !log.sentAt) this.#forget(log);
    else this.#update(log);
    if (!isCompleted) this.sendSoon(id);
  }

  /** Sends the log of an attempt that has failed without waiting for the interval. */
  sendSoon(id: number): void {
    if (!this.#logs.has(id)) return;
    this.#urgent.add(id);
    this.#soon ??= setTimeout(async () => {
      await this.#sending;
      const logs = [...this.#urgent].flatMap((each) => this.#logs.get(each) ?? []);
      this.#urgent.clear();
      this.#soon = undefined;
      if (this.#isAccepted) void this.#send(logs);
    }, AFTER_FAILURE_MS);
  }

  /** Sends the remaining pages, for at most a second. */
  async flush(): Promise<void> {
    await Promise.race([Promise.resolve(this.#sending).then(() => this.#send()), sleep(EXIT_MS)]);
  }

  #update(log: Log): void {
    if (!this.#logs.has(log.id)) return;
    const size = log.pages.unsentBytes;
    this.#unsentBytes += size - log.size;
    log.size = size;
    if (log.outcome !== RUNNING && !log.needsDiscard && log.pages.unsent.length === 0) this.#forget(log);
  }

  #forget(log: Log): void {
    if (this.#logs.delete(log.id)) this.#unsentBytes -= log.size;
  }

  /** Frees an eighth, so that few writes pay for the sort. */
  #evict(): void {
    const rank = ({ outcome }: Log) => Number(outcome !== COMPLETED);
    for (const log of [...this.#logs.values()].sort((a, b) => rank(a) - rank(b))) {
      if (this.#logs.size > (MAX_LOGS * 7) / 8 && log.outcome !== RUNNING) this.#forget(log);
      else if (this.#unsentBytes > (MAX_UNSENT_BYTES * 7) / 8 && log.size > 0) {
        log.pages.dropText();
        this.#update(log);
      }
    }
  }

  #send(logs: Iterable<Log> = this.#logs.values()): Promise<void> {
    this.#sending ??= this.#sendEach([...logs]).finally(() => {
      this.#sending = undefined;
    });
    return this.#sending;
  }

  /** Sends each log once. One that has just been sent goes last, so that a flood doesn't starve the others. */
  async #sendEach(logs: Log[]): Promise<void> {
    let [writes, size] = [[] as Write[], 0];
    const rank = ({ isRejected, outcome }: Log) => (isRejected ? COMPLETED + 1 : outcome);
    for (const log of logs.sort((a, b) => rank(a) - rank(b) || a.sentAt - b.sentAt || a.size - b.size)) {
      // One log may be the reason for a rejection, as behind a firewall that inspects the text.
      if (log.isRejected && writes.length > 0) {
        if (!(await this.#call(writes))) return;
        [writes, size] = [[], 0];
      }
      for (const write of this.#logs.has(log.id) ? writesOf(log) : []) {
        log.sentAt = now();
        size += Buffer.byteLength(write.json) + 1;
        if (writes.push(write) < MAX_WRITES && size < FULL_CALL_BYTES) continue;
        if (!(await this.#call(writes))) return;
        [writes, size] = [[], 0];
      }
    }
    if (writes.length > 0) await this.#call(writes);
  }

  /** Returns whether the server has stored everything. */
  async #call(writes: Write[]): Promise<boolean> {
    const body = `{"writes":[${writes.map(({ json }) => json)}]}`;
    const options = { shown: this.#nodes.token.header(), limitMs: CALL_MS };
    const answer = await this.#nodes.tryOnce(this.#nodes.preferred, "WriteTaskLogs", body, options);
    if (answer instanceof CorndogsError) {
      this.#report(answer);
      if (!isRetryable(answer.code)) for (const { log } of writes) log.isRejected = true;
      this.#isAccepted = false;
      return false;
    }
    const dropped = new Set((answer as { dropped?: number[] }).dropped);
    for (const { log, page, bytes } of writes.filter((_, index) => !dropped.has(index))) {
      if (page) page.storedBytes = bytes;
      else this.#forget(log);
      log.isRejected = false;
      log.pages.freeStored();
      this.#update(log);
    }
    this.#isAccepted = dropped.size === 0;
    return this.#isAccepted;
  }

  #report({ message }: CorndogsError): void {
    if (now() < this.#remindAt) return;
    this.#remindAt = now() + REMIND_MS;
    this.#log.warn(`cannot send task logs; retrying: ${message}`);
  }
}

function writesOf(log: Log): Write[] {
  if (log.needsDiscard) return [{ log, bytes: 0, json: JSON.stringify({ ...log.task, discard: true }) }];
  return log.pages.unsent.map((page) => {
    const json = JSON.stringify({ ...log.task, page: page.page, offset: page.offset, text: page.text });
    return { log, page, bytes: page.bytes, json };
  });
}

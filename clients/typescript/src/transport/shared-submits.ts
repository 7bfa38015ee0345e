/** Combines the first tries of concurrent submits into `SubmitEach` calls. */

import { onAbort, type Semaphore } from "../abort.js";
import { CorndogsError, isRetryable } from "../errors.js";
import { rejectionOf } from "../http.js";
import type * as wire from "../wire.js";

const MAX_SUBMITS = 100;
/** Fewer submits are not split, since a message costs as much as about ten of them. */
const MIN_SUBMITS_TO_SPLIT = 32;
/** In characters of JSON. Even at three bytes each, a message stays below nginx's limit of 1 MiB. */
const MAX_MESSAGE_LENGTH = 256 << 10;
const MAX_SUBMIT_LENGTH = 64 << 10;
const SHARE_AGAIN_MS = 300_000;

/** A call, in the form in which each of its tries is sent. */
export interface EncodedCall {
  method: string;
  body: string;
  key?: string;
  placeholder?: string;
  waitMs: number;
  /** When retries end, on the clock of `performance.now`. */
  end: number;
  signal?: AbortSignal;
}

/** The outcome of one try. */
export interface Tried {
  node: number;
  /** The value of `authorization`. */
  shown: string | undefined;
  /** The response, or a {@link CorndogsError}. */
  answer: object;
}

interface Waiting {
  call: EncodedCall;
  payload: string | undefined;
  settle(tried: Tried | undefined): void;
}

export class SharedSubmits {
  readonly #sockets: Semaphore;
  readonly #send: (call: EncodedCall) => Promise<Tried>;
  readonly #waiting = new Set<Waiting>();
  /** Whether a flush is scheduled or waiting for a socket, and will therefore see new submits. */
  #isFlushing = false;
  /** Set while a flush waits for the end of this turn of the event loop. */
  #deferred: (() => void) | undefined;
  #inFlight = 0;
  #shareFrom = 0;

  constructor(sockets: Semaphore, send: (call: EncodedCall) => Promise<Tried>) {
    this.#sockets = sockets;
    this.#send = send;
  }

  /** A unique key or a uuid may select an existing task, whose payload `SubmitEach` doesn't return. */
  accepts({ body }: EncodedCall, { uniqueKey, uuid }: wire.Submit): boolean {
    return !uniqueKey && !uuid && body.length <= MAX_SUBMIT_LENGTH && performance.now() >= this.#shareFrom;
  }

  /** Makes the first try. Returns `undefined` if the outcome says nothing about this submit, which must be sent alone. */
  add(call: EncodedCall, { payload }: wire.Submit): Promise<Tried | undefined> {
    return new Promise((resolve, reject) => {
      const stopListening = onAbort(call.signal, () => {
        this.#waiting.delete(waiting);
        stopListening();
        reject(call.signal?.reason);
      });
      const settle = (tried: Tried | undefined) => {
        stopListening();
        resolve(tried);
      };
      const waiting = { call, payload, settle };
      this.#waiting.add(waiting);
      this.#flushSoon();
    });
  }

  /** While other submits are in flight, those of a whole turn are collected, such as from a web server's requests. */
  #flushSoon(): void {
    if (this.#isFlushing) return;
    this.#isFlushing = true;
    if (this.#inFlight === 0) {
      void Promise.resolve().then(() => this.#flush());
      return;
    }
    this.#deferred = () => this.#flush();
    setImmediate(() => this.#resume());
  }

  #resume(): void {
    const deferred = this.#deferred;
    this.#deferred = undefined;
    deferred?.();
  }

  /** Takes the submits only once a socket is free, so that those canceled meanwhile are not sent. */
  #flush(): void {
    void this.#sockets.run(async () => {
      const message = this.#take();
      this.#isFlushing = this.#waiting.size > 0;
      // The next message must follow this one, and not grow the stack.
      if (this.#isFlushing) void Promise.resolve().then(() => this.#flush());
      if (message.length === 0) return;
      this.#inFlight++;
      // Each submit meets an error such as an unreadable token file again, on its own.
      const outcomes = await this.#try(message).catch(() => []);
      this.#inFlight--;
      // With fake timers, `setImmediate` never fires.
      this.#resume();
      for (const [index, { settle }] of message.entries()) settle(outcomes[index]);
    });
  }

  #take(): Waiting[] {
    const message: Waiting[] = [];
    const most = this.#messageSize();
    let length = 0;
    for (const waiting of this.#waiting) {
      length += waiting.call.body.length;
      if (message.length === most || length > MAX_MESSAGE_LENGTH) break;
      message.push(waiting);
      this.#waiting.delete(waiting);
    }
    return message;
  }

  /** With all callers in one message, the client and the server would take turns. With two, they work at the same time. */
  #messageSize(): number {
    const { size } = this.#waiting;
    const isSplit = this.#inFlight === 0 && size >= MIN_SUBMITS_TO_SPLIT && size <= MAX_SUBMITS;
    return isSplit ? Math.ceil(size / 2) : MAX_SUBMITS;
  }

  async #try(message: Waiting[]): Promise<(Tried | undefined)[]> {
    const { call: first } = message[0] as Waiting;
    if (message.length === 1) return [await this.#send(first)];
    const submits = message.map(({ call }) => `{"task":${call.body},"key":${JSON.stringify(call.key)}}`);
    const tried = await this.#send({
      method: "SubmitEach",
      body: `{"submits":[${submits.join(",")}]}`,
      waitMs: 0,
      end: first.end,
    });
    const { answer } = tried;
    if (answer instanceof CorndogsError) {
      // A gateway that allows only known paths responds with 403.
      if (["unimplemented", "permission_denied"].includes(answer.code)) this.#shareFrom = performance.now() + SHARE_AGAIN_MS;
      return isRetryable(answer.code) ? message.map(() => tried) : [];
    }
    const { results } = answer as { results?: wire.SubmitResult[] };
    if (results?.length !== message.length) return [];
    return results.map((result, index) => {
      const answer = responseOf(result, message[index]?.payload);
      return answer && { node: tried.node, shown: tried.shown, answer };
    });
  }
}

/** Returns what `SubmitTask` would have responded. */
function responseOf(result: wire.SubmitResult, payload: string | undefined): object | undefined {
  if (result.code) return rejectionOf(result);
  if (result.task) result.task.payload = payload;
  return result.task && result;
}

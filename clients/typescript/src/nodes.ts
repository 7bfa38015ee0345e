/** Retries and failover: tries a call on each node in turn until one responds. */

import { onAbort, Semaphore, sleep } from "./abort.js";
import { CorndogsError, describe, errorOf, isRetryable } from "./errors.js";
import { type Exchange, errorOfResponse, type HttpResponse, objectIn, type Post, retryDelayOf } from "./http.js";
import type { Logger } from "./log.js";
import { hasSockets } from "./platform.js";
import type { Settings } from "./settings.js";
import { Token } from "./token.js";
import { type EncodedCall, SharedSubmits, type Tried } from "./transport/shared-submits.js";
import { timeOrderedUuid } from "./uuid.js";
import type * as wire from "./wire.js";

/** Options for all calls. */
export interface CallOptions {
  /** Aborts the call with the signal's reason. A write may still have taken effect. */
  signal?: AbortSignal;
}

/** Options for calls that write. */
export interface ChangeOptions extends CallOptions {
  /**
   * Calls with the same key take effect only once within 10 minutes, even if another process repeats them. The client's
   * own retries don't require you to set one.
   */
  idempotencyKey?: string;
}

export interface Policy extends ChangeOptions {
  /** How long the server may wait before it responds (long polling). */
  waitMs?: number;
  /** The caller repeats this long poll until its condition holds, so it may return early. */
  isRepeated?: boolean;
  /** The call is a submit whose first try may share a message with others. */
  mayShare?: boolean;
  /** The value that the server may return instead of a submitted payload. */
  placeholder?: string;
  /** The caller handles `disk_full` itself. */
  failsIfDiskFull?: boolean;
  /** Called before each retry. */
  onRetry?: () => void;
}

/** The target of calls: a cluster, or a substitute in tests. */
export interface Caller {
  call<Response>(method: string, request: object, policy?: Policy): Promise<Response>;
}

/** Long polls and other calls each get this many sockets, so that waiting for results never delays a submit. */
const MAX_SOCKETS = 64;
const POLL_MS = 1000;
const MULTIPLEX_AGAIN_MS = 30_000;
const FIRST_PAUSE_MS = 20;
const MAX_PAUSE_MS = 1000;
/** How long an outage must last before it is logged: longer than an election takes. */
const NEWS_MS = 2000;
const REMIND_MS = 300_000;

/** Whether the server rejected this client or its request. */
export function isRejection(code: string): boolean {
  return ["invalid_argument", "permission_denied", "unauthenticated"].includes(code);
}

/** Whether a rejection ends a worker that is starting. An unknown token doesn't: the server may learn it later. */
export function isFatalAtStart(code: string): boolean {
  return isRejection(code) && code !== "unauthenticated";
}

export function pathOf(method: string): string {
  return `/corndogs.v1alpha1.${/Schedules?$/.test(method) ? "ScheduleService" : "CorndogsService"}/${encodeURIComponent(method)}`;
}

/** The nodes of a cluster. */
export class Nodes implements Caller {
  readonly settings: Settings;
  readonly token: Token;
  /** Sent with every request. */
  readonly headers: Record<string, string>;
  readonly #multiplexed: Post | undefined;
  readonly #maxSockets = hasSockets() ? MAX_SOCKETS : Infinity;
  readonly #sockets = new Semaphore(this.#maxSockets);
  readonly #submits: SharedSubmits | undefined;
  readonly #post: Post;
  readonly #log: Logger;
  readonly #tryMs: number;
  #longPolls = 0;
  #multiplexFrom = 0;
  #preferred: number;
  #responses = 0;
  /** The tries on the preferred node that callers have aborted since its last response. */
  #abortedTries = 0;
  #silentSince: number | undefined;
  #saidAt: number | undefined;

  constructor(
    settings: Settings,
    post: Post,
    log: Logger,
    extras: { headers?: Record<string, string>; multiplexed?: Post; sharesSubmits?: boolean } = {},
  ) {
    this.headers = extras.headers ?? {};
    this.#multiplexed = extras.multiplexed;
    this.#submits = extras.sharesSubmits ? new SharedSubmits(this.#sockets, (call) => this.#send(call)) : undefined;
    this.settings = settings;
    this.token = new Token(settings, log);
    this.#post = post;
    this.#log = log;
    this.#tryMs = Math.min(settings.tryTimeoutMs, settings.retryForMs / 3);
    this.#preferred = Math.floor(Math.random() * settings.addresses.length);
  }

  /** The index of the node that is tried first: the last one that responded. */
  get preferred(): number {
    return this.#preferred;
  }

  origin(node: number): string {
    return `${this.settings.tls ? "https" : "http"}://${this.settings.addresses[node]}`;
  }

  call<Response>(method: string, request: object, policy: Policy = {}): Promise<Response> {
    return policy.isRepeated ? this.#poll(method, request, policy) : this.#retry(method, request, policy);
  }

  async #poll<Response>(method: string, request: object, policy: Policy): Promise<Response> {
    if (this.#longPolls >= this.#maxSockets) return this.#pollWithoutSocket(method, request, policy);
    this.#longPolls++;
    try {
      return await this.#retry(method, request, policy);
    } finally {
      this.#longPolls--;
    }
  }

  /** Waits over HTTP/2. If that fails, as behind an HTTP/1.1 proxy, sleeps and then asks without waiting. */
  async #pollWithoutSocket<Response>(method: string, request: object, { signal, waitMs = 0 }: Policy): Promise<Response> {
    signal?.throwIfAborted();
    let pauseMs = POLL_MS;
    if (this.#multiplexed && performance.now() >= this.#multiplexFrom) {
      const options = {
        post: this.#multiplexed,
        shown: this.token.header(),
        limitMs: this.#tryMs + waitMs,
        signal,
      };
      const answer = await this.tryOnce(this.#preferred, method, JSON.stringify(request), options);
      if (!(answer instanceof CorndogsError)) return answer as Response;
      signal?.throwIfAborted();
      if (!isRejection(answer.code)) this.#multiplexFrom = performance.now() + MULTIPLEX_AGAIN_MS;
      pauseMs = retryDelayOf(answer) ?? pauseMs;
    }
    await sleep(pauseMs + Math.random() * POLL_MS, signal);
    return this.#retry(method, { ...request, waitMs: 0 }, { signal });
  }

  async #retry<Response>(method: string, request: object, policy: Policy): Promise<Response> {
    const { signal, placeholder, waitMs = 0 } = policy;
    const body = JSON.stringify(request);
    const key = /^(Get(?!Next)|List)/.test(method) ? undefined : (policy.idempotencyKey ?? timeOrderedUuid());
    if (key !== undefined && !/^[!-~]([ -~]*[!-~])?$/.test(key)) throw new TypeError("idempotencyKey: must be printable ASCII");
    const began = performance.now();
    const end = began + this.settings.retryForMs + waitMs;
    const call = { method, body, key, placeholder, waitMs, end, signal };
    for (let tries = 1; ; tries++) {
      signal?.throwIfAborted();
      const submit = tries === 1 && policy.mayShare ? (request as wire.Submit) : undefined;
      const { node, shown, answer } = await this.#try(call, submit);
      const isError = answer instanceof CorndogsError;
      if (!isError || !this.#mayRetry(answer, shown, policy)) {
        this.answered(node);
        if (isError) throw answer;
        return answer as Response;
      }
      signal?.throwIfAborted();
      const pauseMs = this.failed(node, answer, tries);
      if (performance.now() + pauseMs >= end) {
        const time = `${tries} tries in ${((performance.now() - began) / 1000).toFixed(1)} s`;
        const message = `cannot reach a server at ${this.settings.addresses.join(", ")} (${time}): ${answer.message}`;
        throw errorOf("unavailable", message, {
          cause: answer,
          reason: answer.code === "unavailable" ? answer.reason : undefined,
        });
      }
      await sleep(pauseMs, signal);
      policy.onRetry?.();
    }
  }

  #mayRetry({ code, reason }: CorndogsError, shown: string | undefined, { failsIfDiskFull }: Policy): boolean {
    if (code === "unauthenticated") return this.token.isNewerThan(shown);
    return isRetryable(code) && !(failsIfDiskFull && reason === "disk_full");
  }

  /** Makes one try. If `submit` is given, it may share a message. */
  async #try(call: EncodedCall, submit: wire.Submit | undefined): Promise<Tried> {
    const [node, responses] = [this.#preferred, this.#responses];
    try {
      const shared = submit && this.#submits?.accepts(call, submit) && (await this.#submits.add(call, submit));
      if (shared) return shared;
      call.signal?.throwIfAborted();
      return await (call.waitMs ? this.#send(call) : this.#sockets.run(() => this.#send(call), call.signal));
    } finally {
      // Callers with short deadlines would otherwise never leave a frozen node. A silent long poll is weaker evidence.
      const wasSilent = call.signal?.aborted && node === this.#preferred && responses === this.#responses;
      if (wasSilent && ++this.#abortedTries >= (call.waitMs ? 3 : 2)) this.#leave(node);
    }
  }

  #leave(node: number): void {
    if (this.#preferred !== node) return;
    this.#preferred = (node + 1) % this.settings.addresses.length;
    this.#abortedTries = 0;
  }

  /** Makes one try on the preferred node. */
  async #send({ method, body, key, placeholder, waitMs, end, signal }: EncodedCall): Promise<Tried> {
    const [node, shown] = [this.#preferred, this.token.header()];
    const limitMs = Math.min(this.#tryMs + waitMs, Math.max(end - performance.now(), 1));
    return { node, shown, answer: await this.tryOnce(node, method, body, { key, placeholder, shown, limitMs, signal }) };
  }

  /** Makes one try on one node. Returns its response, or the error. */
  async tryOnce(
    node: number,
    method: string,
    body: string,
    { key, placeholder, shown, limitMs, signal, post = this.#post }: Try,
  ): Promise<object> {
    const headers: Record<string, string> = {
      "content-type": "application/json",
      "connect-timeout-ms": String(Math.ceil(limitMs)),
      ...this.headers,
    };
    if (key) headers["idempotency-key"] = key;
    if (placeholder) headers["corndogs-payload-placeholder"] = placeholder;
    if (shown) headers.authorization = shown;
    let exchange: Exchange | undefined;
    let isAborted = false;
    const abort = () => {
      isAborted = true;
      exchange?.cancel();
    };
    const timer = setTimeout(abort, limitMs);
    const stopListening = onAbort(signal, abort);
    let answer: HttpResponse;
    try {
      exchange = post(this.origin(node), pathOf(method), headers, body);
      answer = await exchange.response;
    } catch (cause) {
      if (isAborted) return errorOf("deadline_exceeded", "the node did not respond in time");
      return errorOf("unavailable", describe((cause as Error | undefined)?.cause ?? cause), { cause });
    } finally {
      clearTimeout(timer);
      stopListening();
    }
    return (answer.status === 200 && objectIn(answer.body)) || errorOfResponse(answer);
  }

  /** Records that a node responded. */
  answered(node: number): void {
    if (this.#saidAt !== undefined) this.#log.info(`the server at ${this.settings.addresses[node]} is reachable again`);
    this.#silentSince = this.#saidAt = undefined;
    if (node !== this.#preferred) return;
    this.#responses++;
    this.#abortedTries = 0;
  }

  /** Records that a node failed, and fails over to the next one. Returns the delay before the next try. */
  failed(node: number, why: CorndogsError, tries: number): number {
    const { addresses } = this.settings;
    this.#leave(node);
    const now = performance.now();
    this.#silentSince ??= now;
    if (now - this.#silentSince >= NEWS_MS && now - (this.#saidAt ?? -Infinity) >= REMIND_MS) {
      this.#saidAt = now;
      const at = addresses.join(", ");
      let what = `cannot reach a server at ${at} (start one with \`corndogs run\`)`;
      let hint = "";
      if (isRejection(why.code)) what = `the server at ${at} rejected this client`;
      else if (why.reason === "disk_full") what = `the server at ${at} lacks disk space or memory`;
      else if (retryDelayOf(why)) what = `the gateway at ${at} is throttling requests`;
      else hint = " (if it is running, check the TLS settings)";
      this.#log.warn(`${what}; retrying: ${why.message}${hint}`);
    }
    return (retryDelayOf(why) ?? 0) + Math.random() * Math.min(FIRST_PAUSE_MS * 2 ** (tries - 1), MAX_PAUSE_MS);
  }
}

interface Try {
  post?: Post;
  key?: string;
  placeholder?: string;
  /** The value of `authorization`. */
  shown?: string;
  limitMs: number;
  signal?: AbortSignal;
}

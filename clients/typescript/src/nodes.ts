/** One call, tried at one node after another until one answers. */

import { CorndogsError, describe, errorOf } from "./errors.js";
import { type Answer, objectIn, type Post, refusalOf } from "./http.js";
import type { Logger } from "./log.js";
import type { Settings } from "./settings.js";
import { Token } from "./token.js";
import { onAbort, sleep } from "./waiting.js";

/** What all calls take. */
export interface CallOptions {
  /** Ends the call with the signal's reason. A change may have been made all the same. */
  signal?: AbortSignal;
}

/** What calls take that change something. */
export interface ChangeOptions extends CallOptions {
  /** Calls with the same key are done once within 10 minutes, also if another process repeats them. Retries need none. */
  idempotencyKey?: string;
}

export interface Policy extends ChangeOptions {
  /** How long the server may wait before it answers. */
  waitMs?: number;
  /** Called before each try but the first. */
  onRetry?: () => void;
}

/** Whoever answers calls: a cluster, or what stands in for it in tests. */
export interface Caller {
  call<Response>(method: string, request: object, policy?: Policy): Promise<Response>;
}

const FIRST_PAUSE_MS = 20;
const LONGEST_PAUSE_MS = 1000;
/** Longer than an election takes. */
const NEWS_MS = 2000;
const REMIND_MS = 300_000;

/** Whether another node may do better. */
export function isPassing(code: string): boolean {
  return ["unavailable", "unknown", "deadline_exceeded", "canceled"].includes(code);
}

/** Whether the server doesn't want this program, or what it asks for. */
export function isRefusal(code: string): boolean {
  return ["invalid_argument", "permission_denied", "unauthenticated"].includes(code);
}

export function pathOf(method: string): string {
  return `/corndogs.v1alpha1.${/Schedules?$/.test(method) ? "ScheduleService" : "CorndogsService"}/${method}`;
}

/** The nodes of a cluster. */
export class Nodes implements Caller {
  readonly settings: Settings;
  readonly token: Token;
  readonly #post: Post;
  readonly #log: Logger;
  #preferred: number;
  #silentSince: number | undefined;
  #saidAt: number | undefined;

  constructor(settings: Settings, post: Post, log: Logger) {
    this.settings = settings;
    this.token = new Token(settings, log);
    this.#post = post;
    this.#log = log;
    this.#preferred = Math.floor(Math.random() * settings.addresses.length);
  }

  /** The number of the node that is asked first: the last that has answered. */
  get preferred(): number {
    return this.#preferred;
  }

  origin(node: number): string {
    return `${this.settings.tls ? "https" : "http"}://${this.settings.addresses[node]}`;
  }

  async call<Response>(method: string, request: object, policy: Policy = {}): Promise<Response> {
    const { signal, waitMs = 0 } = policy;
    const body = JSON.stringify(request);
    const key = /^(Get(?!Next)|List)/.test(method) ? undefined : (policy.idempotencyKey ?? crypto.randomUUID());
    if (key !== undefined && !/^[!-~]([ -~]*[!-~])?$/.test(key)) throw new TypeError("idempotencyKey: must be printable ASCII");
    const began = performance.now();
    const end = began + this.settings.retryForMs + waitMs;
    for (let tries = 1; ; tries++) {
      signal?.throwIfAborted();
      const node = this.#preferred;
      const shown = this.token.header();
      const limitMs = Math.min(this.settings.tryTimeoutMs + waitMs, Math.max(end - performance.now(), 1));
      const answer = await this.tryOnce(node, method, body, { key, shown, limitMs, signal });
      const isError = answer instanceof CorndogsError;
      if (!isError || !(isPassing(answer.code) || (answer.code === "unauthenticated" && this.token.isNewerThan(shown)))) {
        this.answered(node);
        if (isError) throw answer;
        return answer as Response;
      }
      signal?.throwIfAborted();
      const pauseMs = this.failed(node, answer, tries);
      if (performance.now() + pauseMs >= end) {
        const time = `${tries} tries in ${((performance.now() - began) / 1000).toFixed(1)} s`;
        const message = `no server answers at ${this.settings.addresses.join(", ")} (${time}): ${answer.message}`;
        throw errorOf("unavailable", message, { cause: answer });
      }
      await sleep(pauseMs, signal);
      policy.onRetry?.();
    }
  }

  /** Asks one node. Returns its response, or the error. */
  async tryOnce(node: number, method: string, body: string, { key, shown, limitMs, signal }: Try): Promise<object> {
    const headers: Record<string, string> = {
      "content-type": "application/json",
      "connect-timeout-ms": String(Math.ceil(limitMs)),
      ...(key && { "idempotency-key": key }),
      ...(shown && { authorization: shown }),
    };
    const ending = new AbortController();
    const abort = () => ending.abort();
    const timer = setTimeout(abort, limitMs);
    const stopListening = onAbort(signal, abort);
    let answer: Answer;
    try {
      answer = await this.#post(this.origin(node) + pathOf(method), headers, body, ending.signal);
    } catch (cause) {
      if (ending.signal.aborted) return errorOf("deadline_exceeded", "the node did not answer in time");
      return errorOf("unavailable", describe((cause as Error | undefined)?.cause ?? cause), { cause });
    } finally {
      clearTimeout(timer);
      stopListening();
    }
    return (answer.status === 200 && objectIn(answer.body)) || refusalOf(answer);
  }

  /** A node has served. */
  answered(node: number): void {
    if (this.#saidAt !== undefined) this.#log.info(`the server at ${this.settings.addresses[node]} answers again`);
    this.#silentSince = this.#saidAt = undefined;
  }

  /** A node has not served, so the next one is asked first. Returns how long to wait before that. */
  failed(node: number, why: CorndogsError, tries: number): number {
    const { addresses } = this.settings;
    if (this.#preferred === node) this.#preferred = (node + 1) % addresses.length;
    const now = performance.now();
    this.#silentSince ??= now;
    if (now - this.#silentSince >= NEWS_MS && now - (this.#saidAt ?? -Infinity) >= REMIND_MS) {
      this.#saidAt = now;
      const at = addresses.join(", ");
      const what = isRefusal(why.code)
        ? `the server at ${at} refuses this program`
        : `no server answers at ${at}; \`corndogs run\` starts one`;
      this.#log.warn(`${what}. Tries go on: ${why.message}`);
    }
    return Math.random() * Math.min(FIRST_PAUSE_MS * 2 ** (tries - 1), LONGEST_PAUSE_MS);
  }
}

interface Try {
  key?: string;
  /** The value of `authorization`. */
  shown?: string;
  limitMs: number;
  signal?: AbortSignal;
}

/**
 * The worker's stream: it receives tasks, and sends outcomes and lease extensions.
 *
 * A broken stream is reopened, on another node if there is one. The session name stays the same, so the server knows
 * which tasks this worker holds. Unacknowledged operations are resent; each specifies its attempt, so it is applied
 * only once.
 */

import { randomUUID } from "node:crypto";
import { sleep } from "../abort.js";
import { CODES, CorndogsError, errorOf, isRetryable } from "../errors.js";
import { retryDelayOf } from "../http.js";
import { isFatalAtStart, isRejection, type Nodes } from "../nodes.js";
import { Channel, type WorkResponse } from "./channel.js";
import { now } from "./messages.js";
import { type Holder, Latch, type Operation, type Rejection } from "./transport.js";

/** An oversized message would end the stream and be resent indefinitely, so larger operations use unary calls. */
const MAX_OPERATIONS_LENGTH = 1 << 19;
const MAX_OPERATIONS = 1000;
const PROBE_MS = 2000;

/** Returned instead of a response if the operation must be sent as a unary call. */
export const BY_CALL = Symbol();

interface Pending extends Pick<Operation, "onAnswer"> {
  json: string;
  until: number;
  answer(refusal: Rejection | typeof BY_CALL): void;
}

export class Stream {
  /** Set during shutdown, once no more tasks are in transit. */
  readonly drained = new Latch();
  readonly #nodes: Nodes;
  readonly #holder: Holder;
  readonly #claim: object;
  readonly #session = randomUUID();
  readonly #unanswered = new Map<number, Pending>();
  #unsent: Pending[] = [];
  #channel: Channel | undefined;
  #lastId = 0;
  /** The number of tasks that the current channel has delivered, and the number requested from it. */
  #brought = 0;
  #credit = 0;
  #isDraining = false;
  #isFlushing = false;
  #isRunning = false;

  constructor(nodes: Nodes, holder: Holder, claim: object) {
    this.#nodes = nodes;
    this.#holder = holder;
    this.#claim = claim;
  }

  /**
   * Runs until it is clear that streams are unavailable, and returns the reason. Throws a rejection if the server has
   * never accepted the worker.
   */
  async run(served: Latch): Promise<CorndogsError> {
    this.#isRunning = true;
    try {
      return await this.#reconnectLoop(served);
    } finally {
      this.#isRunning = false;
      this.#fallBackToCalls();
    }
  }

  #fallBackToCalls(): void {
    for (const { answer } of this.#unanswered.values()) answer(BY_CALL);
    this.#unanswered.clear();
  }

  async #reconnectLoop(served: Latch): Promise<CorndogsError> {
    let [tries, callsOnly] = [0, 0];
    for (;;) {
      const [node, shown] = [this.#nodes.preferred, this.#nodes.token.header()];
      const channel = this.#open(node, shown, served);
      const why = await channel.ended;
      if (why.code === "unimplemented") return why;
      if (isFatalAtStart(why.code) && !served.isSet) throw why;
      // An operation that the server can't accept would end every stream, whereas a unary call fails in isolation.
      if (["invalid_argument", "resource_exhausted", "out_of_range"].includes(why.code)) this.#fallBackToCalls();
      const mayBeTheWay = !channel.isUnderstood && !isRejection(why.code) && !retryDelayOf(why);
      callsOnly = mayBeTheWay && (await this.#respondsToCalls(node, shown)) ? callsOnly + 1 : 0;
      // A single occurrence may be a node that started between the stream and the probe.
      if (callsOnly > this.#nodes.settings.addresses.length) return why;
      tries = channel.hasSpoken ? 1 : tries + 1;
      await sleep(this.#nodes.failed(node, why, tries));
    }
  }

  /** Whether unary calls succeed although the stream failed, as behind an HTTP/1.1 proxy. */
  async #respondsToCalls(node: number, shown: string | undefined): Promise<boolean> {
    const answer = await this.#nodes.tryOnce(node, "GetTaskStateCounts", "{}", { shown, limitMs: PROBE_MS });
    return !(answer instanceof CorndogsError && isRetryable(answer.code));
  }

  #open(node: number, token: string | undefined, served: Latch): Channel {
    const channel = new Channel(this.#nodes, node, token, (response) => {
      served.set();
      this.#nodes.answered(node);
      this.#onMessage(response, channel);
    });
    this.#channel = channel;
    this.#unsent = [...this.#unanswered.values()];
    this.#brought = 0;
    this.#credit = this.#holder.freeSlots();
    const hello = { claim: this.#claim, held: this.#holder.leases(), session: this.#session };
    this.#send({ hello, credit: this.#credit, drain: this.#isDraining });
    return channel;
  }

  #onMessage({ answers = [], lost = [], tasks = [], isDrained, isLeaving }: WorkResponse, channel: Channel): void {
    let leave = isLeaving ? "the node is shutting down" : undefined;
    for (const { id, code = 0, message = "", ...fields } of answers) {
      const name = CODES[code] ?? "internal";
      if (name === "unavailable" || name === "unknown") leave = message || name;
      else {
        if (!code) this.#unanswered.get(Number(id))?.onAnswer(fields);
        this.#unanswered.get(Number(id))?.answer(code ? errorOf(name, message) : undefined);
        this.#unanswered.delete(Number(id));
      }
    }
    for (const lease of lost) this.#holder.lose(lease);
    this.#brought += tasks.length;
    for (const task of tasks) this.#holder.take(task, false);
    if (isDrained) this.drained.set();
    if (leave) channel.end(errorOf("unavailable", leave));
  }

  /** Sends an operation, and waits for its response until the deadline `until`. */
  act({ kind, request, key, onAnswer }: Operation, until: number): Promise<Rejection | typeof BY_CALL> {
    return new Promise((answer) => {
      const id = ++this.#lastId;
      const pending = { json: JSON.stringify({ id, key, [kind]: request }), until, answer, onAnswer };
      if (!this.#isRunning || pending.json.length > MAX_OPERATIONS_LENGTH) return answer(BY_CALL);
      this.#unanswered.set(id, pending);
      this.#unsent.push(pending);
      this.flushSoon();
    });
  }

  /** Fails the operations whose deadline has passed. */
  look(): void {
    const time = now();
    for (const [id, { until, answer }] of this.#unanswered) {
      if (time < until) continue;
      this.#unanswered.delete(id);
      answer(errorOf("unavailable", "no response on the worker stream"));
    }
  }

  /** Asks the server to stop sending tasks. */
  drain(): void {
    this.#isDraining = true;
    this.#send({ drain: true });
  }

  /** Batches one turn of the event loop into one message: completions, and the credit for their slots. */
  flushSoon(): void {
    if (this.#isFlushing) return;
    this.#isFlushing = true;
    setImmediate(() => {
      this.#isFlushing = false;
      const wanted = this.#brought + this.#holder.freeSlots();
      const isMore = wanted > this.#credit;
      if (isMore) this.#credit = wanted;
      if (isMore || this.#unsent.length) this.#send({ credit: this.#credit });
    });
  }

  /** Sends these fields together with the queued operations, in as many messages as needed. */
  #send(fields: object): void {
    const unsent = this.#unsent;
    this.#unsent = [];
    if (!this.#channel?.isOpen) return;
    let [head, next] = [`${JSON.stringify(fields).slice(0, -1)},`, 0];
    do {
      const acts: string[] = [];
      for (let length = 0; next < unsent.length && length < MAX_OPERATIONS_LENGTH && acts.length < MAX_OPERATIONS; next++) {
        const { json } = unsent[next] as Pending;
        acts.push(json);
        length += json.length;
      }
      this.#channel.send(`${head}"acts":[${acts.join(",")}]}`);
      head = "{";
    } while (next < unsent.length);
  }
}

/**
 * The worker's stream: it receives tasks, and sends outcomes and lease extensions.
 *
 * A broken stream is reopened, on another node if there is one. The session name stays the same, so the server knows
 * which tasks this worker holds. Unacknowledged operations are resent; each specifies its attempt, so it is applied
 * only once.
 */

import { randomUUID } from "node:crypto";
import { Latch, sleep } from "../abort.js";
import { CorndogsError, errorOf, isRetryable } from "../errors.js";
import { rejectionOf, retryDelayOf } from "../http.js";
import { isFatalAtStart, isRejection, type Nodes } from "../nodes.js";
import type * as wire from "../wire.js";
import { Channel, type WorkResponse } from "./channel.js";
import type { AbandonedCounts, Setup } from "./messages.js";

/** An oversized message would end the stream and be resent indefinitely, so larger operations use unary calls. */
const MAX_OPERATIONS_LENGTH = 1 << 19;
const MAX_OPERATIONS = 1000;
const PROBE_MS = 2000;

/** The response to an operation. An error with the code `unavailable` means that it timed out, or that a disk is full. */
export type Reply = wire.Answer & { error?: CorndogsError };

/** The component that holds the received tasks. */
export interface Holder {
  /** Returns how many tasks to claim now, which is negative if the worker has too many. */
  capacity(prefetch: number): number;
  /** Returns the leases that the server may attribute to this worker. */
  held(): wire.Lease[];
  /** `isLate` means that the leases may have started long ago. Tasks beyond `credit` are automatically prefetched. */
  accept(tasks: wire.Task[], isLate: boolean, credit?: number): void;
  lose(lease: wire.LostLease): void;
}

export interface StreamOwner {
  readonly nodes: Nodes;
  readonly holder: Holder;
  /** Those of the current stream, or of the latest claim. */
  capabilities: readonly string[];
  readonly abandoned: AbandonedCounts;
  /** Whether the server has ever accepted the worker. */
  isAccepted: boolean;
  claim(): object;
}

interface Pending {
  operation: wire.Operation;
  until: number;
  resolve(reply: Reply | undefined): void;
}

export class Stream {
  readonly #owner: StreamOwner;
  readonly #nodes: Nodes;
  readonly #prefetch: number | "auto";
  readonly #leaseMs: number;
  readonly #drained = new Latch();
  readonly #session = randomUUID();
  readonly #unanswered = new Map<number, Pending>();
  /** Attempts whose handlers may still be running, until the server reports their leases as lost. */
  readonly #abandoned = new Map<string, wire.Lease>();
  #unsent: number[] = [];
  #channel: Channel | undefined;
  #lastId = 0;
  /** The number of tasks that the current channel has delivered, and the number requested from it. */
  #brought = 0;
  #credit = 0;
  /** What the current channel has reported, in its header or since. */
  #sentCounts: AbandonedCounts | undefined;
  #isClosed = false;
  #isDraining = false;
  #isFlushing = false;
  #isRunning = false;

  constructor(owner: StreamOwner, { prefetch, leaseS }: Setup) {
    this.#owner = owner;
    this.#nodes = owner.nodes;
    this.#prefetch = prefetch;
    this.#leaseMs = leaseS * 1000;
  }

  /**
   * Runs until it is clear that streams are unavailable, and returns the reason. Throws a rejection if the server has
   * never accepted the worker. Returns nothing once it is closed.
   */
  async run(): Promise<CorndogsError | undefined> {
    this.#isRunning = true;
    try {
      return await this.#reconnectLoop();
    } finally {
      this.#isRunning = false;
      this.#fallBackToCalls();
    }
  }

  /** False while the worker polls. */
  get isRunning(): boolean {
    return this.#isRunning;
  }

  #fallBackToCalls(): void {
    for (const id of this.#unanswered.keys()) this.#settle(id, undefined);
  }

  #settle(id: number, reply: Reply | undefined): void {
    this.#unanswered.get(id)?.resolve(reply);
    this.#unanswered.delete(id);
  }

  async #reconnectLoop(): Promise<CorndogsError | undefined> {
    let [tries, callsOnly] = [0, 0];
    while (!this.#isClosed) {
      const [node, shown] = [this.#nodes.preferred, this.#nodes.token.header()];
      const channel = this.#open(node, shown);
      const why = await channel.ended;
      if (this.#isClosed) break;
      if (why.code === "unimplemented") return why;
      // A gateway may consider only streams invalid.
      const isRejected = isRejection(why.code) && !(why.reason === "gateway" && why.code === "invalid_argument");
      if (isRejected && isFatalAtStart(why.code) && !this.#owner.isAccepted) throw why;
      // An operation that the server can't accept would end every stream, whereas a unary call fails in isolation.
      if (["invalid_argument", "resource_exhausted", "out_of_range"].includes(why.code)) this.#fallBackToCalls();
      const mayBeTheWay = !channel.isUnderstood && !isRejected && !retryDelayOf(why);
      callsOnly = mayBeTheWay && (await this.#respondsToCalls(node, shown)) ? callsOnly + 1 : 0;
      // A single occurrence may be a node that started between the stream and the probe.
      if (callsOnly > this.#nodes.settings.addresses.length) return why;
      tries = channel.hasSpoken ? 1 : tries + 1;
      await sleep(this.#nodes.failed(node, why, tries));
    }
    return undefined;
  }

  /** Whether unary calls succeed although the stream failed, as behind an HTTP/1.1 proxy. */
  async #respondsToCalls(node: number, shown: string | undefined): Promise<boolean> {
    const answer = await this.#nodes.tryOnce(node, "GetTaskStateCounts", "{}", { shown, limitMs: PROBE_MS });
    return !(answer instanceof CorndogsError && isRetryable(answer.code));
  }

  #open(node: number, authorization: string | undefined): Channel {
    const headers = { authorization, "corndogs-prefetch": this.#prefetch || undefined };
    this.#channel = new Channel(this.#nodes, node, headers, this.#leaseMs, (response) => {
      this.#owner.isAccepted = true;
      this.#nodes.answered(node);
      this.#onMessage(response);
    });
    this.#unsent = [...this.#unanswered.keys()];
    this.#sentCounts = this.#owner.abandoned;
    this.#brought = 0;
    this.#credit = Math.max(this.#capacity(), 0);
    const held = [...this.#abandoned.values(), ...this.#owner.holder.held()];
    const hello = { claim: this.#owner.claim(), held, session: this.#session };
    this.#send({ hello, credit: this.#credit, drain: this.#isDraining });
    return this.#channel;
  }

  #capacity(): number {
    return this.#owner.holder.capacity(this.#prefetch === "auto" ? 0 : this.#prefetch);
  }

  #onMessage({ answers = [], lost = [], tasks = [], capabilities, isDrained, isLeaving }: WorkResponse): void {
    if (capabilities) this.#owner.capabilities = capabilities;
    // This only resolves promises, so a rejected heartbeat takes effect after `lost` has supplied the reason.
    for (const answer of answers) {
      const error = answer.code ? rejectionOf(answer) : undefined;
      if (error && ["unavailable", "unknown"].includes(error.code) && error.reason !== "disk_full") this.reconnect(error.message);
      else this.#settle(Number(answer.id), error ? { error } : answer);
    }
    for (const lease of lost) {
      this.#abandoned.delete(`${lease.uuid}/${lease.attempt}`);
      this.#owner.holder.lose(lease);
    }
    const credit = this.#prefetch === "auto" ? this.#credit - this.#brought : Infinity;
    this.#brought += tasks.length;
    const isLate = Boolean(this.#channel?.isLate && tasks.some((task) => task.reportsHandler));
    if (tasks.length > 0) this.#owner.holder.accept(tasks, isLate, credit);
    if (isDrained) this.#drained.set();
    if (isLeaving) this.reconnect("the node is shutting down");
  }

  /** Keeps the server from delivering this attempt again after a reconnect. */
  abandon({ uuid, attempt }: wire.Task): void {
    if (this.#isRunning) this.#abandoned.set(`${uuid}/${attempt}`, { uuid, attempt });
  }

  reconnect(why: string): void {
    this.#channel?.end(errorOf("unavailable", why));
  }

  /** Disconnects the worker. Further operations use unary calls. */
  close(): void {
    this.#isClosed = true;
    this.#channel?.end(errorOf("canceled", "the worker has stopped"));
  }

  /** Sends an operation, and waits for its response until `until`. Returns `undefined` if it needs a unary call. */
  act(operation: wire.Operation, until: number): Promise<Reply | undefined> {
    return new Promise((resolve) => {
      if (!this.#isRunning) return resolve(undefined);
      this.#unanswered.set(++this.#lastId, { operation, until, resolve });
      this.#unsent.push(this.#lastId);
      this.flushSoon();
    });
  }

  tick(time: number): void {
    for (const [id, { until }] of this.#unanswered) {
      if (time >= until) this.#settle(id, { error: errorOf("unavailable", "no response on the worker stream") });
    }
  }

  /** Asks the server to stop sending tasks. Resolves once no more are in transit. */
  drain(): Promise<void> {
    this.#isDraining = true;
    this.#send({ drain: true });
    return this.#drained.promise;
  }

  /** Batches one turn of the event loop into one message: completions, and the credit for their slots. */
  flushSoon(): void {
    if (this.#isFlushing) return;
    this.#isFlushing = true;
    setImmediate(() => {
      this.#isFlushing = false;
      const wanted = this.#brought + this.#capacity();
      const isMore = wanted > this.#credit;
      if (isMore) this.#credit = wanted;
      const abandoned = this.#takeChangedCounts();
      if (isMore || abandoned || this.#unsent.length) this.#send({ credit: this.#credit, abandoned });
    });
  }

  #takeChangedCounts(): AbandonedCounts | undefined {
    if (this.#sentCounts === this.#owner.abandoned) return undefined;
    this.#sentCounts = this.#owner.abandoned;
    return this.#sentCounts;
  }

  /** Sends these fields together with the queued operations, in as many messages as needed. */
  #send(fields: object): void {
    const ids = this.#unsent.splice(0);
    if (!this.#channel?.isOpen) return;
    const unsent = ids.map((id) => this.#encode(id)).filter((json) => json !== undefined);
    let [head, next] = [`${JSON.stringify(fields).slice(0, -1)},`, 0];
    do {
      const acts: string[] = [];
      for (let length = 0; next < unsent.length && length < MAX_OPERATIONS_LENGTH && acts.length < MAX_OPERATIONS; next++) {
        const json = unsent[next] as string;
        acts.push(json);
        length += json.length;
      }
      this.#channel.send(`${head}"acts":[${acts.join(",")}]}`);
      head = "{";
    } while (next < unsent.length);
  }

  /** Encodes an operation, unless it has its response or needs a unary call. */
  #encode(id: number): string | undefined {
    const operation = this.#unanswered.get(id)?.operation;
    if (!operation) return undefined;
    const json = JSON.stringify({ id, key: operation.key, [operation.kind]: operation.request });
    if (json.length <= MAX_OPERATIONS_LENGTH) return json;
    this.#settle(id, undefined);
    return undefined;
  }
}

/**
 * The worker's stream: tasks come over it, and their ends and extensions go back.
 *
 * It is opened again when it breaks, at another node if there is one. The session's name stays, so the server knows which tasks this worker
 * has. Acts without an answer are sent again: they name their attempt, so each is done once.
 */

import { randomUUID } from "node:crypto";
import { CorndogsError, errorOf } from "../errors.js";
import { isPassing, isRefusal, type Nodes } from "../nodes.js";
import { sleep } from "../waiting.js";
import { Channel, type WorkResponse } from "./channel.js";
import { now } from "./messages.js";
import { type Act, Flag, type Holder, type Refusal } from "./way.js";

/** By the numbers of gRPC. */
const CODES =
  `ok canceled unknown invalid_argument deadline_exceeded not_found already_exists permission_denied resource_exhausted
  failed_precondition aborted out_of_range unimplemented internal unavailable data_loss unauthenticated`.split(/\s+/);
/** A message that is too long would end the stream, and be sent again for ever. Longer acts go by calls. */
const LONGEST_ACTS = 1 << 19;
const MOST_ACTS = 1000;
const PROBE_MS = 2000;

/** In place of an answer: the act needs a call. */
export const BY_CALL = Symbol();

interface Pending {
  json: string;
  until: number;
  answer(refusal: Refusal | typeof BY_CALL): void;
}

export class Stream {
  /** No more tasks are on their way, since the worker stops. */
  readonly drained = new Flag();
  readonly #nodes: Nodes;
  readonly #holder: Holder;
  readonly #claim: object;
  readonly #session = randomUUID();
  readonly #unanswered = new Map<number, Pending>();
  #unsent: Pending[] = [];
  #channel: Channel | undefined;
  #lastId = 0;
  /** How many tasks the present channel has brought, and how many it was asked for. */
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

  /** Serves until it is clear that there are no streams, and returns why. Throws a refusal, unless the worker was served before. */
  async run(served: Flag): Promise<CorndogsError> {
    this.#isRunning = true;
    try {
      return await this.#openAgainAndAgain(served);
    } finally {
      this.#isRunning = false;
      this.#leaveToCalls();
    }
  }

  #leaveToCalls(): void {
    for (const { answer } of this.#unanswered.values()) answer(BY_CALL);
    this.#unanswered.clear();
  }

  async #openAgainAndAgain(served: Flag): Promise<CorndogsError> {
    let [tries, callsOnly, wasUnknown] = [0, 0, false];
    for (;;) {
      const [node, shown] = [this.#nodes.preferred, this.#nodes.token.header()];
      const channel = this.#open(node, shown, served);
      const why = await channel.ended;
      if (why.code === "unimplemented") return why;
      if (isRefusal(why.code) && !served.isSet) {
        // While its token is being replaced, a worker may show the old one: it tries once more.
        if (why.code !== "unauthenticated" || (!this.#nodes.token.isNewerThan(shown) && wasUnknown)) throw why;
        wasUnknown = true;
      }
      // An act that the server can't read would end each stream. In a call, it is refused alone.
      if (["invalid_argument", "resource_exhausted", "out_of_range"].includes(why.code)) this.#leaveToCalls();
      const mayBeTheWay = !channel.isUnderstood && !isRefusal(why.code);
      callsOnly = mayBeTheWay && (await this.#answersCalls(node, shown)) ? callsOnly + 1 : 0;
      // Once may be a node that came up between the two.
      if (callsOnly > this.#nodes.settings.addresses.length) return why;
      tries = channel.hasSpoken ? 1 : tries + 1;
      await sleep(this.#nodes.failed(node, why, tries));
    }
  }

  /** Whether calls get through where the stream did not, as behind a proxy for HTTP/1.1. */
  async #answersCalls(node: number, shown: string | undefined): Promise<boolean> {
    const answer = await this.#nodes.tryOnce(node, "GetTaskStateCounts", "{}", { shown, limitMs: PROBE_MS });
    return !(answer instanceof CorndogsError && isPassing(answer.code));
  }

  #open(node: number, token: string | undefined, served: Flag): Channel {
    const channel = new Channel(this.#nodes, node, token, (response) => {
      served.set();
      this.#nodes.answered(node);
      this.#hear(response, channel);
    });
    this.#channel = channel;
    this.#unsent = [...this.#unanswered.values()];
    this.#brought = 0;
    this.#credit = this.#holder.freeSlots();
    const hello = { claim: this.#claim, held: this.#holder.leases(), session: this.#session };
    this.#send({ hello, credit: this.#credit, drain: this.#isDraining });
    return channel;
  }

  #hear({ answers = [], lost = [], tasks = [], isDrained, isLeaving }: WorkResponse, channel: Channel): void {
    let leave = isLeaving ? "the node is leaving" : undefined;
    for (const { id, code = 0, message = "" } of answers) {
      const name = CODES[code] ?? "internal";
      if (name === "unavailable" || name === "unknown") leave = message || name;
      else {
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

  /** Does an act, and waits for its answer until then. */
  act({ kind, request, key }: Act, until: number): Promise<Refusal | typeof BY_CALL> {
    return new Promise((answer) => {
      const id = ++this.#lastId;
      const pending = { json: JSON.stringify({ id, key, [kind]: request }), until, answer };
      if (!this.#isRunning || pending.json.length > LONGEST_ACTS) return answer(BY_CALL);
      this.#unanswered.set(id, pending);
      this.#unsent.push(pending);
      this.flushSoon();
    });
  }

  /** Gives up acts whose time is over. */
  look(): void {
    const time = now();
    for (const [id, { until, answer }] of this.#unanswered) {
      if (time < until) continue;
      this.#unanswered.delete(id);
      answer(errorOf("unavailable", "no answer over the worker's stream"));
    }
  }

  /** Asks for no more tasks. */
  drain(): void {
    this.#isDraining = true;
    this.#send({ drain: true });
  }

  /** What happens in one turn of the event loop travels together: completions, and the credit for their slots. */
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

  /** Sends these fields with the acts that wait, in as many messages as they need. */
  #send(fields: object): void {
    const unsent = this.#unsent;
    this.#unsent = [];
    if (!this.#channel?.isOpen) return;
    let [head, next] = [`${JSON.stringify(fields).slice(0, -1)},`, 0];
    do {
      const acts: string[] = [];
      for (let length = 0; next < unsent.length && length < LONGEST_ACTS && acts.length < MOST_ACTS; next++) {
        const { json } = unsent[next] as Pending;
        acts.push(json);
        length += json.length;
      }
      this.#channel.send(`${head}"acts":[${acts.join(",")}]}`);
      head = "{";
    } while (next < unsent.length);
  }
}

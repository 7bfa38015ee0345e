/** Starts the link's offers in order, as slots become free. Only prefetched tasks have to wait. */

import { setImmediate } from "node:timers";
import type { Offer } from "../link/messages.js";

export class OfferQueue {
  readonly #concurrency: number;
  readonly #run: (offer: Offer) => Promise<void>;
  readonly #waiting = new Map<number, Offer>();
  readonly #running = new Set<number>();
  #scheduled = 0;
  #isClosed = false;

  constructor(concurrency: number, run: (offer: Offer) => Promise<void>) {
    this.#concurrency = concurrency;
    this.#run = run;
  }

  add(offer: Offer): void {
    this.#waiting.set(offer.id, offer);
    this.#startNext();
  }

  /** Removes a waiting offer, or frees the slot of a running one. Returns whether it was waiting. */
  drop(id: number): boolean {
    if (this.#running.delete(id)) this.#schedule();
    return this.#waiting.delete(id);
  }

  /** Starts no more offers. The link withdraws those that are waiting. */
  close(): void {
    this.#isClosed = true;
  }

  #startNext(): void {
    if (this.#isClosed || this.#running.size >= this.#concurrency) return;
    const [offer] = this.#waiting.values();
    if (!offer) return;
    this.#waiting.delete(offer.id);
    this.#running.add(offer.id);
    void this.#run(offer).then(() => this.drop(offer.id));
  }

  /** Yields to the event loop, which a long buffer of synchronous handlers would otherwise starve. */
  #schedule(): void {
    if (this.#scheduled >= this.#waiting.size) return;
    this.#scheduled++;
    setImmediate(() => {
      this.#scheduled--;
      this.#startNext();
    });
  }
}

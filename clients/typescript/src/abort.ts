/** Waiting that an `AbortSignal` can interrupt. */

const listeners = new WeakMap<AbortSignal, Set<() => void>>();

function notifyListeners(this: AbortSignal): void {
  for (const listener of listeners.get(this) ?? []) listener();
}

/**
 * Listens for an abort, and returns a function that stops listening. All calls on one signal share a single event
 * listener, because Node.js warns about more than ten.
 */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (!signal) return () => {};
  const all = listeners.get(signal) ?? new Set();
  listeners.set(signal, all.add(listener));
  if (all.size === 1) signal.addEventListener("abort", notifyListeners);
  return () => {
    all.delete(listener);
    if (all.size === 0) signal.removeEventListener("abort", notifyListeners);
  };
}

/** Waits, or throws the signal's reason if it is aborted. */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const end = () => {
      clearTimeout(timer);
      stopListening();
      if (signal?.aborted) reject(signal.reason);
      else resolve();
    };
    const timer = setTimeout(end, ms);
    const stopListening = onAbort(signal, end);
  });
}

/** Limits how many functions run concurrently. The others wait in order. */
export class Semaphore {
  #free: number;
  readonly #waiting = new Set<() => void>();

  constructor(permits: number) {
    this.#free = permits;
  }

  async run<Value>(work: () => Promise<Value>, signal?: AbortSignal): Promise<Value> {
    if (this.#free > 0) this.#free--;
    else await this.#wait(signal);
    try {
      signal?.throwIfAborted();
      return await work();
    } finally {
      const [next] = this.#waiting;
      if (next) next();
      else this.#free++;
    }
  }

  #wait(signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const leave = () => {
        this.#waiting.delete(leave);
        stopListening();
        resolve();
      };
      const stopListening = onAbort(signal, () => {
        reject(signal?.reason);
        leave();
      });
      this.#waiting.add(leave);
    });
  }
}

/** A one-time event. */
export class Latch {
  isSet = false;
  readonly #resolvers = Promise.withResolvers<void>();
  readonly promise = this.#resolvers.promise;

  set(): void {
    // Node.js handles each further resolution of a promise in a slow hook.
    if (!this.isSet) this.#resolvers.resolve();
    this.isSet = true;
  }
}

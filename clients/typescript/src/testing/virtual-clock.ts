/** Runs one task at a time, and jumps to the next deadline when none can run. */

export class VirtualClock {
  /** Milliseconds since 1970. */
  now = Date.now();
  readonly #due: { time: number; action: () => unknown }[] = [];
  #yield = () => {};

  after(ms: number, action: () => unknown): void {
    const time = this.now + ms;
    this.#due.splice(this.#due.findLastIndex((each) => each.time <= time) + 1, 0, { time, action });
  }

  /** Runs `work` until it ends or calls `block`. It must not reject. */
  spawn(work: () => Promise<unknown>): void {
    this.#takeTurn(() => void work().then(() => this.#yield()));
  }

  /** Lets the others run until `wake` is called, which must happen at most once. */
  block(register: (wake: () => void) => void): Promise<void> {
    return new Promise((resolve) => {
      register(() => this.#takeTurn(resolve));
      this.#yield();
    });
  }

  /** Returns once nothing can happen anymore. */
  async run(): Promise<void> {
    for (let next = this.#due.shift(); next; next = this.#due.shift()) {
      this.now = next.time;
      await next.action();
    }
  }

  #takeTurn(resume: () => void): void {
    const turn = (done: (value?: unknown) => void) => {
      this.#yield = done;
      resume();
    };
    this.after(0, () => new Promise(turn));
  }
}

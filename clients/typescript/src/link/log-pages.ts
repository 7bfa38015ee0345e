/** One attempt's log, in pages that only grow. It holds the newest page, and the earlier ones that the server needs. */

export const PAGE_BYTES = 4096;
const NEWEST_PAGES = 15;

export interface Page {
  readonly page: number;
  readonly offset: number;
  text: string;
  bytes: number;
  /** How much of it the server has; -1 if it doesn't know the page. */
  storedBytes: number;
}

export class LogPages {
  #last: Page = { page: 0, offset: 0, text: "", bytes: 0, storedBytes: 0 };
  #pages = [this.#last];

  get unsent(): Page[] {
    return this.#pages.filter(({ bytes, storedBytes }) => storedBytes < bytes);
  }

  get unsentBytes(): number {
    return this.unsent.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  /** Adds terminated lines, each of which fits into a page. */
  append(text: string): void {
    // The server would reject a whole call for one lone surrogate.
    for (const line of text.replace(/\p{Cs}/gu, "\ufffd").split(/(?<=\n)/)) {
      const bytes = Buffer.byteLength(line);
      if (this.#last.bytes + bytes > PAGE_BYTES) this.skip(0);
      this.#last.text += line;
      this.#last.bytes += bytes;
    }
  }

  /** Starts a new page after a gap of this size. */
  skip(omittedBytes: number): void {
    const { page, offset, bytes } = this.#last;
    this.#last = { page: page + 1, offset: offset + bytes + omittedBytes, text: "", bytes: 0, storedBytes: -1 };
    const isKept = (each: Page) => each.bytes > 0 && (each.page === 0 || each.page > this.#last.page - NEWEST_PAGES);
    this.#pages = [...this.unsent.filter(isKept), this.#last];
  }

  /** Leaves an empty page, whose offset shows readers the gap. */
  dropText(): void {
    if (this.#last.bytes > 0) this.skip(0);
    this.#pages = [this.#last];
  }

  freeStored(): void {
    this.#pages = this.#pages.filter((each) => each === this.#last || each.storedBytes < each.bytes);
  }
}

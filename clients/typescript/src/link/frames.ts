/** The frames of a Connect stream: one byte of flags, four of length, and JSON. */

const HEAD = 5;
/** No answer of the server is so long: this is something else, such as a proxy's page. */
const LONGEST = 256 << 20;
const LAST = 2;

export interface Frame {
  /** It ends the stream, and holds its error if there is one. */
  isLast: boolean;
  json: string;
}

export function frame(json: string): Buffer {
  const bytes = Buffer.allocUnsafe(HEAD + Buffer.byteLength(json));
  bytes[0] = 0;
  bytes.writeUInt32BE(bytes.write(json, HEAD), 1);
  return bytes;
}

/** Makes frames of bytes, wherever those are cut. */
export class FrameReader {
  #chunks: Buffer[] = [];
  #size = 0;
  /** A long frame is put together once, when all of it is there. */
  #needed = HEAD;

  /** The frames that these bytes complete. Throws for what is no frame. */
  read(chunk: Buffer): Frame[] {
    this.#chunks.push(chunk);
    this.#size += chunk.length;
    if (this.#size < this.#needed) return [];
    let bytes = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks);
    const frames: Frame[] = [];
    for (this.#needed = HEAD; bytes.length >= this.#needed; this.#needed = HEAD) {
      const [flags, length] = [bytes.readUInt8(0), bytes.readUInt32BE(1)];
      if ((flags & ~LAST) !== 0 || length > LONGEST) throw new Error(`no frame of Corndogs: flags ${flags}, ${length} bytes`);
      this.#needed = HEAD + length;
      if (bytes.length < this.#needed) break;
      frames.push({ isLast: flags === LAST, json: bytes.toString("utf8", HEAD, this.#needed) });
      bytes = bytes.subarray(this.#needed);
    }
    this.#chunks = bytes.length ? [bytes] : [];
    this.#size = bytes.length;
    return frames;
  }
}

/** Parses one HTTP/1.1 response (RFC 9112) from chunks with arbitrary boundaries. */

import type { HttpResponse } from "../http.js";

const MAX_HEAD_BYTES = 65_536;
/** The body becomes a string, and V8 allows none that is much longer. */
const MAX_BODY_BYTES = 500 << 20;
const STATUS_LINE = /^HTTP\/1\.([01]) (\d{3})\b/;
const FIELDS = /\r\n(content-length|transfer-encoding|connection|retry-after):([^\r]*)/g;

/** What the next bytes are. `rest` is a body that ends with the connection. */
type Expected = "head" | "body" | "size" | "chunk" | "chunk end" | "trailer" | "rest" | "nothing";

export class ResponseReader {
  /** Whether the connection can carry another request after this response. */
  isReusable = false;
  readonly #body: Buffer[] = [];
  #expected: Expected = "head";
  /** The start of a head or line that is still incomplete. */
  #partial: Buffer | undefined;
  /** The missing bytes of the body, or of its current chunk. */
  #missing = 0;
  #bodyBytes = 0;
  #status = 0;
  #retryAfter: string | undefined;
  #redirect: Pick<HttpResponse, "location"> | undefined;

  /** Returns the response once it is complete. Throws if the data is not HTTP. */
  read(chunk: Buffer): HttpResponse | undefined {
    const bytes = this.#partial ? Buffer.concat([this.#partial, chunk]) : chunk;
    this.#partial = undefined;
    let offset = 0;
    while (offset < bytes.length && this.#expected !== "nothing") {
      const isBody = this.#expected === "body" || this.#expected === "chunk" || this.#expected === "rest";
      offset = isBody ? this.#readBody(bytes, offset) : this.#readText(bytes, offset);
    }
    if (offset < bytes.length) this.isReusable = false;
    return this.#expected === "nothing" ? this.#response() : undefined;
  }

  /** Returns the response if the end of the connection completes it. */
  end(): HttpResponse | undefined {
    return this.#expected === "rest" ? this.#response() : undefined;
  }

  #response(): HttpResponse {
    const body = this.#body.length === 1 ? this.#body[0] : Buffer.concat(this.#body);
    return { status: this.#status, body: String(body), retryAfter: this.#retryAfter, ...this.#redirect };
  }

  #readBody(bytes: Buffer, offset: number): number {
    const part = bytes.subarray(offset, Math.min(offset + this.#missing, bytes.length));
    this.#bodyBytes += part.length;
    if (this.#bodyBytes > MAX_BODY_BYTES) throw invalid("the body is too large");
    this.#body.push(part);
    this.#missing -= part.length;
    if (this.#missing === 0) this.#expected = this.#expected === "chunk" ? "chunk end" : "nothing";
    return offset + part.length;
  }

  #readText(bytes: Buffer, offset: number): number {
    const delimiter = this.#expected === "head" ? "\r\n\r\n" : "\r\n";
    const end = bytes.indexOf(delimiter, offset, "latin1");
    if (end < 0) {
      this.#partial = bytes.subarray(offset);
      const isOther = this.#expected === "head" && !"HTTP/".startsWith(this.#partial.toString("latin1", 0, 5));
      if (isOther || this.#partial.length > MAX_HEAD_BYTES) throw invalid(this.#partial.toString("latin1", 0, 40));
      return bytes.length;
    }
    const text = bytes.toString("latin1", offset, end);
    if (text.length + delimiter.length > MAX_HEAD_BYTES) throw invalid(text);
    this.#expected = this.#expected === "head" ? this.#parseHead(text) : this.#parseLine(text);
    return end + delimiter.length;
  }

  #parseHead(head: string): Expected {
    const [, version, status] = STATUS_LINE.exec(head) ?? [];
    if (!status) throw invalid(head);
    this.#status = Number(status);
    if (this.#status < 200) return "head";
    const fields = new Map<string | undefined, string>();
    for (const [, name, value = ""] of head.toLowerCase().matchAll(FIELDS)) {
      fields.set(name, fields.has(name) ? `${fields.get(name)},${value.trim()}` : value.trim());
    }
    this.#retryAfter = fields.get("retry-after")?.toUpperCase();
    if (status.startsWith("3")) this.#redirect = { location: /\r\nlocation:([^\r]*)/i.exec(head)?.[1]?.trim() };
    this.isReusable = version === "1" && !fields.get("connection")?.includes("close");
    if (this.#status === 204 || this.#status === 304) return "nothing";
    const [encoding, length] = [fields.get("transfer-encoding"), fields.get("content-length")];
    // With both, the sender may disagree about where the response ends.
    if (encoding !== undefined && length !== undefined) this.isReusable = false;
    if (encoding?.endsWith("chunked")) return "size";
    if (encoding !== undefined || length === undefined) {
      this.isReusable = false;
      this.#missing = Infinity;
      return "rest";
    }
    if (!/^\d{1,12}$/.test(length)) throw invalid(`content-length: ${length}`);
    this.#missing = Number(length);
    return this.#missing > 0 ? "body" : "nothing";
  }

  /** Parses a line of a chunked body. */
  #parseLine(line: string): Expected {
    if (this.#expected === "trailer") return line ? "trailer" : "nothing";
    if (!(this.#expected === "size" ? /^[\da-f]{1,16}\s*(;|$)/i.test(line) : line === "")) throw invalid(line);
    if (this.#expected === "chunk end") return "size";
    this.#missing = Number.parseInt(line, 16);
    return this.#missing > 0 ? "chunk" : "trailer";
  }
}

function invalid(text: string): Error {
  return new Error(`not a valid HTTP/1.1 response: ${JSON.stringify(text.slice(0, 40))}`);
}

/** Encodes commands and decodes replies in RESP2. */

import { ServerError } from "./errors.js";
import type { Command } from "./socket.js";

const CR = 13;
const ZERO = 48;
const INCOMPLETE = Symbol("incomplete");

export function encode(commands: Command[]): Buffer {
  const parts: Uint8Array[] = [];
  let text = "";
  for (const command of commands) {
    text += `*${command.length}\r\n`;
    for (const word of command) {
      if (typeof word === "object") {
        parts.push(Buffer.from(`${text}$${word.length}\r\n`), word);
        text = "\r\n";
      } else {
        text += `$${Buffer.byteLength(String(word))}\r\n${word}\r\n`;
      }
    }
  }
  return parts.length > 0 ? Buffer.concat([...parts, Buffer.from(text)]) : Buffer.from(text);
}

/** Decodes the replies to one pipeline into strings, numbers, null, arrays and `ServerError`s. */
export class Decoder {
  readonly replies: unknown[] = [];
  /** The arrays that still lack items, outermost first. */
  readonly #open: { items: unknown[]; length: number }[];
  /** The bytes of an incomplete value. They are joined only when no more are known to be missing. */
  #chunks: Buffer[] = [];
  #missingBytes = 0;
  #offset = 0;

  constructor(count: number) {
    this.#open = [{ items: this.replies, length: count }];
  }

  /** Returns whether all replies are complete. Throws if the bytes are not those replies. */
  push(chunk: Buffer): boolean {
    this.#chunks.push(chunk);
    this.#missingBytes -= chunk.length;
    if (this.#missingBytes > 0) return false;
    const bytes = this.#chunks.length > 1 ? Buffer.concat(this.#chunks) : chunk;
    this.#offset = 0;
    for (let array = this.#open.at(-1); array; array = this.#open.at(-1)) {
      if (array.items.length >= array.length) {
        this.#open.pop();
        continue;
      }
      const start = this.#offset;
      const value = this.#next(bytes);
      if (value === INCOMPLETE) {
        this.#chunks = start < bytes.length ? [bytes.subarray(start)] : [];
        return false;
      }
      array.items.push(value);
    }
    if (this.#offset < bytes.length) throw new Error("more replies than commands");
    return true;
  }

  #next(bytes: Buffer): unknown {
    const start = this.#offset + 1;
    let end = start;
    while (end < bytes.length && bytes[end] !== CR) end++;
    this.#offset = end + 2;
    if (this.#offset > bytes.length) return INCOMPLETE;
    switch (String.fromCharCode(bytes[start - 1]!)) {
      case "$":
        return this.#bulkString(bytes, parseInteger(bytes, start, end));
      case "*":
        return this.#openArray(parseInteger(bytes, start, end));
      case ":":
        return parseInteger(bytes, start, end);
      case "+":
        return bytes.toString("utf8", start, end);
      case "-":
        return new ServerError(bytes.toString("utf8", start, end));
      default:
        throw new Error("the reply is not RESP2; check the port, and whether it needs TLS");
    }
  }

  #bulkString(bytes: Buffer, length: number): string | null | typeof INCOMPLETE {
    if (length < 0) return null;
    const start = this.#offset;
    this.#offset += length + 2;
    this.#missingBytes = this.#offset - bytes.length;
    return this.#missingBytes > 0 ? INCOMPLETE : bytes.toString("utf8", start, start + length);
  }

  #openArray(length: number): unknown[] | null {
    if (length < 0) return null;
    const items: unknown[] = [];
    this.#open.push({ items, length });
    return items;
  }
}

function parseInteger(bytes: Buffer, start: number, end: number): number {
  const isNegative = bytes[start] === "-".charCodeAt(0);
  let value = 0;
  for (let at = isNegative ? start + 1 : start; at < end; at++) {
    const digit = bytes[at]! - ZERO;
    if (digit < 0 || digit > 9) throw new Error("the reply has an invalid integer");
    value = 10 * value + digit;
  }
  return isNegative ? -value : value;
}

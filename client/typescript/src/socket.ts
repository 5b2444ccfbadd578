/** One connection to a node. It carries one pipeline at a time, and is not used again after a failure. */

import { readFileSync } from "node:fs";
import net from "node:net";
import tls from "node:tls";
import { ServerError, UnavailableError } from "./errors.js";
import { Decoder, encode } from "./resp.js";
import type { Address, Url } from "./url.js";

export type Argument = string | number | Uint8Array;
export type Command = [name: string, ...Argument[]];

export const SILENCE_MS = 5000;
const TICKS = 10;
const KEEP_ALIVE_MS = 30_000;
/** A large request gets extra time, for a link of at least this speed. */
const UPLOAD_BYTES_PER_MS = 100;

interface Request {
  decoder: Decoder;
  resolve: (replies: unknown[]) => void;
  reject: (error: Error) => void;
}

export class Socket {
  readonly #stream: net.Socket;
  /** The commands that must succeed before any other is sent. */
  readonly #login: Command[];
  #request: Request | undefined;
  /** Ticks are counted instead of time, so that a blocked event loop does not look like a silent server. */
  #silentTicks = 0;

  constructor(url: Url, readonly address: Address, isSentinel: boolean) {
    this.#login = isSentinel ? [] : loginCommands(url.login);
    // Only the watchdog of a request keeps the process alive.
    this.#stream = connect(url, address).setNoDelay().setKeepAlive(true, KEEP_ALIVE_MS).unref();
    this.#stream.on("data", (chunk: Buffer) => this.#receive(chunk));
    this.#stream.on("error", ({ message, code }: NodeJS.ErrnoException) => this.close(message || code));
    this.#stream.on("end", () => this.close());
  }

  get isReady(): boolean {
    return !this.#stream.destroyed;
  }

  /** Sends a pipeline. Error replies are returned among the others. */
  async exchange(commands: Command[], silenceMs: number): Promise<unknown[]> {
    const bytes = encode(commands);
    this.#silentTicks = 0;
    const watchdog = setInterval(() => {
      if (++this.#silentTicks >= TICKS) this.close("no reply in time");
    }, Math.round((silenceMs + bytes.length / UPLOAD_BYTES_PER_MS) / TICKS));
    try {
      if (this.#login.length > 0) await this.#logIn(this.#login.splice(0));
      return await this.#send(bytes, commands.length);
    } finally {
      clearInterval(watchdog);
    }
  }

  close(reason = "the connection was closed"): void {
    this.#stream.destroy();
    this.#request?.reject(new UnavailableError(reason));
  }

  async #logIn(commands: Command[]): Promise<void> {
    for (const reply of await this.#send(encode(commands), commands.length)) {
      // Clients can be given a password before the server requires it.
      if (reply instanceof ServerError && !reply.message.includes("without any password configured")) {
        this.close();
        throw reply;
      }
    }
  }

  #send(bytes: Buffer, count: number): Promise<unknown[]> {
    return new Promise((resolve, reject) => {
      this.#request = { decoder: new Decoder(count), resolve, reject };
      this.#stream.write(bytes);
    });
  }

  #receive(chunk: Buffer): void {
    if (!this.#request) return this.close();
    const { decoder, resolve } = this.#request;
    this.#silentTicks = 0;
    try {
      const isComplete = decoder.push(chunk);
      const [first] = decoder.replies;
      // A node sends this instead of accepting the connection, and another node may have room.
      if (first instanceof ServerError && first.message.includes("max number of clients")) return this.close(first.message);
      if (!isComplete) return;
      this.#request = undefined;
      resolve(decoder.replies);
    } catch (error) {
      this.close((error as Error).message);
    }
  }
}

function connect(url: Url, address: Address): net.Socket {
  try {
    if (!url.tls) return net.connect(address);
    const files = Object.fromEntries(url.tls.map(([option, file]) => [option, readFileSync(file)]));
    return tls.connect({ ...address, key: files.cert, ...files, servername: net.isIP(address.host) ? undefined : address.host });
  } catch (error) {
    // A file can be missing or incomplete for a moment while certificates are rotated.
    throw new UnavailableError((error as Error).message);
  }
}

function loginCommands({ username, password, db }: Url["login"]): Command[] {
  const commands: Command[] = [];
  if (username) commands.push(["AUTH", username, password]);
  else if (password) commands.push(["AUTH", password]);
  if (db > 0) commands.push(["SELECT", db]);
  return commands;
}

export function sizeOf(command: Command): number {
  return command.reduce<number>((size, word) => size + (typeof word === "number" ? 0 : Buffer.byteLength(word)), 0);
}

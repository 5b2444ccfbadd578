/** A job that a worker holds, the writes that its handler attaches, and its result. */

import { inspect, isDeepStrictEqual } from "node:util";
import { asMap } from "./connection.js";
import { BYTES_MAX, encodeJob, type JobOptions } from "./entry.js";
import { Fatal, type Handler, type Job, RetryAfter, STREAM } from "./job.js";
import { type Argument, type Command, sizeOf } from "./socket.js";
import type { Stream } from "./stream.js";
import { inHandlerSpan } from "./tracing.js";

const WRITES_MAX = 5000;
const HEADLINE_CHARS_MAX = 300;
const COMMIT_PAUSE_MS_MIN = 100;
const COMMIT_PAUSE_MS_MAX = 2000;
/** These would end the commit's transaction, or change its connection. */
const FORBIDDEN = /^(|MULTI|EXEC|DISCARD|WATCH|SELECT|RESET|QUIT|AUTH|HELLO|CLIENT|MONITOR|\w*SUBSCRIBE)$/i;

export interface Result {
  action: "DONE" | "FAIL" | "FATAL" | "SILENT";
  error?: string;
  delayMs?: number;
}

export const DONE: Result = { action: "DONE" };

/** One job of XTAKE's reply. */
export interface Taken {
  id: string;
  receipt: string;
  attempt: number;
  lease: number;
  error: string | null;
  fields: string[];
}

export class Attempt {
  readonly controller = new AbortController();
  readonly fields: Record<string, string>;
  readonly writes: Command[] = [];
  readonly #destinations = new Set<Stream>();
  writtenBytes = 0;
  leaseMs: number;
  timeoutAt = Infinity;
  result: Result | undefined;
  /** Until then, the result of a cancelled attempt waits for its handler to return. */
  settleAt = 0;
  /** Whether a request with the result is in flight. */
  isSettling = false;
  mayWaitForRoom = true;
  #commitAt = 0;
  #commitPauseMs = COMMIT_PAUSE_MS_MIN;

  /** `renewedAt` is when the last request that started or renewed the lease was sent. */
  constructor(readonly stream: Stream, readonly taken: Taken, public renewedAt: number) {
    this.leaseMs = taken.lease;
    this.fields = asMap(taken.fields);
  }

  get hasCommit(): boolean {
    return this.result === DONE && this.writes.length > 0;
  }

  get mayJoinTake(): boolean {
    return this.result === DONE && !this.hasCommit && !this.isSettling;
  }

  get isCommitPostponed(): boolean {
    return this.#commitAt > 0 && this.mayWaitForRoom && performance.now() < this.#commitAt;
  }

  get title(): string {
    return `job ${this.taken.id} (attempt ${this.taken.attempt})`;
  }

  postponeCommit(): void {
    this.#commitAt = performance.now() + (this.#commitPauseMs * (1 + Math.random())) / 2;
    this.#commitPauseMs = Math.min(2 * this.#commitPauseMs, COMMIT_PAUSE_MS_MAX);
  }

  async run(handler: Handler<unknown>): Promise<Result> {
    try {
      const job = this.#job();
      await inHandlerSpan(this.stream.name, job.id, job.fields, () => handler(job));
      // The commit reports such an error, and does not blame the job for an outage or a full server.
      for (const destination of this.#destinations) await destination.prepare().catch(() => undefined);
      return DONE;
    } catch (error) {
      if (error instanceof RetryAfter) return { action: "SILENT", error: describe(error), delayMs: error.delayMs };
      return { action: error instanceof Fatal ? "FATAL" : "FAIL", error: describe(error) };
    }
  }

  #job(): Job {
    const { taken, controller, fields } = this;
    return {
      id: taken.id,
      data: fields.data === undefined ? fields : decode(fields.data),
      name: fields.name,
      key: fields.key,
      fields,
      attempt: taken.attempt,
      lastError: taken.error ?? undefined,
      fence: BigInt(taken.receipt.slice(taken.receipt.indexOf(":") + 1)),
      // Node creates a signal on first use, which is slow.
      get signal() {
        return controller.signal;
      },
      write: (command, ...words) => this.#write(command, words),
      add: (queue, data, options = {}) => this.#add(queue[STREAM], data, options),
    };
  }

  #write(command: string, words: Argument[]): void {
    const [name = "", ...rest] = command.trim().split(/\s+/);
    if (FORBIDDEN.test(name)) throw new RangeError(`${inspect(command)} cannot be part of a job's commit`);
    this.#attach([name, ...rest, ...words.map(encodeArgument)]);
  }

  #add(destination: Stream, data: unknown, options: JobOptions): void {
    if (!isDeepStrictEqual(destination.connection.url, this.stream.connection.url)) {
      throw new RangeError("job.add needs a queue with the same URL; otherwise use queue.add with an id");
    }
    this.#attach(encodeJob(destination.name, data, options, true).command);
    if (!destination.isPrepared) this.#destinations.add(destination);
  }

  #attach(command: Command): void {
    if (this.result) throw new Error("the attempt is over, so nothing more can commit with it");
    if (this.writes.length >= WRITES_MAX || this.writtenBytes + sizeOf(command) > BYTES_MAX) {
      throw new RangeError(`a job can commit at most ${WRITES_MAX} writes and 8 MiB; split it into several jobs`);
    }
    this.writtenBytes += sizeOf(command);
    this.writes.push(command);
  }
}

function decode(data: string): unknown {
  try {
    return JSON.parse(data.replace(/^\uFEFF/, ""));
  } catch (error) {
    throw new Fatal(`the data field is not JSON: ${(error as Error).message}`);
  }
}

function encodeArgument(word: Argument): Argument {
  if (word instanceof Uint8Array) return Buffer.from(word);
  if (typeof word === "string" || typeof word === "number" || typeof word === "bigint") return String(word);
  throw new TypeError(`an argument must be a string, bytes or a number; got ${inspect(word)}`);
}

/** Returns a headline, the cause and the stack. The server cuts off the end of a long text. */
function describe(error: unknown): string {
  const headline = (value: unknown): string =>
    (value instanceof Error ? `${value.name}: ${value.message}` : inspect(value)).slice(0, HEADLINE_CHARS_MAX);
  if (!(error instanceof Error)) return headline(error);
  const cause = error.cause === undefined ? [] : [`Caused by ${headline(error.cause)}`];
  const frames = String(error.stack).match(/^ {4}at .{0,300}/gm) ?? [];
  return [headline(error), ...cause, ...frames.slice(0, 20)].join("\n");
}

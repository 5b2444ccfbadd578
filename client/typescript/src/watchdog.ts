/** Reports a handler that blocks the event loop far beyond its timeout. Only another thread can notice that. */

import { Worker as Thread } from "node:worker_threads";
import type { Logger } from "./log.js";

const BLOCKED_MS_MIN = 10_000;
const BEAT_MS = 500;
const [SILENT_BEATS, LIMIT, SPARED] = [0, 1, 2];
const CAUSE = "weir-queue: a handler has blocked the event loop beyond its timeout and lease";
const REMEDY = "set processes so that a timeout kills only the handler";
const EXITING = `${CAUSE}, so the worker must restart; ${REMEDY}\n`;
const WAITING = `${CAUSE}; ${REMEDY}, or pass exitIfBlocked to run() so that the process ends\n`;
const SPARING =
  "weir-queue: the event loop is blocked, possibly by a worker without a timeout; give it one, or set processes\n";

// This is text so that it survives bundlers. It counts beats instead of time, because a process can be suspended.
const SOURCE = `
  const { cells, mayKill, message } = require("node:worker_threads").workerData;
  function kill() {
    if (process.pid !== 1) return process.kill(process.pid, "SIGKILL");
    // The first process of a container cannot signal itself, and a thread cannot call process.abort.
    require("node:v8").setFlagsFromString("--allow-natives-syntax");
    require("node:vm").runInThisContext('%AbortJS("the event loop is blocked")');
  }
  let isBlocked = false;
  setInterval(() => {
    const limit = Atomics.load(cells, ${LIMIT});
    const wasBlocked = isBlocked;
    isBlocked = Atomics.add(cells, ${SILENT_BEATS}, 1) > limit && limit > 0;
    if (!isBlocked || wasBlocked) return;
    const isSpared = Atomics.load(cells, ${SPARED}) > 0;
    try {
      require("node:fs").writeSync(2, isSpared ? ${JSON.stringify(SPARING)} : message);
    } finally {
      if (mayKill && !isSpared) kill();
    }
  }, ${BEAT_MS});`;

export class Watchdog {
  readonly #cells = new Int32Array(new SharedArrayBuffer(12));
  /** The number of running handlers with each timeout. */
  readonly #timeouts = new Map<number, number>();
  #thread: Thread | undefined;
  #timer: NodeJS.Timeout | undefined;

  /** After a block of the longest lease, no job of the run belongs to this process any more. */
  constructor(
    readonly longestLeaseMs: () => number,
    readonly mayKill: boolean,
  ) {}

  async watch<R>(timeoutMs: number, log: Logger, body: () => Promise<R>): Promise<R> {
    if (!this.#timer) this.#start(log);
    this.#count(timeoutMs, 1);
    try {
      return await body();
    } finally {
      this.#count(timeoutMs, -1);
    }
  }

  /** Runs a handler that may block for any time. The thread cannot tell who blocks, so it only reports meanwhile. */
  async spare<R>(body: () => Promise<R>): Promise<R> {
    Atomics.add(this.#cells, SPARED, 1);
    try {
      return await body();
    } finally {
      Atomics.sub(this.#cells, SPARED, 1);
    }
  }

  async close(): Promise<void> {
    clearInterval(this.#timer);
    await this.#thread?.terminate();
  }

  #start(log: Logger): void {
    this.#timer = setInterval(() => this.#beat(), BEAT_MS).unref();
    const warn = (error: unknown): void => log.warn(`cannot watch for a blocked event loop: ${String(error)}`);
    const workerData = { cells: this.#cells, mayKill: this.mayKill, message: this.mayKill ? EXITING : WAITING };
    try {
      this.#thread = new Thread(SOURCE, { eval: true, execArgv: [], env: {}, workerData }).on("error", warn);
    } catch (error) {
      warn(error);
    }
    this.#beat();
  }

  #beat(): void {
    // A breakpoint blocks the event loop too.
    const hasDebugger = process.features.inspector && process.getBuiltinModule?.("node:inspector").url();
    Atomics.store(this.#cells, SILENT_BEATS, hasDebugger ? -(2 ** 31) : 0);
  }

  #count(timeoutMs: number, change: number): void {
    const count = (this.#timeouts.get(timeoutMs) ?? 0) + change;
    if (count > 0) this.#timeouts.set(timeoutMs, count);
    else this.#timeouts.delete(timeoutMs);
    const limitMs = Math.max(0, ...this.#timeouts.keys()) + Math.max(this.longestLeaseMs(), BLOCKED_MS_MIN);
    Atomics.store(this.#cells, LIMIT, this.#timeouts.size > 0 ? Math.ceil(limitMs / BEAT_MS) : 0);
  }
}

/** Keeps the thread of rescue-thread.ts informed. The workers of one call of `run` share it. */

import { once } from "node:events";
import { clearInterval, setInterval } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { MessageChannel, type MessagePort, Worker as Thread } from "node:worker_threads";
import type { Logger } from "./log.js";
import {
  BEAT_MS,
  CLAIMED,
  CLOSED,
  type Notice,
  OPEN,
  type RescueData,
  sharedCells,
  SUCCEEDED,
  TOKEN_IN_USE,
} from "./rescue-protocol.js";
import type { Command } from "./socket.js";
import { RESCUE_THREAD } from "./setup.js";
import type { Url } from "./url.js";

/** The shared state of one job or take. */
export class Ticket {
  constructor(
    readonly cells: Int32Array,
    readonly index = 0,
    readonly delivery = 0,
  ) {}

  /** Returns false if the thread was first. */
  claim(): boolean {
    return Atomics.compareExchange(this.cells, this.index, OPEN, CLAIMED) === OPEN;
  }

  close(): void {
    Atomics.store(this.cells, this.index, CLOSED);
  }
}

export class Rescuer {
  isReady = false;
  readonly #beat = sharedCells(1);
  readonly #checks: (() => boolean)[] = [];
  readonly #workers: Notice[] = [];
  #deliveries = 0;
  #beats = 0;
  #notices: MessagePort | undefined;
  #thread: Thread | undefined;
  #timer: NodeJS.Timeout | undefined;

  async start(log: Logger): Promise<void> {
    const fail = (error: unknown): void => {
      this.isReady = false;
      log.warn(
        "taking jobs only for free slots, because the thread for takeAhead and runs has failed; " +
          `allow worker threads, and install ioredis beside a bundle: ${String(error)}`,
      );
    };
    const { port1, port2 } = new MessageChannel();
    const workerData: RescueData = { notices: port2, beat: this.#beat };
    const env = { NODE_TLS_REJECT_UNAUTHORIZED: process.env.NODE_TLS_REJECT_UNAUTHORIZED };
    try {
      // The thread looks for ioredis from this module. A CommonJS bundle has no `import.meta`.
      const origin = JSON.stringify(import.meta.url ?? __filename);
      const source = `((require) => {${RESCUE_THREAD}})(require("node:module").createRequire(${origin}))`;
      this.#thread = new Thread(source, { eval: true, execArgv: [], env, workerData, transferList: [port2] });
      await once(this.#thread, "message");
      this.#thread.on("error", fail).unref();
      this.#notices = port1;
      this.isReady = true;
      for (const worker of this.#workers) this.#post(worker);
    } catch (error) {
      fail(error);
    }
  }

  /** Precedes `start`, and returns the worker's number. At each beat, `check` returns whether it needs more beats. */
  addWorker(url: Url, group: string[], check: () => boolean): number {
    const worker = this.#checks.push(check);
    this.#workers.push({ kind: "worker", worker, url, group });
    return worker;
  }

  addTake(worker: number, repeat: Command): Ticket {
    const cells = sharedCells(2);
    this.#post({ kind: "take", worker, cells, repeat });
    return new Ticket(cells);
  }

  /** Resolves once the thread has stopped repeating a take. */
  async recallTake(ticket: Ticket): Promise<void> {
    ticket.close();
    while (this.isReady && Atomics.load(ticket.cells, TOKEN_IN_USE)) await sleep(BEAT_MS);
  }

  /** The first `claimed` jobs are for free slots, so the thread does not return them. */
  addDelivery(worker: number, receipts: string[], claimed: number): Ticket[] {
    const cells = sharedCells(receipts.length).fill(CLAIMED, 0, claimed);
    const delivery = ++this.#deliveries;
    this.#post({ kind: "delivery", worker, delivery, cells, receipts: receipts.join(" ") });
    return receipts.map((_, index) => new Ticket(cells, index, delivery));
  }

  /** Without commands, the result is a plain DONE. */
  addResult(worker: number, { cells, delivery, index }: Ticket, commands?: Command[]): void {
    if (commands) return this.#post({ kind: "result", worker, delivery, index, commands });
    Atomics.store(cells, index, SUCCEEDED);
    this.#startBeats();
  }

  async close(): Promise<void> {
    this.isReady = false;
    clearInterval(this.#timer);
    this.#notices?.close();
    await this.#thread?.terminate();
  }

  #post(notice: Notice): void {
    if (this.isReady) this.#notices?.postMessage(notice);
    this.#startBeats();
  }

  #startBeats(): void {
    if (this.#timer) return;
    this.#timer = setInterval(() => this.#check(), BEAT_MS).unref();
    this.#sendBeat();
    Atomics.notify(this.#beat, 0);
  }

  #check(): void {
    if (this.#checks.filter((check) => check()).length > 0) return this.#sendBeat();
    clearInterval(this.#timer);
    this.#timer = undefined;
    Atomics.store(this.#beat, 0, 0);
  }

  #sendBeat(): void {
    this.#beats = (this.#beats % 2 ** 30) + 1;
    Atomics.store(this.#beat, 0, this.#beats);
  }
}

/**
 * While the event loop is blocked, this thread returns buffered jobs and sends the results of finished ones.
 *
 * The worker later sends the same settlements, which the server reports as repeats, and deals with any refusal.
 * The build embeds this module as text, so that it survives bundlers.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { parentPort, receiveMessageOnPort, workerData } from "node:worker_threads";
import { asMap, Connection } from "./connection.js";
import { QueueError } from "./errors.js";
import { stderr } from "./log.js";
import {
  BEAT_MS,
  CLAIMED,
  CLOSED,
  type Notice,
  OPEN,
  type RescueData,
  RESCUED,
  SUCCEEDED,
  TOKEN_IN_USE,
} from "./rescue-protocol.js";
import type { Command } from "./socket.js";

/** Garbage collection and compilation cause shorter pauses, after which a rescue would only delay the worker. */
const BLOCKED_BEATS = 6;
/** While the block lasts, a rescue is repeated after growing pauses, because a node may have been down or full. */
const REPEAT_BEATS_MAX = 500;

interface Delivery {
  cells: Int32Array;
  receipts: string;
  results: Map<number, Command[]>;
}

/** The thread's view of one worker. */
class Ward {
  take: { cells: Int32Array; repeat: Command } | undefined;
  readonly deliveries = new Map<number, Delivery>();

  constructor(
    readonly connection: Connection,
    readonly group: string[],
  ) {}

  forgetSettled(): void {
    for (const [number, { cells }] of this.deliveries) {
      if (cells.every((state) => state === CLOSED)) this.deliveries.delete(number);
    }
  }

  async rescue(): Promise<void> {
    const { take } = this;
    if (take) Atomics.store(take.cells, TOKEN_IN_USE, 1);
    try {
      // The take must end first, or it could get the returned jobs.
      const unread = await this.#endTake();
      const commands = [...[...this.deliveries.values()].flatMap((each) => this.#settlementsOf(each)), ...unread];
      if (commands.length > 0) await this.connection.send(commands);
      this.take = undefined;
    } catch (error) {
      if (!(error instanceof QueueError)) throw error;
    } finally {
      this.connection.close();
      if (take) Atomics.store(take.cells, TOKEN_IN_USE, 0);
    }
  }

  /** Repeats the token of a take whose reply the worker cannot read, to learn its receipts. */
  async #endTake(): Promise<Command[]> {
    if (!this.take || !seize(this.take.cells, 0)) return [];
    const [reply] = await this.connection.send([this.take.repeat]);
    const receipts = Array.isArray(reply) ? reply.map((job) => asMap<{ receipt: string }>(job).receipt) : [];
    return this.#xsettle("UNSTARTED", receipts);
  }

  /** Results keep the order of the delivery, as runs require. */
  #settlementsOf({ cells, receipts, results }: Delivery): Command[] {
    const parts: Command[][] = [];
    const done: string[] = [];
    const unstarted: string[] = [];
    for (const [index, receipt] of receipts.split(" ").entries()) {
      const state = seize(cells, index) ? RESCUED : Atomics.load(cells, index);
      const result = results.get(index);
      if (state === RESCUED) unstarted.push(receipt);
      else if (state === SUCCEEDED) done.push(receipt);
      else if (state === CLAIMED && result) parts.push(this.#xsettle("DONE", done.splice(0)), result.map(withBuffers));
    }
    return [...parts, this.#xsettle("DONE", done), this.#xsettle("UNSTARTED", unstarted)].flat();
  }

  #xsettle(action: string, receipts: string[]): Command[] {
    return receipts.length > 0 ? [["XSETTLE", ...this.group, action, "RECEIPTS", receipts.length, ...receipts]] : [];
  }
}

const wards = new Map<number, Ward>();

function seize(cells: Int32Array, index: number): boolean {
  return [OPEN, RESCUED].includes(Atomics.compareExchange(cells, index, OPEN, RESCUED));
}

/** A Buffer arrives as a Uint8Array, which ioredis would send as a list of numbers. */
function withBuffers([name, ...words]: Command): Command {
  return [name, ...words.map((word) => (typeof word === "object" ? Buffer.from(word) : word))];
}

function record(notice: Notice): void {
  const ward = wards.get(notice.worker)!;
  if (notice.kind === "take") ward.take = notice;
  else if (notice.kind === "delivery") ward.deliveries.set(notice.delivery, { ...notice, results: new Map() });
  else if (notice.kind === "result") ward.deliveries.get(notice.delivery)?.results.set(notice.index, notice.commands);
  else wards.set(notice.worker, new Ward(new Connection(notice.url, notice.group[0]!, stderr), notice.group));
}

/** It sleeps outside its event loop, so that a notice does not wake it. */
async function watch({ notices, beat }: RescueData): Promise<never> {
  let silentBeats = 0;
  let rescueAt = BLOCKED_BEATS;
  for (;;) {
    const before = Atomics.load(beat, 0);
    Atomics.wait(beat, 0, before, before === 0 ? Infinity : BEAT_MS);
    for (let next; (next = receiveMessageOnPort(notices));) record(next.message as Notice);
    for (const ward of wards.values()) ward.forgetSettled();
    if (before === 0 || Atomics.load(beat, 0) !== before) {
      silentBeats = 0;
      rescueAt = BLOCKED_BEATS;
    } else if (++silentBeats >= rescueAt) {
      await Promise.all([...wards.values()].map((ward) => ward.rescue()));
      // The sockets need a turn to close.
      await sleep(1);
      rescueAt += Math.min(3 * rescueAt, REPEAT_BEATS_MAX);
    }
  }
}

parentPort?.postMessage("ready");
void watch(workerData as RescueData);

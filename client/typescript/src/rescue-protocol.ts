/** The messages and shared cells with which workers tell the rescue thread what they hold. */

import type { MessagePort } from "node:worker_threads";
import type { Command } from "./socket.js";
import type { Url } from "./url.js";

export const BEAT_MS = 10;

/** The states of a job or a take. Both threads leave `OPEN` only by compare-and-swap, so exactly one gets it. */
export const OPEN = 0;
export const CLAIMED = 1;
export const RESCUED = 2;
/** The job needs only a plain DONE. */
export const SUCCEEDED = 3;
export const CLOSED = 4;

/** The index of a take's second cell, which is 1 while the thread may be sending its token. */
export const TOKEN_IN_USE = 1;

export type Notice = { worker: number } & (
  | { kind: "worker"; url: Url; group: string[] }
  | { kind: "take"; cells: Int32Array; repeat: Command }
  | { kind: "delivery"; delivery: number; cells: Int32Array; receipts: string }
  | { kind: "result"; delivery: number; index: number; commands: Command[] }
);

export interface RescueData {
  notices: MessagePort;
  /** Changes while the event loop turns, and is 0 while nothing could need a rescue. */
  beat: Int32Array;
}

export const sharedCells = (count: number): Int32Array => new Int32Array(new SharedArrayBuffer(4 * count));

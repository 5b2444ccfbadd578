/** The attempts that one worker holds. Its loops for taking, leases and results share this state. */

import type { Attempt } from "./attempt.js";
import { asMap } from "./connection.js";
import { QueueError, ServerError } from "./errors.js";
import type { Definition } from "./options.js";
import { peek } from "./records.js";
import { CANCELLED, DONE, type Result, RETURNED, UNSTARTED } from "./result.js";
import { Roster } from "./roster.js";
import { shared } from "./shared.js";
import type { Argument, Command } from "./socket.js";
import type { Policy } from "./stream.js";

export const TICK_MS = 50;
const PARKED_MAX = 1000;
const PARKED_BYTES_MAX = 64 << 20;

export class Holdings {
  /** The attempts that are not settled. */
  readonly held = new Roster<Attempt>(0);
  /** Those that use a slot, because they have no result yet, are committing writes or are `cancelling`. */
  readonly active = new Roster<Attempt>(1);
  /** Those that wait for a slot or a batch, in the order of their arrival. */
  readonly buffered = new Roster<Attempt>(2);
  /** Those whose commit a full server has refused. */
  readonly awaitingRoom = new Set<Attempt>();
  /** The fan-outs that it has refused. They use no slot. */
  readonly parked = new Set<Attempt>();
  /** The attempts whose handlers have not returned, even if they were cancelled. */
  readonly running = new Roster<Attempt>(3);
  /** Those that were cancelled. */
  readonly abandoned = new Set<Attempt>();
  /** The stream and the group, as arguments of a command. */
  readonly group: string[];
  readonly policyLookup: Command;
  policyReadAt = performance.now();
  leaseMs: number;
  slots: number;
  isClosed = false;
  /** Whether a commit frees its slot before it is confirmed. */
  settlesBehind = false;
  /** The size of the unconfirmed results that have done so. */
  unsettledBytes = 0;
  /** The usual round trip of a result. */
  commitMs = 0;
  /** Until then, the server is assumed to lack AHEAD and RUN. */
  lacksAheadUntil = 0;
  /** Called when buffered jobs may be able to start, other than after a handler. */
  onRoom: (() => void) | undefined;
  /** Ends a blocked take early. */
  interrupt: (() => void) | undefined;
  #awaitsTick = false;
  readonly #idlers: ((now: number) => void)[] = [];
  readonly #sleepers: (() => void)[] = [];

  constructor(
    readonly definition: Definition,
    public policy: Policy,
  ) {
    this.group = [definition.stream.name, definition.group];
    this.leaseMs = policy.ackwait;
    this.slots = definition.slots;
    this.policyLookup = ["XINFO", "POLICY", ...this.group];
  }

  get serverTakesAhead(): boolean {
    return performance.now() >= this.lacksAheadUntil;
  }

  /** The number of held attempts, without the parked ones and those of cancelled handlers. */
  get unconfirmed(): number {
    const { held, abandoned, parked } = this;
    return held.size - parked.size - (abandoned.size && [...abandoned].filter((attempt) => held.has(attempt)).length);
  }

  updatePolicy(reply: unknown): void {
    if (!Array.isArray(reply)) return;
    this.policy = asMap(reply);
    this.policyReadAt = performance.now();
  }

  /** Waits for the next result, free slot or tick. A worker without jobs has no ticks. */
  changed(): Promise<void> {
    return new Promise((resolve) => this.#sleepers.push(resolve));
  }

  /** Like `changed`, with a tick even if the worker has no jobs. */
  async changedOrTick(): Promise<void> {
    this.#awaitsTick = true;
    this.#endIdleness();
    await this.changed();
    this.#awaitsTick = false;
  }

  /** Waits until the worker needs its timers, and returns that time. A handler may block before the caller resumes. */
  busy(): Promise<number> {
    if (this.held.size > 0 || this.#awaitsTick) return Promise.resolve(performance.now());
    return new Promise((resolve) => this.#idlers.push(resolve));
  }

  #endIdleness(): void {
    if (this.#idlers.length > 0) for (const wake of this.#idlers.splice(0)) wake(performance.now());
  }

  /** After this, a crash costs the jobs that were returned unstarted no attempt. */
  async returnsConfirmed(): Promise<void> {
    while (!this.isClosed && [...this.held].some(({ result }) => result === UNSTARTED)) await this.changed();
  }

  hold(attempt: Attempt, isBuffered: boolean): void {
    this.held.add(attempt);
    (isBuffered ? this.buffered : this.active).add(attempt);
    this.#endIdleness();
  }

  activate(attempt: Attempt): void {
    if (this.buffered.delete(attempt)) this.active.add(attempt);
  }

  notify(): void {
    if (this.#sleepers.length > 0) for (const wake of this.#sleepers.splice(0)) wake();
  }

  /** The first result wins, so a handler that returns early because it was cancelled does not finish its job. */
  finish(attempt: Attempt, result: Result): boolean {
    if (attempt.result) return false;
    attempt.setResult(attempt.isCut ? RETURNED : result);
    if (this.settlesBehind && !attempt.isFragile && result === DONE) {
      this.unsettledBytes += attempt.unsettledBytes = attempt.size;
      this.active.delete(attempt);
    } else if (!attempt.hasCommit && result !== CANCELLED) {
      this.active.delete(attempt);
    }
    if (result !== DONE) {
      this.buffered.delete(attempt);
      this.#cutRun(attempt);
    }
    this.notify();
    return true;
  }

  /** Frees the slot of a refused fan-out. Returns false if the worker cannot keep it. */
  park(attempt: Attempt): boolean {
    if (this.parked.has(attempt)) return true;
    let bytes = attempt.writtenBytes;
    for (const each of this.parked) bytes += each.writtenBytes;
    if (attempt.follower || this.parked.size >= PARKED_MAX || bytes > PARKED_BYTES_MAX) return false;
    this.parked.add(attempt);
    this.active.delete(attempt);
    this.unsettledBytes -= attempt.unsettledBytes;
    attempt.unsettledBytes = 0;
    this.notify();
    return true;
  }

  /** Replaces a success that the server has refused. */
  revoke(attempt: Attempt, result: Result): void {
    attempt.ticket?.close();
    attempt.setResult(result);
    this.#cutRun(attempt);
  }

  /** Returns the rest of a run. The results of its handlers are discarded. */
  #cutRun(attempt: Attempt): void {
    if (attempt.isCut) return;
    for (let later = attempt.follower; later && this.held.has(later); later = later.follower) {
      if (this.running.has(later)) attempt.awaited = later;
      later.isCut = true;
      if (this.buffered.delete(later)) {
        later.setResult(UNSTARTED);
      } else if (later.result && later.result !== UNSTARTED) {
        later.ticket?.close();
        later.setResult(RETURNED);
      }
    }
  }

  /** The worker keeps the job until its handler returns, but for at most `keepMs`. */
  cancel(attempt: Attempt, result: Result, keepMs = 0): void {
    if (this.buffered.has(attempt) && result !== CANCELLED) this.finish(attempt, UNSTARTED);
    if (!this.finish(attempt, result)) return;
    if (this.running.has(attempt)) this.abandoned.add(attempt);
    attempt.settleAt = performance.now() + keepMs;
    const { stream, title } = this.definition;
    if (result === CANCELLED) stream.log.info(`${title}: ${attempt.title} was cancelled`);
    else this.definition.warn(`cancelled ${attempt.title}: ${result.error}`);
    attempt.controller.abort(new Error(result.error));
  }

  /** Ends an attempt. `doubt` is the reason if the server has not accepted its result. */
  release(attempt: Attempt, doubt?: string): void {
    // A cancellation is no failure, and neither is a result with a delay, as from RetryAfter.
    const { result } = attempt;
    const error = result !== CANCELLED && result?.delayMs === undefined ? result?.error : undefined;
    attempt.span.end(error ?? doubt);
    this.held.delete(attempt);
    this.active.delete(attempt);
    if (this.awaitingRoom.size > 0) this.awaitingRoom.delete(attempt);
    if (this.parked.size > 0) this.parked.delete(attempt);
    this.unsettledBytes -= attempt.unsettledBytes;
    attempt.ticket?.close();
    if (attempt.follower) attempt.follower.predecessor = undefined;
    if (attempt.runsApart) shared.suspects.release(attempt);
  }

  /** Returns the attempts whose jobs are known to be cancelled. If the server does not say, there are none. */
  async findCancelled(attempts: Attempt[], silenceMs?: number): Promise<Set<Attempt>> {
    try {
      const ids = attempts.flatMap(({ taken }) => taken.job ?? []);
      const records = await peek(this.definition.stream, ids, silenceMs);
      const cancelled = new Set(records.filter(({ state }) => state.startsWith("cancel")).map(({ id }) => id));
      return new Set(attempts.filter(({ taken }) => taken.job && cancelled.has(taken.job)));
    } catch (error) {
      if (error instanceof QueueError) return new Set();
      throw error;
    }
  }

  xsettle(action: Argument[], attempts: Attempt[]): Command {
    const receipts = attempts.map(({ taken }) => taken.receipt);
    return ["XSETTLE", ...this.group, ...action, "RECEIPTS", receipts.length, ...receipts];
  }

  send(...commands: Command[]): Promise<unknown[]> {
    return this.definition.stream.connection.send(commands);
  }
}

/** Whether the group or its policy no longer exists. */
export function isRemoval(error: ServerError): boolean {
  return error.code === "NOGROUP" || error.message.includes("needs a group with ACKWAIT");
}

/** Returns the word of an XSETTLE for one receipt. */
export function answerOf(reply: unknown, index: number): string | undefined {
  if (Array.isArray(reply)) return reply[index] as string;
  if (reply instanceof ServerError && !isRemoval(reply)) throw reply;
  return "stale";
}

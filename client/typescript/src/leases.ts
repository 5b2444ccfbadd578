/** Renews a worker's leases, and cancels the attempts that lose theirs or exceed their timeout. */

import { setTimeout as sleep } from "node:timers/promises";
import type { Attempt } from "./attempt.js";
import { asMap } from "./connection.js";
import { answerOf, type Holdings, TICK_MS } from "./holdings.js";
import { CANCELLED, failure } from "./result.js";
import { type Command, SILENCE_MS } from "./socket.js";

/** Frequent renewals notice a lost lease early, and survive an operator who shortens it. */
const RENEW_MS = 1000;
const NOT_RENEWED = failure("LeaseLost: the worker could not renew the lease in time");
const TAKEN_BACK = failure("LeaseLost: the server has taken the job back");

export class Leases {
  #adaptedAt = 0;
  #blockedAt = 0;

  constructor(readonly jobs: Holdings) {}

  async renew(): Promise<void> {
    await this.jobs.busy();
    await sleep(TICK_MS);
    const now = performance.now();
    const attempts = [...this.jobs.held];
    if (attempts.every((attempt) => now < attempt.renewedAt + Math.min(RENEW_MS, attempt.leaseMs / 3))) return;
    const lost = await this.extend(attempts);
    const running = lost.filter(({ result }) => !result);
    const cancelled = await this.jobs.findCancelled(running, this.#silenceMs);
    for (const attempt of lost) {
      // A full server may refuse a commit before it checks the guard.
      attempt.mayWaitForRoom = false;
      // A cancelled job keeps its key and its unique name until the worker lets go.
      const keepMs = attempt.taken.job ? attempt.leaseMs : 0;
      this.jobs.cancel(attempt, cancelled.has(attempt) ? CANCELLED : TAKEN_BACK, keepMs);
    }
  }

  /** Renews leases, and returns the attempts that have lost theirs. */
  async extend(attempts: Attempt[]): Promise<Attempt[]> {
    const sent = performance.now();
    const commands: Command[] = [this.jobs.xsettle(["RENEW"], attempts), this.jobs.policyLookup];
    const [reply, policy] = await this.jobs.definition.stream.connection.send(commands, this.#silenceMs);
    const lost = attempts.filter((_, index) => answerOf(reply, index) === "stale");
    // An operator may have changed the lease.
    const { ackwait, consumerttl } = asMap<Record<string, number>>(policy);
    for (const attempt of attempts) {
      attempt.renewedAt = sent;
      attempt.leaseMs = Math.min(ackwait || this.jobs.leaseMs, consumerttl || Infinity);
    }
    return lost;
  }

  async watch(): Promise<void> {
    const before = await this.jobs.busy();
    await sleep(TICK_MS);
    this.jobs.notify();
    const now = performance.now();
    this.#adaptSlots(now, now - before);
    for (const attempt of this.jobs.held) {
      if (now >= attempt.timeoutAt) {
        // Later jobs of a key should not overtake a handler that is still running. A child is soon killed.
        const keepMs = this.jobs.definition.processes ? 2 * attempt.leaseMs : attempt.fields.key ? attempt.leaseMs : 0;
        const result = failure(`Timeout: the handler took over ${attempt.timeoutMs / 1000}s`);
        this.jobs.cancel(attempt, { ...result, together: attempt.batch?.length ?? 1 }, keepMs);
      } else if (now >= attempt.renewedAt + attempt.leaseMs && now >= this.#blockedAt + RENEW_MS) {
        // After a blocked event loop, a renewal has had its chance to revive the lease.
        // A batch ends as a whole, because its handler's early return would finish the jobs that arrived later.
        if (!attempt.result) for (const each of attempt.batch ?? [attempt]) this.jobs.cancel(each, NOT_RENEWED);
      }
    }
  }

  /** A silent node must leave time to try another. */
  get #silenceMs(): number {
    return Math.min(SILENCE_MS, Math.max(1000, this.jobs.leaseMs / 3));
  }

  /** The times for which concurrent handlers block the event loop add up, so fewer of them keep their leases. */
  #adaptSlots(now: number, tickMs: number): void {
    if (tickMs > this.jobs.leaseMs / 3 && this.jobs.held.size > 0) {
      this.jobs.slots = Math.ceil((this.jobs.slots * this.jobs.leaseMs) / 4 / tickMs);
      this.#blockedAt = this.#adaptedAt = now;
      this.jobs.definition.warn(
        `the event loop was blocked for ${Math.round(tickMs)}ms; concurrency is ${this.jobs.slots} for now`,
      );
    } else if (now > this.#adaptedAt + this.jobs.leaseMs) {
      const leases = Math.floor((now - this.#adaptedAt) / this.jobs.leaseMs);
      this.jobs.slots = Math.min(2 ** leases * this.jobs.slots, this.jobs.definition.slots);
      this.#adaptedAt = now;
    }
  }
}

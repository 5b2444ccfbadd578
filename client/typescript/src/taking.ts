/** Takes jobs for a worker's free slots, and starts them. */

import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { Attempt, type Result, type Taken } from "./attempt.js";
import { asMap } from "./connection.js";
import { ServerError, UnavailableError } from "./errors.js";
import { type Holdings, isRemoval, TICK_MS } from "./holdings.js";
import type { Leases } from "./leases.js";
import { OUTCOMES, type Results } from "./results.js";
import type { Command } from "./socket.js";

const BLOCK_MS = 1000;
const RETURNED: Result = { action: "SILENT" };

export class Taker {
  readonly consumer = `${hostname()}-${process.pid}-${randomUUID().slice(0, 8)}`;
  token = randomUUID();
  /** Whether a lost reply may have delivered jobs under the token. */
  #isInDoubt = false;
  isTaking = true;
  #countMax = Infinity;

  constructor(readonly jobs: Holdings, readonly leases: Leases, readonly results: Results) {}

  async take(): Promise<void> {
    // The handlers that finish in this turn of the event loop share one request.
    await nextTurn();
    const { stream, title, stopRequested } = this.jobs.definition;
    if (stopRequested && !this.#isInDoubt) this.isTaking = false;
    const count = Math.min(this.#freeSlots(), this.#countMax);
    if (count <= 0 && this.jobs.held.size === 0) {
      throw new UnavailableError(`${title}: no job can start until a cancelled handler returns`);
    }
    // After the event loop was blocked, a late result still counts unless this worker takes the job again first.
    const [oldest] = this.jobs.held;
    const isBehind = oldest && performance.now() >= oldest.renewedAt + oldest.leaseMs;
    if (count <= 0 || isBehind || !this.isTaking) return this.jobs.changed();
    const blockMs = stopRequested ? 1 : Math.ceil(Math.min(BLOCK_MS, this.jobs.leaseMs / 4));
    const take: Command = ["XTAKE", ...this.jobs.group, this.consumer, "COUNT", count, "TOKEN", this.token];
    // After an error, the take and the results are retried separately, so that neither holds up the other.
    const done = this.#isInDoubt ? [] : [...this.jobs.held].filter((attempt) => attempt.mayJoinTake);
    const sent = performance.now();
    this.#isInDoubt = true;
    const [reply] = await (done.length > 0 ? this.results.acknowledgeWith(take, done) : this.jobs.send([...take, "BLOCK", blockMs]));
    this.#isInDoubt = false;
    if (reply instanceof ServerError) {
      if (!isRemoval(reply)) throw reply;
      this.jobs.definition.warn(`setting the group up again after: ${reply.message}`);
      await stream.restoreGroups();
    } else if (Array.isArray(reply)) {
      await this.#accept(reply.map(asMap<Taken>), sent);
    }
  }

  /** Cancelled handlers and unconfirmed results use no slot, until there are as many of them as slots. */
  #freeSlots(): number {
    const slots = this.jobs.definition.concurrency;
    return Math.min(this.jobs.slots - this.jobs.active.size, 2 * slots - this.jobs.running.size, 2 * slots - this.jobs.held.size);
  }

  async #accept(jobs: Taken[], sent: number): Promise<void> {
    this.jobs.leaseMs = jobs[0]?.lease ?? this.jobs.leaseMs;
    const attempts = new Set(jobs.map((job) => new Attempt(this.jobs.definition.stream, job, sent)));
    if (performance.now() - sent > this.jobs.leaseMs / 2) {
      // Others may have these jobs by now. A slow link also needs smaller replies.
      this.#countMax = Math.ceil(jobs.length / 2);
      this.#isInDoubt = true;
      for (const lost of await this.leases.extend([...attempts])) attempts.delete(lost);
      this.#isInDoubt = false;
    } else {
      this.#countMax++;
    }
    this.token = randomUUID();
    for (const attempt of attempts) {
      this.jobs.held.add(attempt);
      this.jobs.active.add(attempt);
    }
    let yieldAt = performance.now() + TICK_MS;
    for (const attempt of attempts) {
      const isLate = performance.now() - attempt.renewedAt > (attempt.leaseMs * 2) / 3 && attempts.size > 1;
      if (isLate || this.jobs.definition.stopRequested || this.jobs.isClosed) this.jobs.finish(attempt, RETURNED);
      if (!attempt.result) void this.#run(attempt);
      // Handlers that compute must leave time for renewals, even if they first await something that is ready.
      await new Promise((resolve) => process.nextTick(resolve));
      if (performance.now() >= yieldAt) {
        await sleep(5);
        yieldAt = performance.now() + TICK_MS;
      }
    }
  }

  async #run(attempt: Attempt): Promise<void> {
    attempt.timeoutAt = performance.now() + this.jobs.definition.timeoutMs;
    this.jobs.running.add(attempt);
    const result = await attempt.run(this.jobs.definition.handler);
    this.jobs.running.delete(attempt);
    if (this.jobs.finish(attempt, result) && OUTCOMES[result.action] === "failed") {
      this.jobs.definition.warn(`${attempt.title} failed: ${result.error}`);
    }
  }
}

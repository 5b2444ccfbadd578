/** Takes jobs for a worker's free slots. */

import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Attempt } from "./attempt.js";
import { asMap } from "./connection.js";
import { QueueError, ServerError } from "./errors.js";
import type { Taken } from "./execution.js";
import { type Holdings, isRemoval } from "./holdings.js";
import type { Leases } from "./leases.js";
import type { Results } from "./results.js";
import { shared } from "./shared.js";
import type { Command } from "./socket.js";
import type { Starter } from "./starting.js";

const BLOCK_MS = 1000;
const ABANDONED_MAX = 100;
const OLD_SERVER_MS = 60_000;
const POLICY_AGE_MS_MAX = 1000;

export class Taker {
  readonly consumer = `${hostname()}-${process.pid}-${randomUUID().slice(0, 8)}`;
  isTaking = true;
  #token = randomUUID();
  /** Whether a lost reply may have delivered jobs under the token. */
  #isInDoubt = false;
  #countMax = Infinity;
  /** Until then, the server is assumed to lack SUSPECTS. */
  #oldServerUntil = 0;
  #cloggedAt: number | undefined;

  constructor(
    readonly jobs: Holdings,
    readonly leases: Leases,
    readonly results: Results,
    readonly starter: Starter,
  ) {}

  async take(): Promise<void> {
    // The handlers that finish in this turn of the event loop share one request.
    await nextTurn();
    const { jobs } = this;
    if (jobs.definition.stopRequested && !this.#isInDoubt) this.isTaking = false;
    if (!this.isTaking || this.#isClogged()) return jobs.changed();
    const count = Math.min(this.#freeSlots(), this.#countMax);
    // After the event loop was blocked, a late result still counts unless this worker takes the job again first.
    const [oldest] = jobs.held;
    const isBehind = oldest && performance.now() >= oldest.renewedAt + oldest.leaseMs;
    if (count <= 0 || isBehind) return jobs.changed();
    let attempts: Attempt[];
    try {
      attempts = await this.#request(count);
      for (const attempt of attempts) this.starter.admit(attempt);
    } finally {
      shared.suspects.release(jobs);
    }
    if (attempts.length > 0) await this.starter.start(attempts);
    else if (shared.suspects.isNext(jobs) && ![...jobs.held].some((each) => each.mayJoinTake)) await jobs.changed();
  }

  /** Cancelled handlers use no slot. Nor do unconfirmed results, until there are as many of them as slots. */
  #freeSlots(): number {
    const { held, active, abandoned, slots, definition } = this.jobs;
    const unconfirmed = held.size - [...abandoned].filter((attempt) => held.has(attempt)).length;
    return Math.min(Math.min(slots, this.starter.executor.slots) - active.size, 2 * definition.slots - unconfirmed);
  }

  /** Whether too many cancelled handlers are running. If that lasts for a lease, only a restart frees what they hold. */
  #isClogged(): boolean {
    const { abandoned, definition, leaseMs } = this.jobs;
    if (abandoned.size <= Math.max(ABANDONED_MAX, definition.slots)) {
      this.#cloggedAt = undefined;
      return false;
    }
    this.#cloggedAt ??= performance.now();
    if (performance.now() < this.#cloggedAt + leaseMs) return true;
    throw new QueueError(
      `${definition.title}: ${abandoned.size} cancelled handlers have not returned, so the worker must restart; ` +
        "pass job.signal to their calls, or set processes so that a timeout kills them",
    );
  }

  async #request(count: number): Promise<Attempt[]> {
    const { jobs } = this;
    const sent = performance.now();
    const take: Command = ["XTAKE", ...jobs.group, this.consumer, "COUNT", count, "TOKEN", this.#token];
    const limitsSuspects = sent >= this.#oldServerUntil;
    if (limitsSuspects) take.push("SUSPECTS", jobs.definition.processes ? count : Number(shared.suspects.ask(jobs)));
    // After an error, the take and the results are retried separately, so that neither holds up the other.
    const done = this.#isInDoubt ? [] : [...jobs.held].filter((attempt) => attempt.mayJoinTake);
    if (done.length === 0 && !shared.suspects.isNext(jobs)) {
      take.push("BLOCK", jobs.definition.stopRequested ? 1 : Math.ceil(Math.min(BLOCK_MS, jobs.leaseMs / 4)));
    }
    // Which attempt is the last depends on a limit that an operator or a later release can change.
    const commands = sent < jobs.policyReadAt + POLICY_AGE_MS_MAX ? [take] : [take, jobs.policyLookup];
    this.#isInDoubt = true;
    const [reply, policy] = await (done.length > 0
      ? this.results.acknowledgeWith(commands, done)
      : jobs.send(...commands));
    this.#isInDoubt = false;
    jobs.updatePolicy(policy);
    if (reply instanceof ServerError) await this.#recover(reply, limitsSuspects);
    return Array.isArray(reply) ? this.#accept(reply.map(asMap<Taken>), sent) : [];
  }

  async #recover(error: ServerError, limitedSuspects: boolean): Promise<void> {
    const { definition } = this.jobs;
    if (isRemoval(error)) {
      definition.warn(`setting the group up again after: ${error.message}`);
      return definition.stream.restoreGroups();
    }
    if (error.code !== "ERR" || !limitedSuspects) throw error;
    if (this.#oldServerUntil === 0 && !definition.processes) {
      definition.warn(
        "the server cannot keep suspects apart, so a job that crashes this process can take others with it; " +
          "upgrade the server and run `weir upgrade finalize`, or set processes",
      );
    }
    this.#oldServerUntil = performance.now() + OLD_SERVER_MS;
  }

  async #accept(delivered: Taken[], sent: number): Promise<Attempt[]> {
    const { jobs } = this;
    jobs.leaseMs = delivered[0]?.lease ?? jobs.leaseMs;
    let attempts = delivered.map((taken) => new Attempt(jobs.definition, taken, sent));
    if (performance.now() - sent > jobs.leaseMs / 2) {
      // Others may have these jobs by now. A slow link also needs smaller replies.
      this.#countMax = Math.ceil(delivered.length / 2);
      this.#isInDoubt = true;
      const lost = new Set(await this.leases.extend(attempts));
      this.#isInDoubt = false;
      attempts = attempts.filter((attempt) => !lost.has(attempt));
    } else {
      this.#countMax++;
    }
    this.#token = randomUUID();
    return attempts;
  }
}

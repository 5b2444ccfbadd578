/** Sends a worker's takes, and recovers their lost replies. */

import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { setImmediate as nextTurn } from "node:timers/promises";
import type { Admission } from "./admission.js";
import { Attempt, linkRuns } from "./attempt.js";
import { asMap } from "./connection.js";
import { QueueError, ServerError } from "./errors.js";
import type { Taken } from "./execution.js";
import { type Holdings, isRemoval } from "./holdings.js";
import type { Demand, Intake } from "./intake.js";
import type { Leases } from "./leases.js";
import type { Results } from "./results.js";
import { shared } from "./shared.js";
import { type Command, SILENCE_MS } from "./socket.js";

const BLOCK_MS = 1000;
const IDLE_BLOCK_MS = 4500;
/** A node has at least this long to reply after a block. */
const REPLY_MS = 2500;
const ABANDONED_MAX = 100;
const OLD_SERVER_MS = 60_000;
const POLICY_AGE_MS_MAX = 1000;
/** How an older release rejects RETRIES, and how a cluster or a shard at a lower level does. */
const LACKS_RETRIES = /^ERR syntax error|format level 10/;

export class Taker {
  readonly consumer = `${hostname()}-${process.pid}-${randomUUID().slice(0, 8)}`;
  isTaking = true;
  #token = randomUUID();
  /** The demand of a take whose lost reply may have delivered jobs under the token. */
  #inDoubt: Demand | undefined;
  #isIdle = false;
  #countMax = Infinity;
  /** Until then, the server is assumed to lack SUSPECTS. */
  #oldServerUntil = 0;
  /** Until then, the server is assumed to lack RETRIES. */
  #lacksRetriesUntil = 0;
  #cloggedAt: number | undefined;

  constructor(
    readonly jobs: Holdings,
    readonly leases: Leases,
    readonly results: Results,
    readonly admission: Admission,
    readonly intake: Intake,
  ) {}

  async take(): Promise<void> {
    // The handlers that finish in this turn of the event loop share one request.
    await nextTurn();
    const { jobs, intake } = this;
    if (jobs.definition.stopRequested && !this.#inDoubt) this.isTaking = false;
    if (!this.isTaking || this.#isClogged()) return jobs.changedOrTick();
    // After the event loop was blocked, a late result still counts unless this worker takes the job again first.
    const oldest = jobs.held.first;
    if (oldest && performance.now() >= oldest.renewedAt + oldest.leaseMs) return jobs.changedOrTick();
    const demand = this.#inDoubt ?? this.#nextDemand();
    if (!demand) return jobs.changedOrTick();
    let attempts: Attempt[] = [];
    try {
      const token = this.#token;
      attempts = await this.#request(demand);
      const rescue = intake.claim?.();
      if (rescue) {
        // The server keeps one token, so the thread's late repeat must not follow a new take. It may also lose its reply.
        this.#token = token;
        this.#inDoubt = { count: 1, blockMsMax: 0 };
        return await rescue;
      }
    } finally {
      if (!this.#inDoubt && !intake.admit(attempts, demand)) this.#token = randomUUID();
      shared.suspects.release(jobs);
    }
    await intake.start(attempts);
    if (attempts.length > 0 || !shared.suspects.isNext(jobs)) return;
    if (![...jobs.held].some((each) => each.mayJoinTake)) await jobs.changedOrTick();
  }

  #nextDemand(): Demand | undefined {
    const demand = this.intake.demand();
    if (!demand) return undefined;
    demand.count = Math.min(demand.count, this.#countMax);
    demand.ahead &&= Math.min(demand.ahead, this.#countMax - demand.count);
    this.intake.expect?.(demand, [...this.#command({ count: 1 }), "SUSPECTS", 0, "BLOCK", 1]);
    return demand;
  }

  #command({ count, ahead, run }: Demand): Command {
    const take: Command = ["XTAKE", ...this.jobs.group, this.consumer, "COUNT", count, "TOKEN", this.#token];
    if (ahead) take.push("AHEAD", ahead);
    if (run) take.push("RUN", run);
    return take;
  }

  /** Whether too many cancelled handlers are running. If that lasts for a lease, only a restart frees what they hold. */
  #isClogged(): boolean {
    const { abandoned, definition, leaseMs } = this.jobs;
    const calls = abandoned.size && new Set([...abandoned].map((attempt) => attempt.batch ?? attempt)).size;
    if (calls <= Math.max(ABANDONED_MAX, definition.slots)) {
      this.#cloggedAt = undefined;
      return false;
    }
    this.#cloggedAt ??= performance.now();
    if (performance.now() < this.#cloggedAt + leaseMs) return true;
    throw new QueueError(
      `${definition.title}: ${calls} cancelled handlers have not returned, so the worker must restart; ` +
        "pass job.signal to their calls, or set processes so that a timeout kills them",
    );
  }

  /** Asks for the rules for retries of format level 10. If the server lacks them, repeats the take without. */
  async #request(demand: Demand): Promise<Attempt[]> {
    if (performance.now() >= this.#lacksRetriesUntil) {
      try {
        return await this.#send(demand, true);
      } catch (error) {
        if (!lacksRetries(error)) throw error;
        this.#lacksRetriesUntil = performance.now() + OLD_SERVER_MS;
      }
    }
    return this.#send(demand, false);
  }

  async #send(demand: Demand, alternates: boolean): Promise<Attempt[]> {
    const { jobs } = this;
    const { count } = demand;
    const sent = performance.now();
    const take = this.#command(demand);
    const limitsSuspects = sent >= this.#oldServerUntil;
    const { processes, slots } = jobs.definition;
    const suspects = limitsSuspects && count > 0 && !processes ? Math.min(shared.suspects.ask(jobs), count) : count;
    if (limitsSuspects) take.push("SUSPECTS", suspects);
    if (alternates) take.push("RETRIES", "ALTERNATE");
    if (alternates && slots > 1 && !processes) take.push("TOGETHER", slots);
    const tasks = alternates && this.admission.namedTasks;
    if (tasks) take.push("TASKS", tasks.length, ...tasks);
    // After an error, the take and the results are retried separately, so that neither holds up the other.
    const done = this.#inDoubt ? [] : this.results.planForTake();
    const blockMs = done.length > 0 ? 0 : this.#blockMs(demand, suspects);
    // Which attempt is the last depends on a limit that an operator or a later release can change.
    const isLong = blockMs > BLOCK_MS;
    const lookup = isLong || sent < jobs.policyReadAt + POLICY_AGE_MS_MAX ? [] : [jobs.policyLookup];
    this.#inDoubt = demand;
    let replies: unknown[];
    if (done.length > 0) replies = await this.results.acknowledgeWith([take, ...lookup], done);
    else replies = await (blockMs > 0 ? this.#block(take, blockMs, lookup) : jobs.send(take, ...lookup));
    if (isLong && Array.isArray(replies[0])) replies.push(...(await jobs.send(jobs.policyLookup)));
    const [reply, policy] = replies;
    if (alternates && lacksRetries(reply)) throw reply;
    this.admission.hasLevel10 = alternates;
    this.#inDoubt = undefined;
    this.#isIdle = blockMs > 0 && reply === null;
    jobs.updatePolicy(policy);
    if (reply instanceof ServerError) await this.#recover(reply, demand, limitsSuspects);
    return Array.isArray(reply) ? this.#accept(reply.map(asMap<Taken>), demand, sent) : [];
  }

  #blockMs({ count, blockMsMax = Infinity }: Demand, suspects: number): number {
    const { jobs } = this;
    if (count === 0 || shared.suspects.isNext(jobs)) return 0;
    if (jobs.definition.stopRequested) return 1;
    // A take that asks for no suspect does not wake for one.
    const isIdle = this.#isIdle && suspects > 0 && jobs.held.size === 0;
    return Math.ceil(Math.min(isIdle ? IDLE_BLOCK_MS : BLOCK_MS, jobs.leaseMs / 4, blockMsMax));
  }

  /** A second take with the same token ends the first. If both get jobs, those are the same. */
  async #block(take: Command, blockMs: number, lookup: Command[]): Promise<unknown[]> {
    const { jobs } = this;
    let repeat: Promise<unknown[]> | undefined;
    jobs.interrupt = () => void (repeat ??= jobs.send([...take, "BLOCK", 1])).catch(() => undefined);
    let replies: unknown[];
    try {
      const silenceMs = Math.max(SILENCE_MS, blockMs + REPLY_MS);
      replies = await jobs.definition.stream.connection.send([[...take, "BLOCK", blockMs], ...lookup], silenceMs);
    } finally {
      jobs.interrupt = undefined;
      if (repeat) await repeat;
    }
    const [second] = repeat ? await repeat : [];
    return Array.isArray(second) ? replies.with(0, second) : replies;
  }

  async #recover(error: ServerError, { ahead, run }: Demand, limitedSuspects: boolean): Promise<void> {
    const { definition } = this.jobs;
    if (isRemoval(error)) {
      definition.warn(`setting the group up again after: ${error.message}`);
      return definition.stream.restoreGroups();
    }
    if (error.code === "ERR" && (ahead || run)) {
      if (this.jobs.lacksAheadUntil === 0) {
        definition.warn(
          "the server cannot deliver jobs ahead or in runs, so this worker takes them only for free slots; " +
            "upgrade the server and run `weir upgrade finalize`",
        );
      }
      this.jobs.lacksAheadUntil = performance.now() + OLD_SERVER_MS;
      return;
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

  async #accept(delivered: Taken[], demand: Demand, sent: number): Promise<Attempt[]> {
    const { jobs } = this;
    jobs.leaseMs = delivered[0]?.lease ?? jobs.leaseMs;
    let attempts = delivered.map((taken) => new Attempt(jobs.definition, taken, sent));
    if (performance.now() - sent > jobs.leaseMs / 2) {
      // Others may have these jobs by now. A slow link also needs smaller replies.
      this.#countMax = Math.ceil(delivered.length / 2);
      this.#inDoubt = demand;
      const lost = new Set(await this.leases.extend(attempts));
      this.#inDoubt = undefined;
      attempts = attempts.filter((attempt) => !lost.has(attempt));
    } else {
      this.#countMax++;
    }
    this.#token = randomUUID();
    linkRuns(attempts);
    return attempts;
  }
}

function lacksRetries(error: unknown): error is QueueError {
  return error instanceof QueueError && LACKS_RETRIES.test(error.message);
}

/**
 * Takes, renews and settles the jobs of one group. Each has its own loop, so none waits for another's reply.
 *
 * A take also acknowledges the jobs that have just succeeded without writes, so that both share one log entry.
 */

import { randomUUID } from "node:crypto";
import { hostname } from "node:os";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { Attempt, DONE, type Result, type Taken } from "./attempt.js";
import { asMap, Backoff, checked } from "./connection.js";
import { BYTES_MAX } from "./entry.js";
import { ServerError, UnavailableError } from "./errors.js";
import type { Definition } from "./options.js";
import { type Argument, type Command, SILENCE_MS } from "./socket.js";
import type { Policy } from "./stream.js";

export const TICK_MS = 50;
const BLOCK_MS = 1000;
/** Frequent renewals notice a lost lease early, and survive an operator who shortens it. */
const RENEW_MS = 1000;
const CLEANUP_MS = 2000;
const PIPELINE_COMMANDS_MAX = 1000;
/** Refused commits share one warning, until none has been refused for this long. */
const FULL_QUIET_MS = 60_000;
const RETURNED: Result = { action: "SILENT" };
const OUTCOMES = { DONE: "done", FAIL: "failed", FATAL: "failed", SILENT: "returned" } as const;

/** The attempts of one run. */
export interface Summary {
  done: number;
  failed: number;
  /** Given back without spending an attempt, as by `RetryAfter` or a shutdown. */
  returned: number;
  /** The server rejected the result as late, or never confirmed it. */
  lost: number;
}

export class Worker {
  /** The attempts that are not settled. */
  readonly held = new Set<Attempt>();
  /** Those that use a slot, because they have no result yet or are committing writes. */
  readonly active = new Set<Attempt>();
  /** The attempts whose handlers have not returned, even if they were cancelled. */
  readonly #running = new Set<Attempt>();
  token = randomUUID();
  /** Whether a lost reply may have delivered jobs under the token. */
  #isInDoubt = false;
  isTaking = true;
  #countMax = Infinity;
  #leaseMs: number;
  #slots: number;
  #adaptedAt = 0;
  #blockedAt = 0;
  #warnFullAt = 0;
  #isClosed = false;
  failure: Error | undefined;
  readonly #group: string[];
  readonly #consumer = `${hostname()}-${process.pid}-${randomUUID().slice(0, 8)}`;
  readonly #sleepers: (() => void)[] = [];

  constructor(readonly definition: Definition, private policy: Policy, readonly summary: Summary) {
    this.#group = [definition.stream.name, definition.group];
    this.#leaseMs = policy.ackwait;
    this.#slots = definition.concurrency;
  }

  start(): void {
    const { stream, title, concurrency } = this.definition;
    stream.log.info(`${title}: started with concurrency ${concurrency}`);
    void this.#repeat(() => this.#take());
    void this.#repeat(() => this.#settle());
    void this.#repeat(() => this.#renew());
    void this.#repeat(() => this.#watch());
  }

  returnJobs(): void {
    const result: Result = { action: "SILENT", error: "Shutdown: the worker stopped before the job was finished" };
    for (const attempt of this.held) {
      attempt.settleAt = 0;
      attempt.mayWaitForRoom = false;
      this.#cancel(attempt, result, CLEANUP_MS);
    }
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    if (this.held.size > 0) {
      this.summary.lost += this.held.size;
      this.definition.warn(`${this.held.size} results are not confirmed, so those jobs may run again`);
    } else if (!this.isTaking) {
      await this.#send(["XGROUP", "DELCONSUMER", ...this.#group, this.#consumer]).catch(() => undefined);
    }
  }

  async #repeat(step: () => Promise<void>): Promise<void> {
    let backoff: Backoff | undefined;
    while (!this.#isClosed) {
      try {
        await step();
        backoff = undefined;
      } catch (error) {
        const isFull = error instanceof ServerError && error.code === "OOM";
        if (!isFull && !(error instanceof UnavailableError)) this.failure ??= error as Error;
        backoff ??= new Backoff(this.definition.stream.log);
        await backoff.wait(error as Error);
      }
    }
  }

  /** Waits for the next result, free slot or tick. */
  #changed(): Promise<void> {
    return new Promise((resolve) => this.#sleepers.push(resolve));
  }

  #notify(): void {
    for (const wake of this.#sleepers.splice(0)) wake();
  }

  /** Cancelled handlers and unconfirmed results use no slot, until there are as many of them as slots. */
  #freeSlots(): number {
    const slots = this.definition.concurrency;
    return Math.min(this.#slots - this.active.size, 2 * slots - this.#running.size, 2 * slots - this.held.size);
  }

  async #take(): Promise<void> {
    // The handlers that finish in this turn of the event loop share one request.
    await nextTurn();
    const { stream, title, stopRequested } = this.definition;
    if (stopRequested && !this.#isInDoubt) this.isTaking = false;
    const count = Math.min(this.#freeSlots(), this.#countMax);
    if (count <= 0 && this.held.size === 0) {
      throw new UnavailableError(`${title}: no job can start until a cancelled handler returns`);
    }
    // After the event loop was blocked, a late result still counts unless this worker takes the job again first.
    const [oldest] = this.held;
    const isBehind = oldest && performance.now() >= oldest.renewedAt + oldest.leaseMs;
    if (count <= 0 || isBehind || !this.isTaking) return this.#changed();
    const blockMs = stopRequested ? 1 : Math.ceil(Math.min(BLOCK_MS, this.#leaseMs / 4));
    const take: Command = ["XTAKE", ...this.#group, this.#consumer, "COUNT", count, "TOKEN", this.token];
    // After an error, the take and the results are retried separately, so that neither holds up the other.
    const done = this.#isInDoubt ? [] : [...this.held].filter((attempt) => attempt.mayJoinTake);
    const sent = performance.now();
    this.#isInDoubt = true;
    const [reply] = await (done.length > 0 ? this.#acknowledgeWith(take, done) : this.#send([...take, "BLOCK", blockMs]));
    this.#isInDoubt = false;
    if (reply instanceof ServerError) {
      if (!isRemoval(reply)) throw reply;
      this.definition.warn(`setting the group up again after: ${reply.message}`);
      await stream.restoreGroups();
    } else if (Array.isArray(reply)) {
      await this.#accept(reply.map(asMap<Taken>), sent);
    }
  }

  /** Settles `done`, and returns the remaining reply. `take` must not block, because both replies are awaited together. */
  async #acknowledgeWith(take: Command, done: Attempt[]): Promise<unknown[]> {
    const [reply, ...rest] = await this.#sendResults(done, [this.#xsettle(["DONE"], done), take]);
    done.forEach((attempt, index) => this.#release(attempt, DONE, isAccepted(reply, index)));
    return rest;
  }

  async #accept(jobs: Taken[], sent: number): Promise<void> {
    this.#leaseMs = jobs[0]?.lease ?? this.#leaseMs;
    const attempts = new Set(jobs.map((job) => new Attempt(this.definition.stream, job, sent)));
    if (performance.now() - sent > this.#leaseMs / 2) {
      // Others may have these jobs by now. A slow link also needs smaller replies.
      this.#countMax = Math.ceil(jobs.length / 2);
      this.#isInDoubt = true;
      for (const lost of await this.#extend([...attempts])) attempts.delete(lost);
      this.#isInDoubt = false;
    } else {
      this.#countMax++;
    }
    this.token = randomUUID();
    for (const attempt of attempts) {
      this.held.add(attempt);
      this.active.add(attempt);
    }
    let yieldAt = performance.now() + TICK_MS;
    for (const attempt of attempts) {
      const isLate = performance.now() - attempt.renewedAt > (attempt.leaseMs * 2) / 3 && attempts.size > 1;
      if (isLate || this.definition.stopRequested || this.#isClosed) this.#finish(attempt, RETURNED);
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
    attempt.timeoutAt = performance.now() + this.definition.timeoutMs;
    this.#running.add(attempt);
    const result = await attempt.run(this.definition.handler);
    this.#running.delete(attempt);
    if (this.#finish(attempt, result) && OUTCOMES[result.action] === "failed") {
      this.definition.warn(`${attempt.title} failed: ${result.error}`);
    }
  }

  /** The first result wins, so a handler that returns early because it was cancelled does not finish its job. */
  #finish(attempt: Attempt, result: Result): boolean {
    if (attempt.result) return false;
    attempt.result = result;
    if (!attempt.hasCommit) this.active.delete(attempt);
    this.#notify();
    return true;
  }

  /** The worker keeps the job until its handler returns, but for at most `keepMs`. */
  #cancel(attempt: Attempt, result: Result, keepMs = 0): void {
    if (!this.#finish(attempt, result)) return;
    attempt.settleAt = performance.now() + keepMs;
    this.definition.warn(`cancelled ${attempt.title}: ${result.error}`);
    attempt.controller.abort(new Error(result.error));
  }

  async #watch(): Promise<void> {
    const before = performance.now();
    await sleep(TICK_MS);
    this.#notify();
    const now = performance.now();
    this.#adaptSlots(now, now - before);
    for (const attempt of this.held) {
      if (now >= attempt.timeoutAt) {
        // Later jobs of a key should not overtake a handler that is still running.
        const keepMs = attempt.fields.key ? attempt.leaseMs : 0;
        this.#cancel(attempt, failure(`Timeout: the handler took over ${this.definition.timeoutMs / 1000}s`), keepMs);
      } else if (now >= attempt.renewedAt + attempt.leaseMs && now >= this.#blockedAt + RENEW_MS) {
        // After a blocked event loop, a renewal has had its chance to revive the lease.
        this.#cancel(attempt, failure("LeaseLost: the worker could not renew the lease in time"));
      }
    }
  }

  /** The times for which concurrent handlers block the event loop add up, so fewer of them keep their leases. */
  #adaptSlots(now: number, tickMs: number): void {
    if (tickMs > this.#leaseMs / 3 && this.held.size > 0) {
      this.#slots = Math.ceil((this.#slots * this.#leaseMs) / 4 / tickMs);
      this.#blockedAt = this.#adaptedAt = now;
      this.definition.warn(`the event loop was blocked for ${Math.round(tickMs)}ms; concurrency is ${this.#slots} for now`);
    } else if (now > this.#adaptedAt + this.#leaseMs) {
      this.#slots = Math.min(2 * this.#slots, this.definition.concurrency);
      this.#adaptedAt = now;
    }
  }

  async #renew(): Promise<void> {
    await sleep(TICK_MS);
    const now = performance.now();
    const attempts = [...this.held];
    if (attempts.every((attempt) => now < attempt.renewedAt + Math.min(RENEW_MS, attempt.leaseMs / 3))) return;
    for (const lost of await this.#extend(attempts)) {
      // A full server may refuse a commit before it checks the guard.
      lost.mayWaitForRoom = false;
      this.#cancel(lost, failure("LeaseLost: the server has taken the job back"));
    }
  }

  /** Renews leases, and returns the attempts that have lost theirs. */
  async #extend(attempts: Attempt[]): Promise<Attempt[]> {
    const sent = performance.now();
    const commands: Command[] = [this.#xsettle(["RENEW"], attempts), ["XINFO", "POLICY", ...this.#group]];
    // A silent node must leave time to try another.
    const silenceMs = Math.min(SILENCE_MS, Math.max(1000, this.#leaseMs / 3));
    const [reply, policy] = await this.definition.stream.connection.send(commands, silenceMs);
    const lost = attempts.filter((_, index) => !isAccepted(reply, index));
    // An operator may have changed the lease.
    const { ackwait, consumerttl } = asMap<Record<string, number>>(policy);
    for (const attempt of attempts) {
      attempt.renewedAt = sent;
      attempt.leaseMs = Math.min(ackwait || this.#leaseMs, consumerttl || Infinity);
    }
    return lost;
  }

  async #settle(): Promise<void> {
    // A take waits for one turn, and gets the first choice of results.
    await nextTurn();
    await nextTurn();
    const plain = new Map<Result, Attempt[]>();
    const commits: Attempt[] = [];
    const transactions: Command[] = [];
    let size = 0;
    for (const attempt of this.held) {
      if (plain.size + transactions.length >= PIPELINE_COMMANDS_MAX || size >= BYTES_MAX) break;
      if (attempt.isSettling || attempt.isCommitPostponed) continue;
      if (attempt.hasCommit) {
        commits.push(attempt);
        transactions.push(["MULTI"], this.#xsettle(["GUARD", "DONE"], [attempt]), ...attempt.writes, ["EXEC"]);
        size += attempt.writtenBytes;
      } else if (attempt.result && !(this.#running.has(attempt) && performance.now() < attempt.settleAt)) {
        if (!plain.has(attempt.result)) plain.set(attempt.result, []);
        plain.get(attempt.result)?.push(attempt);
      }
    }
    if (plain.size + commits.length === 0) return this.#changed();
    const settlements = [...plain].map(([result, attempts]) => this.#xsettle(argumentsOf(result), attempts));
    // The log says when a job has had its last attempt, and an operator may have changed that limit.
    const hasFailure = [...plain.keys()].some(({ action }) => action === "FAIL");
    const lookup: Command[] = hasFailure ? [["XINFO", "POLICY", ...this.#group]] : [];
    const replies = await this.#sendResults([...plain.values(), commits].flat(), [...settlements, ...transactions, ...lookup]);
    if (hasFailure) this.policy = asMap(replies.pop());
    for (const [result, attempts] of plain) {
      const reply = replies.shift();
      attempts.forEach((attempt, index) => this.#release(attempt, result, isAccepted(reply, index)));
    }
    for (const attempt of commits) this.#committed(attempt, replies.splice(0, attempt.writes.length + 3));
    this.#notify();
  }

  /** Keeps the other loop from sending the same results meanwhile. */
  async #sendResults(attempts: Attempt[], commands: Command[]): Promise<unknown[]> {
    for (const attempt of attempts) attempt.isSettling = true;
    try {
      return await this.#send(...commands);
    } finally {
      for (const attempt of attempts) attempt.isSettling = false;
    }
  }

  #committed(attempt: Attempt, replies: unknown[]): void {
    const refusal = replies.find((reply) => reply instanceof ServerError);
    if (!refusal || refusal.code === "SETTLED" || refusal.code === "STALE") {
      return this.#release(attempt, DONE, refusal?.code !== "STALE");
    }
    if (refusal.code === "OOM" && attempt.mayWaitForRoom) return this.#waitForRoom(attempt, refusal);
    this.definition.warn(`cannot commit the writes of ${attempt.title}: ${refusal.message}`);
    // A full server is not the job's fault. Either result is stale if an earlier try has committed.
    attempt.result = { action: refusal.code === "OOM" ? "SILENT" : "FAIL", error: `CommitFailed: ${refusal.message}` };
  }

  #waitForRoom(attempt: Attempt, { message }: ServerError): void {
    attempt.postponeCommit();
    // Results are sent in the order of this set, so repeated commits starve no others.
    this.held.delete(attempt);
    this.held.add(attempt);
    if (performance.now() >= this.#warnFullAt) {
      this.definition.warn(`the server is full; keeping finished jobs and repeating their commits until it has room: ${message}`);
    }
    this.#warnFullAt = performance.now() + FULL_QUIET_MS;
  }

  #release(attempt: Attempt, result: Result, wasAccepted: boolean): void {
    if (!wasAccepted && !attempt.controller.signal.aborted) {
      this.definition.warn(`the result of ${attempt.title} came too late, and was discarded`);
    }
    const isLast = result.action === "FAIL" && attempt.taken.attempt === this.policy.maxdeliver;
    if (wasAccepted && (isLast || result.action === "FATAL")) {
      this.definition.warn(`giving up on ${attempt.title}; \`weir dlq list\` shows dead jobs`);
    }
    this.summary[wasAccepted ? OUTCOMES[result.action] : "lost"]++;
    this.held.delete(attempt);
    this.active.delete(attempt);
  }

  #xsettle(action: Argument[], attempts: Attempt[]): Command {
    const receipts = attempts.map(({ taken }) => taken.receipt);
    return ["XSETTLE", ...this.#group, ...action, "RECEIPTS", receipts.length, ...receipts];
  }

  #send(...commands: Command[]): Promise<unknown[]> {
    return this.definition.stream.connection.send(commands);
  }
}

const failure = (error: string): Result => ({ action: "FAIL", error });

function argumentsOf({ action, delayMs, error }: Result): Argument[] {
  return [action, ...(delayMs === undefined ? [] : ["DELAY", delayMs]), ...(error === undefined ? [] : ["ERROR", error])];
}

/** Whether the group or its policy no longer exists. */
function isRemoval(error: ServerError): boolean {
  return error.code === "NOGROUP" || error.message.includes("needs a group with ACKWAIT");
}

/** Whether one receipt of an XSETTLE was valid. */
function isAccepted(reply: unknown, index: number): boolean {
  if (reply instanceof ServerError && isRemoval(reply)) return false;
  return (checked([reply])[0] as string[])[index] !== "stale";
}

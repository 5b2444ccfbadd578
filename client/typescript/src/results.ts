/** Sends a worker's results and commits to the server, and counts their outcomes. */

import { setImmediate as nextTurn } from "node:timers/promises";
import type { Attempt } from "./attempt.js";
import { BYTES_MAX } from "./entry.js";
import { ServerError } from "./errors.js";
import { type Holdings, isAccepted } from "./holdings.js";
import { logError } from "./log.js";
import { DONE, OUTCOMES, type Result } from "./result.js";
import type { Argument, Command } from "./socket.js";

const PIPELINE_COMMANDS_MAX = 1000;
/** Refused commits share one warning, until none has been refused for this long. */
const FULL_QUIET_MS = 60_000;

/** The attempts of one run. */
export interface Summary {
  done: number;
  failed: number;
  /** Given back without spending an attempt, as by `RetryAfter` or a shutdown. */
  returned: number;
  /** The server rejected the result as late, or never confirmed it. */
  lost: number;
}

export class Results {
  #warnFullAt = 0;

  constructor(
    readonly jobs: Holdings,
    readonly summary: Summary,
  ) {}

  async settle(): Promise<void> {
    // A take waits for one turn, and gets the first choice of results.
    await nextTurn();
    await nextTurn();
    const plain = new Map<Result, Attempt[]>();
    const commits: Attempt[] = [];
    const transactions: Command[] = [];
    let size = 0;
    for (const attempt of this.jobs.held) {
      if (plain.size + transactions.length >= PIPELINE_COMMANDS_MAX || size >= BYTES_MAX) break;
      if (attempt.isSettling || attempt.isCommitPostponed) continue;
      if (attempt.hasCommit) {
        commits.push(attempt);
        transactions.push(["MULTI"], this.jobs.xsettle(["GUARD", "DONE"], [attempt]), ...attempt.writes, ["EXEC"]);
        size += attempt.writtenBytes;
      } else if (attempt.result && !(this.jobs.running.has(attempt) && performance.now() < attempt.settleAt)) {
        if (!plain.has(attempt.result)) plain.set(attempt.result, []);
        plain.get(attempt.result)?.push(attempt);
      }
    }
    if (plain.size + commits.length === 0) return this.jobs.changed();
    const settlements = [...plain].map(([result, attempts]) => this.jobs.xsettle(argumentsOf(result), attempts));
    // The log says when a job has had its last attempt, and an operator may have changed that limit.
    const hasFailure = [...plain.keys()].some(({ action }) => action === "FAIL");
    const lookup: Command[] = hasFailure ? [this.jobs.policyLookup] : [];
    const replies = await this.#sendResults([...plain.values(), commits].flat(), [
      ...settlements,
      ...transactions,
      ...lookup,
    ]);
    if (hasFailure) this.jobs.updatePolicy(replies.pop());
    for (const [result, attempts] of plain) {
      const reply = replies.shift();
      attempts.forEach((attempt, index) => this.#release(attempt, result, isAccepted(reply, index)));
    }
    for (const attempt of commits) this.#committed(attempt, replies.splice(0, attempt.writes.length + 3));
    this.jobs.notify();
  }

  /** Settles `done`, and returns the other replies. `take` must not block, because all are awaited together. */
  async acknowledgeWith(take: Command[], done: Attempt[]): Promise<unknown[]> {
    const [reply, ...rest] = await this.#sendResults(done, [this.jobs.xsettle(["DONE"], done), ...take]);
    done.forEach((attempt, index) => this.#release(attempt, DONE, isAccepted(reply, index)));
    return rest;
  }

  /** Keeps the other loop from sending the same results meanwhile. */
  async #sendResults(attempts: Attempt[], commands: Command[]): Promise<unknown[]> {
    for (const attempt of attempts) attempt.isSettling = true;
    try {
      return await this.jobs.send(...commands);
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
    this.jobs.definition.warn(`cannot commit the writes of ${attempt.title}: ${refusal.message}`);
    // A full server is not the job's fault. Either result is stale if an earlier try has committed.
    attempt.setResult({
      action: refusal.code === "OOM" ? "SILENT" : "FAIL",
      error: `CommitFailed: ${refusal.message}`,
    });
  }

  #waitForRoom(attempt: Attempt, { message }: ServerError): void {
    attempt.postponeCommit();
    // Results are sent in the order of this set, so repeated commits starve no others.
    this.jobs.held.delete(attempt);
    this.jobs.held.add(attempt);
    if (performance.now() >= this.#warnFullAt) {
      this.jobs.definition.warn(
        `the server is full; keeping finished jobs and repeating their commits until it has room: ${message}`,
      );
    }
    this.#warnFullAt = performance.now() + FULL_QUIET_MS;
  }

  #release(attempt: Attempt, result: Result, wasAccepted: boolean): void {
    if (!wasAccepted && !attempt.controller.signal.aborted) {
      this.jobs.definition.warn(`the result of ${attempt.title} came too late, and was discarded`);
    }
    const isLast = result.action === "FAIL" && attempt.taken.attempt === this.jobs.policy.maxdeliver;
    if (wasAccepted && (isLast || result.action === "FATAL")) {
      const { stream, title } = this.jobs.definition;
      logError(stream.log, `${title}: giving up on ${attempt.title}; \`weir dlq list\` shows dead jobs`);
    }
    this.summary[wasAccepted ? OUTCOMES[result.action] : "lost"]++;
    this.jobs.release(attempt, wasAccepted ? undefined : "LeaseLost: the result came too late");
  }
}

function argumentsOf({ action, delayMs, error }: Result): Argument[] {
  return [
    action,
    ...(delayMs === undefined ? [] : ["DELAY", delayMs]),
    ...(error === undefined ? [] : ["ERROR", error]),
  ];
}

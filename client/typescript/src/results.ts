/** Sends a worker's results and commits to the server, and counts their outcomes. */

import { setImmediate as nextTurn } from "node:timers/promises";
import type { Attempt } from "./attempt.js";
import { ServerError } from "./errors.js";
import { answerOf, type Holdings, isRemoval } from "./holdings.js";
import { logError } from "./log.js";
import { LARGE_RESULT_ADVICE } from "./notes.js";
import { explained } from "./records.js";
import { belowLevel10, CANCELLED, DONE, OUTCOMES, type Result, RETURNED, UNSTARTED } from "./result.js";
import { planSettlements, type Settlement } from "./settlements.js";
import type { Command } from "./socket.js";

/** Refused commits share one warning, until none has been refused for this long. */
const FULL_QUIET_MS = 60_000;
/** When a refused fan-out that the worker cannot keep runs again. */
const FAN_OUT_DELAY_MS = 60_000;
const NOTES_TOO_LARGE = /a job's notes are limited|a job has at most \d+ notes/;

/** The attempts of one run. */
export interface Summary {
  done: number;
  failed: number;
  /** Given back without spending an attempt, as by `RetryAfter`, `cancel` or a shutdown. */
  returned: number;
  /** The server rejected the result as late, or never confirmed it. */
  lost: number;
}

interface Verdict {
  attempt: Attempt;
  result: Result;
  wasAccepted: boolean;
}

export class Results {
  /** The settled attempts that look lost or dead, but whose jobs may have been cancelled. */
  readonly #unexplained: Verdict[] = [];
  #warnFullAt = 0;

  constructor(
    readonly jobs: Holdings,
    readonly summary: Summary,
  ) {}

  async settle(): Promise<void> {
    // A take waits for one turn, and gets the first choice of results.
    await nextTurn();
    await nextTurn();
    if (this.#unexplained.length > 0) await this.#explain(this.#unexplained.splice(0));
    const settlements = planSettlements(this.jobs, this.jobs.held);
    if (settlements.length === 0) return this.jobs.changed();
    // The log says when a job has had its last attempt, and an operator may have changed that limit.
    const hasFailure = settlements.some(({ result }) => result.action === "FAIL");
    const replies = await this.#send(settlements, hasFailure ? [this.jobs.policyLookup] : []);
    if (hasFailure) this.jobs.updatePolicy(replies.pop());
    for (const each of settlements) this.#conclude(each, replies.splice(0, each.commands.length));
    this.jobs.notify();
    this.jobs.onRoom?.();
  }

  /** Returns the settlements that may share a take's request. */
  planForTake(): Settlement[] {
    return planSettlements(
      this.jobs,
      [...this.jobs.held].filter((attempt) => attempt.mayJoinTake),
    );
  }

  /** Returns the replies to `take`, which must not block, because all are awaited together. */
  async acknowledgeWith(take: Command[], settlements: Settlement[]): Promise<unknown[]> {
    const replies = await this.#send(settlements, take);
    for (const each of settlements) this.#conclude(each, replies.splice(0, each.commands.length));
    // A refused result, or the next of a run, may be ready now.
    if (this.jobs.held.size > this.jobs.running.size) this.jobs.notify();
    return replies;
  }

  /** Keeps the other loop from sending the same results meanwhile. */
  async #send(settlements: Settlement[], more: Command[]): Promise<unknown[]> {
    const attempts = ([] as Attempt[]).concat(...settlements.map((each) => each.attempts));
    const sent = performance.now();
    for (const attempt of attempts) attempt.isSettling = true;
    try {
      const replies = await this.jobs.send(...settlements.flatMap((each) => each.commands), ...more);
      this.jobs.commitMs += (performance.now() - sent - this.jobs.commitMs) / 4;
      return replies;
    } finally {
      for (const attempt of attempts) attempt.isSettling = false;
    }
  }

  #conclude({ kind, attempts, result }: Settlement, replies: unknown[]): void {
    const refusal = replies.find((reply) => reply instanceof ServerError);
    const plain = refusal && refusal.code !== "OOM" && belowLevel10(result);
    for (const [index, attempt] of attempts.entries()) {
      if (plain) {
        if (attempt.result === result) attempt.result = plain;
      } else if (kind === "commit" && (!refusal || refusal.code === "SETTLED")) {
        this.#release(attempt, DONE, true);
      } else if (kind === "plain" || !refusal || (kind !== "commit" && isRemoval(refusal))) {
        const answer = answerOf(replies[0], index);
        if (answer === "early") this.#repeatLater(attempt);
        // The end of an earlier job of the run may have returned this one already.
        else this.#release(attempt, result, answer !== "stale" || (attempt.isCut && result === RETURNED));
      } else if (attempts.length > 1) {
        attempt.settlesAlone = true;
      } else if (attempt.predecessor || refusal.code === "EARLY") {
        this.#repeatLater(attempt);
      } else if (attempt.result === result) {
        attempt.settlesAlone = true;
        if (kind === "commit") this.#refuseCommit(attempt, refusal);
        else this.#recover(attempt, refusal);
      }
    }
  }

  /** The result is sent again after its predecessor's. If the worker no longer has that job, the run is over. */
  #repeatLater(attempt: Attempt): void {
    if (!attempt.predecessor) this.jobs.revoke(attempt, RETURNED);
  }

  #refuseCommit(attempt: Attempt, refusal: ServerError): void {
    if (refusal.code !== "STALE") return this.#recover(attempt, refusal);
    // A guard that fails changes nothing, so a cancelled job would stay `cancelling` until its lease ends.
    if (attempt.taken.job) this.jobs.revoke(attempt, RETURNED);
    else this.#release(attempt, DONE, false);
  }

  /** Prepares the attempt's next request. */
  #recover(attempt: Attempt, refusal: ServerError): void {
    if (attempt.notes.progress && !attempt.omitsProgress) {
      attempt.omitsProgress = true;
    } else if (refusal.code === "OOM" && attempt.mayWaitForRoom) {
      this.#waitForRoom(attempt, refusal);
    } else {
      const output = attempt.hasCommit ? "writes" : "result";
      this.jobs.definition.warn(`cannot commit the ${output} of ${attempt.title}: ${explained(refusal).message}`);
      attempt.omitsProgress = false;
      this.jobs.revoke(attempt, failedCommit(refusal));
    }
  }

  #waitForRoom(attempt: Attempt, refusal: ServerError): void {
    if (!attempt.fansOut) {
      attempt.postponeCommit();
      this.jobs.awaitingRoom.add(attempt);
      if (this.jobs.settlesBehind) this.jobs.active.add(attempt);
    } else if (this.jobs.park(attempt)) {
      attempt.postponeCommit(this.jobs.parked.size);
    } else {
      this.jobs.revoke(attempt, { ...failedCommit(refusal), delayMs: FAN_OUT_DELAY_MS });
    }
    // Results are sent in the order of this set, so repeated commits starve no others.
    this.jobs.held.delete(attempt);
    this.jobs.held.add(attempt);
    if (performance.now() >= this.#warnFullAt) {
      this.jobs.definition.warn(
        `the server is full; keeping finished jobs and repeating their commits until it has room: ${refusal.message}`,
      );
    }
    this.#warnFullAt = performance.now() + FULL_QUIET_MS;
  }

  #release(attempt: Attempt, result: Result, wasAccepted: boolean): void {
    if (result === UNSTARTED) return this.jobs.release(attempt);
    if (!wasAccepted) this.#returnUnstarted(attempt);
    const verdict = { attempt, result, wasAccepted };
    if (!attempt.taken.job || (wasAccepted && !this.#isFatal(attempt, result))) return this.#report(verdict);
    attempt.isSettling = true;
    this.#unexplained.push(verdict);
  }

  /** After a stale result, the server decides about the followers that have started. */
  #returnUnstarted({ follower }: Attempt): void {
    while (follower && !this.jobs.buffered.has(follower)) follower = follower.follower;
    if (follower) this.jobs.finish(follower, UNSTARTED);
  }

  async #explain(verdicts: Verdict[]): Promise<void> {
    const cancelled = await this.jobs.findCancelled(verdicts.map(({ attempt }) => attempt));
    for (const attempt of cancelled) {
      attempt.setResult(CANCELLED);
      this.#report({ attempt, result: CANCELLED, wasAccepted: true });
    }
    for (const verdict of verdicts) if (!cancelled.has(verdict.attempt)) this.#report(verdict);
    this.jobs.notify();
  }

  #isFatal({ taken, isLastOfTask }: Attempt, { action }: Result): boolean {
    const isLast = isLastOfTask || taken.attempt === this.jobs.policy.maxdeliver;
    return action === "FATAL" || (action === "FAIL" && isLast);
  }

  #report({ attempt, result, wasAccepted }: Verdict): void {
    if (!wasAccepted && !attempt.controller.isAborted) {
      this.jobs.definition.warn(`the result of ${attempt.title} came too late, and was discarded`);
    }
    if (wasAccepted && this.#isFatal(attempt, result)) {
      const { stream, title } = this.jobs.definition;
      logError(stream.log, `${title}: giving up on ${attempt.title}; \`weir dlq list\` shows dead jobs`);
    }
    this.summary[wasAccepted ? OUTCOMES[result.action] : "lost"]++;
    this.jobs.release(attempt, wasAccepted ? undefined : "LeaseLost: the result came too late");
  }
}

/** Each of these results is stale if an earlier try has committed. */
function failedCommit(refusal: ServerError): Result {
  const error = `CommitFailed: ${explained(refusal).message}`;
  // A full server is not the job's fault.
  if (refusal.code === "OOM") return { action: "SILENT", error };
  if (NOTES_TOO_LARGE.test(refusal.message)) return { action: "FATAL", error: `${error}; ${LARGE_RESULT_ADVICE}` };
  return { action: "FAIL", error };
}

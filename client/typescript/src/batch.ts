/** One call of a handler for batches. Each job runs as an ordinary attempt whose handler waits for that call. */

import { AsyncResource } from "node:async_hooks";
import type { Attempt } from "./attempt.js";
import { callAsHandler } from "./call-stack.js";
import { type BatchHandler, Fatal, RetryAfter, type RunningJob } from "./job.js";
import { describe, isError } from "./result.js";
import type { Starter } from "./starting.js";

const INTERRUPTED = "another job of its batch was cancelled, or lost its lease";

type Warn = (text: string) => void;

interface Member {
  attempt: Attempt;
  job: RunningJob;
  resolve: (value: unknown) => void;
  reject: (error: unknown) => void;
}

export async function runBatch(starter: Starter, attempts: Attempt[], handler: BatchHandler<unknown>): Promise<void> {
  const joined = new Map<Attempt, Member>();
  const now = performance.now();
  // An attempt can end without joining, as when its data is not JSON.
  const join = (attempt: Attempt, proceed: () => void): void => {
    attempt.batch = attempts;
    attempt.controller.recordsUse = true;
    attempt.handler = (job) => {
      proceed();
      return new Promise((resolve, reject) => joined.set(attempt, { attempt, job, resolve, reject }));
    };
    void starter.run(attempt, now).then(proceed);
  };
  await Promise.all(attempts.map((attempt) => new Promise<void>((proceed) => join(attempt, proceed))));
  const members: Member[] = [];
  for (const attempt of attempts) {
    const member = joined.get(attempt);
    // A handler that returns early because one job has timed out must not finish the others.
    if (attempts.length > 1) attempt.timeoutAt = now + attempt.timeoutMs;
    if (attempt.result || attempt.isCut) member?.resolve(undefined);
    else if (member) members.push(member);
  }
  if (members.length > 0) await call(handler, members, (text) => starter.jobs.definition.warn(text));
}

async function call(handler: BatchHandler<unknown>, members: Member[], warn: Warn): Promise<void> {
  const jobs = members.map(({ job }) => job);
  try {
    const returned = await new AsyncResource("weir-queue").runInAsyncScope(() => callAsHandler(() => handler(jobs)));
    if (returned == null && mayHaveStoppedEarly(members)) throw new RetryAfter("0s", INTERRUPTED);
    const outcomes = checkedOutcomes(returned, members.length);
    if (outcomes.length > 1 && members.some(({ job }, index) => job !== jobs[index])) {
      throw new TypeError("the handler changed its list; change a copy, and return the outcomes in the original order");
    }
    for (const [index, member] of members.entries()) conclude(member, outcomes[index]);
  } catch (cause) {
    const error = sharedError(cause, members, warn);
    const size = mayHaveStoppedEarly(members) ? 1 : members.length;
    for (const { attempt, reject } of members) {
      attempt.failsWith = size;
      reject(error);
    }
  }
}

/** Whether the handler may have seen a job's signal. Only its outcomes then show which jobs it has finished. */
function mayHaveStoppedEarly(members: Member[]): boolean {
  return members.some(({ attempt }) => attempt.controller.mayHaveBeenSeen);
}

function sharedError(cause: unknown, members: Member[], warn: Warn): unknown {
  if (mayHaveStoppedEarly(members) && !(cause instanceof RetryAfter)) {
    const error = describe(cause);
    const hasOthers = members.some(({ attempt }) => !attempt.result);
    if (hasOthers) warn(`a batch failed after a job's signal; its other jobs run again: ${error}`);
    return new RetryAfter("0s", `${INTERRUPTED}: ${error}`);
  }
  // The retries run in ever smaller batches, and so find the job that is to blame.
  const isShared = cause instanceof Fatal && members.length > 1;
  return isShared ? new Error(`a batch of ${members.length} jobs failed: ${cause.message}`, { cause }) : cause;
}

function conclude(member: Member, outcome: unknown): void {
  const { resolve, reject } = member;
  if (outcome instanceof Promise) return void outcome.then((value) => conclude(member, value)).catch(reject);
  if (isFromAllSettled(outcome)) {
    if (outcome.status === "rejected") return reject(outcome.reason);
    outcome = outcome.value;
  }
  (isError(outcome) ? reject : resolve)(outcome);
}

function isFromAllSettled(outcome: unknown): outcome is PromiseSettledResult<unknown> {
  if (typeof outcome !== "object" || !outcome || !("status" in outcome)) return false;
  const keys = Object.keys(outcome).join();
  if (outcome.status === "fulfilled") return keys === "status,value";
  return outcome.status === "rejected" && keys === "status,reason";
}

function checkedOutcomes(returned: unknown, count: number): unknown[] {
  if (returned == null) return [];
  if (Array.isArray(returned) && returned.length === count) return returned;
  const found = Array.isArray(returned) ? `${returned.length} outcomes` : `a value of type ${typeof returned}`;
  throw new TypeError(`the handler returned ${found} for ${count} jobs; return nothing, or one outcome per job`);
}

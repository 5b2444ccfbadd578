/** Decides whether a delivered job runs in this worker, and under which limits. */

import type { Attempt } from "./attempt.js";
import { ATTEMPTS, TIMEOUT } from "./entry.js";
import { markExhausted } from "./exhaustion.js";
import type { Holdings } from "./holdings.js";
import type { Result } from "./result.js";
import { shared } from "./shared.js";
import { isFinal } from "./suspects.js";
import { COUNT_MAX, DURATION_MS_MAX } from "./units.js";

const UNKNOWN_DELAY_SECONDS_MAX = 60;
const WARNINGS_MAX = 100;
const TASKS_MAX = 10_000;

export class Admission {
  /** The number of deliveries that were meant for this worker. */
  known = 0;
  /** The jobs that were left to other workers. They are recorded only while draining. */
  unknownIds: Set<string> | undefined;
  /** Whether the server has accepted the options of format level 10 in the last take. */
  hasLevel10 = false;
  readonly #warned = new Set<string>();

  constructor(readonly jobs: Holdings) {}

  /** The TASKS of a take. A worker that drains names none, because it has to see each job once. */
  get namedTasks(): readonly string[] | undefined {
    const tasks = this.jobs.definition.knownTasks;
    return tasks && tasks.length <= TASKS_MAX && !this.unknownIds ? tasks : undefined;
  }

  /** Sets the attempt's limits. Returns its result if it must not run. */
  check(attempt: Attempt): Result | undefined {
    const { definition, policy } = this.jobs;
    const { taken, fields } = attempt;
    const route = definition.routeOf(fields.name);
    if (!route) {
      const result = this.#passOn(taken.id, fields.name || "(no name)");
      return this.hasLevel10 && this.namedTasks ? { ...result, task: fields.name ?? "" } : result;
    }
    this.known++;
    const attempts = (ATTEMPTS in fields && this.#ownAttempts(fields)) || route.attempts;
    if (attempts && taken.attempt > attempts) {
      // The server learns a job's limit from a failure, and no worker has reported one.
      const expired = `LeaseExpired: attempt ${taken.attempt - 1} ended without a result`;
      const error = taken.suspect || !taken.error ? expired : taken.error;
      return { action: "FATAL", error: markExhausted(error, taken.attempt - 1, attempts) };
    }
    const ownTimeoutMs = TIMEOUT in fields && !definition.batching && limitOf(fields, TIMEOUT, DURATION_MS_MAX);
    attempt.timeoutMs = ownTimeoutMs || (route.timeoutMs ?? definition.timeoutMs);
    attempt.ownAttempts = this.hasLevel10 ? attempts : undefined;
    const isLastOfGroup = taken.attempt >= (policy.maxdeliver || Infinity);
    attempt.isLastOfTask = taken.attempt === attempts && !isLastOfGroup;
    attempt.isLast = attempt.isLastOfTask || isLastOfGroup;
    if (attempt.runsApart && !shared.suspects.admit(this.jobs, attempt)) {
      return { action: "SILENT", delayMs: isFinal(attempt) ? shared.suspects.delayMs() : 0 };
    }
    return undefined;
  }

  #ownAttempts(fields: Record<string, string>): number {
    const { definition, policy } = this.jobs;
    const attempts = limitOf(fields, ATTEMPTS, COUNT_MAX);
    if (attempts > (policy.maxdeliver || Infinity)) {
      this.#warnOnce(`a job gets only the group's ${policy.maxdeliver} attempts; raise the worker's attempts`);
    }
    if (attempts === 1 && definition.takesAhead) {
      definition.hasSeenSingleAttempt = true;
      this.#warnOnce("no longer taking ahead, because a job has only one attempt; give it two");
    }
    return attempts;
  }

  #warnOnce(message: string): void {
    if (this.#warned.has(message) || this.#warned.size >= WARNINGS_MAX) return;
    this.#warned.add(message);
    this.jobs.definition.warn(message);
  }

  #passOn(id: string, task: string): Result {
    this.unknownIds?.add(id);
    this.#warnOnce(`unknown task ${task}; its jobs wait for a worker that knows it`);
    return { action: "SILENT", error: `UnknownTask: ${task}`, delayMs: unknownDelayMs(id) };
  }
}

/** Returns 0 for none. The fields of a dead letter, or of an entry in another format, are no limits for this worker. */
function limitOf(fields: Record<string, string>, name: string, most: number): number {
  const isOwn = "data" in fields && !("dead-id" in fields);
  return isOwn && /^\d{1,18}$/.test(fields[name] ?? "") ? Math.min(Number(fields[name]), most) : 0;
}

/** A quarter of the job's age, in whole seconds. */
export function unknownDelayMs(id: string, now = Date.now()): number {
  return 1000 * Math.min(Math.max(Math.round((now - parseInt(id)) / 4000), 1), UNKNOWN_DELAY_SECONDS_MAX);
}

/** Starts the handlers of delivered jobs, and records their results. */

import { setTimeout as sleep } from "node:timers/promises";
import type { Admission } from "./admission.js";
import type { Attempt } from "./attempt.js";
import type { Executor } from "./executor.js";
import { type Holdings, TICK_MS } from "./holdings.js";
import { OUTCOMES, RETURNED, UNSTARTED } from "./result.js";
import { shared } from "./shared.js";

export class Starter {
  /** Called after each handler. Its result is not the attempt's if that was cancelled or cut from its run. */
  onEnd: ((attempt: Attempt, isOwnResult: boolean) => void) | undefined;

  constructor(
    readonly jobs: Holdings,
    readonly admission: Admission,
    readonly executor: Executor,
  ) {}

  get freeSlots(): number {
    return Math.min(this.jobs.slots, this.executor.slots) - this.jobs.active.size;
  }

  refuse(attempt: Attempt): void {
    this.jobs.hold(attempt, true);
    this.jobs.finish(attempt, UNSTARTED);
  }

  admit(attempt: Attempt, isBuffered = false): void {
    const { taken, predecessor } = attempt;
    if (taken.follows && (!predecessor || predecessor.result)) return this.refuse(attempt);
    this.jobs.hold(attempt, isBuffered);
    const result = this.jobs.isClosed ? RETURNED : this.admission.check(attempt);
    if (!result) return;
    // A follower gets its verdict when it is delivered as the first job of its key.
    if (predecessor) return this.refuse(attempt);
    if (attempt.runsApart && !this.jobs.isClosed) shared.suspects.refuse(attempt);
    // A server that marks suspects can also give this job's share of the rate to another.
    const isRefunded = result.action === "SILENT" && attempt.taken.suspect !== undefined;
    this.jobs.finish(attempt, isRefunded ? { ...result, action: "UNSTARTED" } : result);
  }

  async start(attempts: Attempt[]): Promise<void> {
    let yieldAt = performance.now() + TICK_MS;
    for (const attempt of attempts) {
      const isLate = performance.now() - attempt.renewedAt > (attempt.leaseMs * 2) / 3 && attempts.length > 1;
      if (isLate) this.jobs.finish(attempt, RETURNED);
      void this.run(attempt);
      // Handlers that compute must leave time for renewals, even if they first await something that is ready.
      await new Promise((resolve) => process.nextTick(resolve));
      if (performance.now() >= yieldAt) {
        await sleep(5);
        yieldAt = performance.now() + TICK_MS;
      }
    }
  }

  async run(attempt: Attempt, now = performance.now()): Promise<void> {
    const { jobs } = this;
    const { definition } = jobs;
    while (attempt.runsApart && !attempt.result && !shared.suspects.tryStart(attempt)) await jobs.changed();
    if (definition.stopRequested || jobs.isClosed) jobs.finish(attempt, RETURNED);
    if (attempt.result) return;
    attempt.span.start(definition.stream.name, definition.group, attempt.taken.id, attempt.fields);
    attempt.startedAt = now;
    jobs.running.add(attempt);
    let result = await this.executor.run(attempt);
    if (attempt.failsWith > 1) result = { ...result, together: attempt.failsWith };
    jobs.running.delete(attempt);
    jobs.abandoned.delete(attempt);
    const isOwnResult = jobs.finish(attempt, result) && !attempt.isCut;
    if (isOwnResult && OUTCOMES[result.action] === "failed")
      definition.warn(`${attempt.title} failed: ${result.error}`);
    this.onEnd?.(attempt, isOwnResult);
  }
}

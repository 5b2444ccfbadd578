/** Sizes a worker's buffer and runs from the measured times of its handlers and commits. */

import { BYTES_MAX } from "./entry.js";

/** One such take is buffered while the next is in flight. An urgent job waits for up to two round trips. */
const TAKE_JOBS_MAX = 350;
const TAKE_BYTES_MAX = BYTES_MAX / 2;
/** A buffer holds at most this much work, and a handler that takes longer gets none. */
const HORIZON_MS = 16;
/** A handler has become slower if it takes this much more than twice the average. */
const JITTER_MS = 2;
const GROWTH = 4;
/** The weight that earlier measurements keep at each take. */
const DECAY = 0.75;

export class Pace {
  /** The number of jobs to hold when a take's reply has arrived. */
  target = 0;
  runLength = 1;
  /** The number of jobs that start during one commit. */
  perCommit = 0;
  #allowance = GROWTH;
  #jobBytes = 1;
  #jobs = 0;
  /** The time in which the worker had work, including its own overhead. */
  #busyMs = 0;
  #handlerMs = 0;
  #endedAt = 0;
  #lastHandlerMs = 0;
  /** The same without single short outliers, which preemption and garbage collection cause. */
  #recentHandlerMs = 0;

  constructor(readonly commits: number) {}

  recordJob(arrivedAt: number, startedAt: number, now: number): void {
    this.#jobs++;
    const tookMs = now - startedAt;
    this.#recentHandlerMs = tookMs < HORIZON_MS ? Math.min(tookMs, this.#lastHandlerMs) : tookMs;
    this.#lastHandlerMs = tookMs;
    this.#handlerMs += tookMs;
    this.#busyMs += now - Math.max(arrivedAt, this.#endedAt);
    this.#endedAt = now;
  }

  recordTake(jobBytes: number): void {
    if (this.target > 0) this.#allowance = GROWTH * this.target;
    this.#jobBytes = Math.max(jobBytes, DECAY * this.#jobBytes, 1);
    this.#jobs *= DECAY;
    this.#busyMs *= DECAY;
    this.#handlerMs *= DECAY;
  }

  update(commitMs: number): void {
    const isFast = this.#handlerMs < HORIZON_MS * this.#jobs;
    const fitting = (totalMs: number): number => {
      const perMs = isFast ? this.#jobs / Math.max(totalMs, Number.EPSILON) : 0;
      const wanted = Math.min(Math.ceil(this.commits * commitMs * perMs), HORIZON_MS * perMs);
      return Math.floor(Math.min(wanted, this.#allowance, TAKE_JOBS_MAX, TAKE_BYTES_MAX / this.#jobBytes));
    };
    this.target = fitting(this.#busyMs);
    this.runLength = 1 + fitting(this.#handlerMs);
    this.perCommit = this.target && Math.min(this.target, Math.round((commitMs * this.#jobs) / this.#busyMs) || 0);
  }

  /** Whether the last handlers, or one that has run for `runningMs`, contradict the measurements. */
  isOutdated(runningMs: number): boolean {
    return (Math.max(runningMs, this.#recentHandlerMs) - JITTER_MS) * this.#jobs >= 2 * this.#handlerMs;
  }

  /** Nothing is taken ahead until new measurements allow it. */
  reset(): void {
    this.#allowance = Math.max(GROWTH, (this.target || this.#allowance) / 2);
    this.target = this.#jobs = this.#busyMs = this.#handlerMs = 0;
  }
}

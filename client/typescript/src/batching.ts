/** Collects jobs into batches. A slot runs one batch, and the worker takes jobs only while a slot is free. */

import type { Attempt } from "./attempt.js";
import { runBatch } from "./batch.js";
import type { Holdings } from "./holdings.js";
import { type Demand, type Intake, OVERDUE_MS } from "./intake.js";
import type { Batching } from "./options.js";
import { UNSTARTED } from "./result.js";
import type { Starter } from "./starting.js";

/** The largest batch for a job. The server lowers it each time that one of the job's batches fails as a whole. */
function sizeMax({ isFragile, taken }: Attempt): number {
  return isFragile ? 1 : (taken.together ?? (taken.attempt === 1 ? Infinity : 1));
}

const runsAlone = (attempt: Attempt): boolean => sizeMax(attempt) === 1;

export class BatchIntake implements Intake {
  readonly #jobs: Holdings;
  #running: Attempt[][] = [];
  /** The jobs of the last reply that are batches of their own. */
  #singles: Attempt[] = [];
  /** Retries come in series, and a take for a whole batch would have to return most of them. */
  #countMax = Infinity;
  #wasEmpty = false;
  #repliedAt = 0;
  /** The deadline of a batch that was returned because retries had all slots. It applies when the jobs come back. */
  #displacedDueAt = Infinity;

  constructor(
    readonly starter: Starter,
    readonly batching: Batching,
  ) {
    this.#jobs = starter.jobs;
  }

  demand(): Demand | undefined {
    const { buffered, definition, serverTakesAhead, unconfirmed } = this.#jobs;
    const { size } = this.batching;
    if (buffered.size > 0) this.#startOrReturnCollected();
    if (this.#freeSlots() <= 0 || unconfirmed >= 2 * definition.slots * size) return undefined;
    const count = Math.min(size - buffered.size, this.#countMax);
    const blockMsMax = buffered.size > 0 && definition.isDraining ? 0 : this.#waitMs();
    return { count, run: definition.hasRuns && serverTakesAhead ? count : 0, blockMsMax };
  }

  admit(attempts: Attempt[]): boolean {
    const jobs = this.#jobs;
    this.#repliedAt = performance.now();
    for (const attempt of attempts) {
      attempt.arrivedAt = this.#repliedAt;
      this.starter.admit(attempt, true);
    }
    this.#wasEmpty = attempts.length === 0;
    this.#singles = attempts.filter((attempt) => !attempt.result && runsAlone(attempt));
    if (this.#wasEmpty && jobs.buffered.size === 0) this.#displacedDueAt = Infinity;
    const slots = this.#freeSlots() - Number(this.#owesSlot && jobs.buffered.size > this.#singles.length);
    for (const surplus of this.#singles.splice(Math.max(slots, 0))) jobs.finish(surplus, UNSTARTED);
    for (const single of this.#singles) jobs.activate(single);
    this.#countMax = this.#singles.length > 0 ? jobs.slots : 4 * this.#countMax;
    if (jobs.definition.stopRequested || this.#singles.some(({ taken }) => taken.suspect)) this.stop();
    return true;
  }

  async start(): Promise<void> {
    if (this.#singles.length > 0 || this.#owesSlot) await this.#jobs.returnsConfirmed();
    for (const single of this.#singles.splice(0)) this.#run([single]);
  }

  stop(): void {
    for (const attempt of this.#jobs.buffered) this.#jobs.finish(attempt, UNSTARTED);
  }

  /** A displaced batch that is due goes before the retries that arrive with it. */
  get #owesSlot(): boolean {
    return this.#repliedAt >= this.#displacedDueAt;
  }

  #startOrReturnCollected(): void {
    if (this.#freeSlots() > 0) {
      if (this.#waitMs() > 0) return;
      this.#displacedDueAt = Infinity;
      this.#run(this.#collect());
    } else if (performance.now() > this.#repliedAt + OVERDUE_MS) {
      this.#displacedDueAt = performance.now() + this.#waitMs();
      this.#countMax = Infinity;
      this.stop();
    }
  }

  /** Returns the next batch, and gives back the jobs that its members have no room for. */
  #collect(): Attempt[] {
    const batch: Attempt[] = [];
    let size = Infinity;
    for (const attempt of [...this.#jobs.buffered]) {
      if (attempt.result) continue;
      const limit = Math.min(size, sizeMax(attempt));
      if (batch.length < limit) {
        batch.push(attempt);
        size = limit;
      } else {
        this.#jobs.finish(attempt, UNSTARTED);
      }
    }
    return batch;
  }

  /** Returns the time until the collected jobs must start. */
  #waitMs(): number {
    const { buffered, definition } = this.#jobs;
    const { first } = buffered;
    if (!first) return Infinity;
    const isFull = buffered.size >= Math.min(this.batching.size, sizeMax(first));
    if (isFull || (definition.isDraining && this.#wasEmpty)) return 0;
    return Math.min(first.arrivedAt + this.batching.waitMs, this.#displacedDueAt) - performance.now();
  }

  #freeSlots(): number {
    const { active, slots } = this.#jobs;
    this.#running = this.#running.filter((batch) => batch.some((attempt) => active.has(attempt)));
    return slots - this.#running.length;
  }

  #run(batch: Attempt[]): void {
    for (const attempt of batch) this.#jobs.activate(attempt);
    this.#running.push(batch);
    void runBatch(this.starter, batch, this.batching.handler);
  }
}

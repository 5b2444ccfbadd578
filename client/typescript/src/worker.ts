/**
 * Takes, renews and settles the jobs of one group. Each has its own loop, so none waits for another's reply.
 *
 * A take also acknowledges the jobs that have just succeeded without writes, so that both share one log entry.
 */

import { Admission } from "./admission.js";
import { AheadIntake } from "./ahead.js";
import type { Attempt } from "./attempt.js";
import { BatchIntake } from "./batching.js";
import { CHILD_END_MS, Children } from "./children.js";
import { Backoff } from "./connection.js";
import { ServerError, UnavailableError } from "./errors.js";
import { type Executor, InProcess } from "./executor.js";
import { Holdings } from "./holdings.js";
import { type Intake, SlotIntake } from "./intake.js";
import { Leases } from "./leases.js";
import type { Definition } from "./options.js";
import { reportProgress } from "./progress.js";
import type { Rescuer } from "./rescue.js";
import type { Result } from "./result.js";
import { Results, type Summary } from "./results.js";
import { Starter } from "./starting.js";
import type { Policy } from "./stream.js";
import { Taker } from "./taking.js";
import type { Watchdog } from "./watchdog.js";

const CLEANUP_MS = 2000;

export class Worker {
  readonly jobs: Holdings;
  readonly admission: Admission;
  readonly executor: Executor;
  readonly taker: Taker;
  readonly #leases: Leases;
  readonly #results: Results;
  failure: Error | undefined;

  constructor(
    readonly definition: Definition,
    policy: Policy,
    readonly summary: Summary,
    watchdog: Watchdog,
    rescuer: Rescuer,
  ) {
    this.jobs = new Holdings(definition, policy);
    this.admission = new Admission(this.jobs);
    this.executor = definition.processes
      ? new Children(this.jobs, (error) => this.#fail(error))
      : new InProcess(watchdog);
    this.#leases = new Leases(this.jobs);
    this.#results = new Results(this.jobs, summary);
    this.taker = new Taker(
      this.jobs,
      this.#leases,
      this.#results,
      this.admission,
      intakeOf(new Starter(this.jobs, this.admission, this.executor), rescuer),
    );
  }

  start(): void {
    const { stream, title, concurrency, processes } = this.definition;
    const size = processes ? `${processes} child processes` : `concurrency ${concurrency}`;
    stream.log.info(`${title}: started with ${size}`);
    this.definition.warnOfIgnoredOptions(this.jobs.policy.maxdeliver);
    this.executor.start?.();
    void this.#repeat(() => this.taker.take());
    void this.#repeat(() => this.#results.settle());
    void this.#repeat(() => this.#leases.renew());
    void this.#repeat(() => this.#leases.watch());
    void this.#repeat(() => reportProgress(this.jobs));
  }

  stopTaking(): void {
    this.jobs.interrupt?.();
    this.taker.intake.stop?.();
    this.jobs.notify();
  }

  returnJobs(): void {
    const result: Result = { action: "SILENT", error: "Shutdown: the worker stopped before the job was finished" };
    const hasChildren = this.definition.processes > 0;
    for (const attempt of this.jobs.held) {
      // A child that is cleaning up is soon killed, and must not overlap the next attempt.
      if (!hasChildren) attempt.settleAt = 0;
      attempt.mayWaitForRoom = false;
      this.jobs.cancel(attempt, result, hasChildren ? CHILD_END_MS : CLEANUP_MS);
    }
  }

  /** Whether the result of a cancelled attempt waits for the end of its child process. */
  get awaitsChild(): boolean {
    const isAwaited = (attempt: Attempt): boolean =>
      this.jobs.held.has(attempt) && performance.now() < attempt.settleAt;
    return this.definition.processes > 0 && [...this.jobs.abandoned].some(isAwaited);
  }

  async close(): Promise<void> {
    this.jobs.isClosed = true;
    if (this.jobs.held.size > 0) {
      this.summary.lost += this.jobs.held.size;
      this.definition.warn(`${this.jobs.held.size} results are not confirmed, so those jobs may run again`);
      for (const attempt of this.jobs.held) this.jobs.release(attempt, "Shutdown: the result is not confirmed");
    } else if (!this.taker.isTaking) {
      await this.jobs.send(["XGROUP", "DELCONSUMER", ...this.jobs.group, this.taker.consumer]).catch(() => undefined);
    }
    await this.executor.close?.();
  }

  #fail(error: Error): void {
    this.failure ??= error;
    this.definition.wakeRuns();
  }

  async #repeat(step: () => Promise<void>): Promise<void> {
    let backoff: Backoff | undefined;
    while (!this.jobs.isClosed) {
      try {
        await step();
        backoff = undefined;
      } catch (error) {
        const isFull = error instanceof ServerError && error.code === "OOM";
        if (!isFull && !(error instanceof UnavailableError)) this.#fail(error as Error);
        backoff ??= new Backoff(this.definition.stream.log);
        await backoff.wait(error as Error);
      }
    }
  }
}

function intakeOf(starter: Starter, rescuer: Rescuer): Intake {
  const { batching, takesAhead } = starter.jobs.definition;
  if (batching) return new BatchIntake(starter, batching);
  return takesAhead ? new AheadIntake(starter, rescuer) : new SlotIntake(starter);
}

/** Runs workers until a signal, a request to stop, a permanent error or an empty queue, and shuts them down. */

import { setTimeout as sleep } from "node:timers/promises";
import { Drain } from "./draining.js";
import { limitExit } from "./exit.js";
import { TICK_MS } from "./holdings.js";
import type { Hooks } from "./hooks.js";
import { logError } from "./log.js";
import type { Definition } from "./options.js";
import { Rescuer } from "./rescue.js";
import type { Summary } from "./results.js";
import { Signals } from "./signals.js";
import { SILENCE_MS } from "./socket.js";
import { checkNames, type Duration, milliseconds } from "./units.js";
import { Watchdog } from "./watchdog.js";
import { Worker } from "./worker.js";

const FLUSH_MS = SILENCE_MS + 3000;

export interface RunOptions {
  /** Resolves once no job is waiting, running or retrying. It does not wait for delayed and recurring jobs. */
  drain?: boolean;
  /** How long a shutdown waits for running jobs before it returns them to the queue. The default is 25 seconds. */
  grace?: Duration;
  /** Whether SIGINT and SIGTERM stop the workers. The default is true. */
  signals?: boolean;
  /** Kills the process if a handler blocks the event loop beyond its timeout and lease. The default only logs that. */
  exitIfBlocked?: boolean;
}

export class Runner {
  readonly #workers: Worker[] = [];
  #graceMs: number;
  readonly #watchdog: Watchdog;
  readonly #rescuer = new Rescuer();

  constructor(
    readonly definitions: Definition[],
    readonly options: RunOptions,
  ) {
    checkNames(options, ["drain", "grace", "signals", "exitIfBlocked"]);
    if (definitions.length === 0)
      throw new RangeError("there is no worker to run; define one with queue.worker() or queue.tasks()");
    this.#graceMs = milliseconds("grace", options.grace ?? "25s");
    const longestLeaseMs = (): number => Math.max(...this.#workers.map(({ jobs }) => jobs.leaseMs));
    this.#watchdog = new Watchdog(longestLeaseMs, options.exitIfBlocked === true);
    for (const definition of definitions) {
      definition.checkBatching();
      const first = definitions.find((other) => other.title === definition.title);
      if (first !== definition)
        definition.warn("several handlers have this queue and group, and each job goes to only one");
    }
  }

  start(): Promise<Summary> {
    const run = this.#run();
    for (const definition of this.definitions) {
      definition.stopRequested = false;
      definition.isDraining = Boolean(this.options.drain);
      definition.stopped = run.catch(() => undefined);
    }
    return run;
  }

  async #run(): Promise<Summary> {
    const summary = { done: 0, failed: 0, returned: 0, lost: 0 };
    // All groups must exist before one starts, because the stream deletes the jobs that no group needs.
    for (const each of this.definitions) {
      await each.checkOrigin?.();
      this.#workers.push(
        new Worker(
          each,
          await each.stream.prepareGroup(each.group, each.policy),
          summary,
          this.#watchdog,
          this.#rescuer,
        ),
      );
    }
    const local = this.definitions.filter(({ processes }) => !processes);
    const started: Hooks[] = [];
    let signals: Signals | undefined;
    try {
      for (const hooks of new Set(local.map(({ origin }) => origin.hooks))) {
        await hooks.start();
        started.unshift(hooks);
      }
      if (this.options.signals !== false) signals = this.#listen();
      await this.#work();
    } finally {
      for (const hooks of started) await hooks.stop();
      limitExit();
      signals?.close();
    }
    for (const { failure } of this.#workers) if (failure) throw failure;
    return { ...summary };
  }

  #listen(): Signals {
    return new Signals(this.definitions[0]!.stream.log, (isRepeat) => {
      if (isRepeat) this.#graceMs = 0;
      this.#stop();
    });
  }

  async #work(): Promise<void> {
    const drain = this.options.drain ? new Drain(this.#workers) : undefined;
    try {
      const ahead = this.definitions.find(({ takesAhead }) => takesAhead);
      if (ahead) await this.#rescuer.start(ahead.stream.log);
      for (const worker of this.#workers) worker.start();
      while (!this.#isStopping() && !(drain && (await drain.isComplete()))) {
        await (drain ? sleep(TICK_MS) : this.#stopRequest());
      }
    } finally {
      await this.#shutDown();
    }
  }

  #stopRequest(): Promise<void> {
    return new Promise((resolve) => {
      for (const definition of this.definitions) definition.wakers.add(resolve);
    });
  }

  #isStopping(): boolean {
    return this.#workers.some((worker) => worker.failure ?? worker.definition.stopRequested);
  }

  #holdsJobs(): boolean {
    return this.#workers.some((worker) => worker.jobs.held.size > 0);
  }

  #stop(): void {
    for (const definition of this.definitions) definition.stopRequested = true;
  }

  async #shutDown(): Promise<void> {
    this.#stop();
    for (const worker of this.#workers) worker.stopTaking();
    for (const { definition, jobs, failure } of this.#workers) {
      // A program that runs the workers in the background may not look at the result for a long time.
      if (failure) logError(definition.stream.log, `stopping: ${failure.message}`);
      const message = `${definition.title}: stopping: waiting up to ${this.#graceMs / 1000}s for ${jobs.active.size} jobs`;
      if (jobs.active.size > 0) definition.stream.log.info(message);
    }
    const began = performance.now();
    while (this.#holdsJobs() && performance.now() < began + this.#graceMs) await sleep(TICK_MS);
    for (const worker of this.#workers) worker.returnJobs();
    while (this.#workers.some((worker) => worker.awaitsChild)) await sleep(TICK_MS);

    const deadline = performance.now() + FLUSH_MS;
    const isBusy = (): boolean => this.#holdsJobs() || this.#workers.some((worker) => worker.taker.isTaking);
    while (isBusy() && performance.now() < deadline) await sleep(TICK_MS);
    await Promise.all(this.#workers.map((worker) => worker.close()));
    await this.#watchdog.close();
    await this.#rescuer.close();
  }
}

/** Runs workers until a signal, a request to stop, a permanent error or an empty queue, and shuts them down. */

import { setTimeout as sleep } from "node:timers/promises";
import { WARN_EVERY_MS } from "./connection.js";
import { UnavailableError } from "./errors.js";
import { TICK_MS } from "./holdings.js";
import type { Definition } from "./options.js";
import type { Summary } from "./results.js";
import { SILENCE_MS } from "./socket.js";
import { checkNames, type Duration, milliseconds } from "./units.js";
import { Worker } from "./worker.js";

const FLUSH_MS = SILENCE_MS + 3000;
const REPEATED_SIGNAL_MS = 250;

export interface RunOptions {
  /** Resolves once no job is waiting, running or retrying. It does not wait for delayed and recurring jobs. */
  drain?: boolean;
  /** How long a shutdown waits for running jobs before it returns them to the queue. The default is 25 seconds. */
  grace?: Duration;
  /** Whether SIGINT and SIGTERM stop the workers. The default is true. */
  signals?: boolean;
}

export class Runner {
  readonly #workers: Worker[] = [];
  #graceMs: number;
  #reportAt = performance.now() + WARN_EVERY_MS;

  constructor(readonly definitions: Definition[], readonly options: RunOptions) {
    checkNames(options, ["drain", "grace", "signals"]);
    if (definitions.length === 0) throw new RangeError("there is no worker to run; define one with queue.worker()");
    this.#graceMs = milliseconds("grace", options.grace ?? "25s");
    for (const definition of definitions) {
      const first = definitions.find((other) => other.title === definition.title);
      if (first !== definition) definition.warn("several handlers have this queue and group, and each job goes to only one");
    }
  }

  start(): Promise<Summary> {
    const run = this.#run();
    for (const definition of this.definitions) {
      definition.stopRequested = false;
      definition.stopped = run.catch(() => undefined);
    }
    return run;
  }

  async #run(): Promise<Summary> {
    const summary = { done: 0, failed: 0, returned: 0, lost: 0 };
    // All groups must exist before one starts, because the stream deletes the jobs that no group needs.
    for (const each of this.definitions) {
      this.#workers.push(new Worker(each, await each.stream.prepareGroup(each.group, each.policy), summary));
    }
    const signals = this.options.signals === false ? [] : ["SIGINT", "SIGTERM"];
    let firstSignalAt: number | undefined;
    const onSignal = (): void => {
      // npm forwards a signal that the terminal has already sent to the whole process group.
      firstSignalAt ??= performance.now();
      if (performance.now() - firstSignalAt > REPEATED_SIGNAL_MS) this.#graceMs = 0;
      this.#stop();
    };
    for (const signal of signals) process.on(signal, onSignal);
    try {
      for (const worker of this.#workers) worker.start();
      while (!this.#isStopping() && !(this.options.drain && (await this.#isDrained()))) await sleep(TICK_MS);
    } finally {
      await this.#shutDown();
      for (const signal of signals) process.off(signal, onSignal);
    }
    for (const { failure } of this.#workers) if (failure) throw failure;
    return { ...summary };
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

  async #isDrained(): Promise<boolean> {
    // A job of one queue can add to another that was already checked. A token changes with each delivery.
    const tokens = this.#workers.map((worker) => worker.taker.token);
    if (this.#holdsJobs()) return false;
    try {
      for (const definition of this.definitions) {
        const counts = await definition.stream.counts(definition.group, 0);
        if (counts.waiting + counts.running + counts.retrying === 0) continue;
        if (performance.now() >= this.#reportAt) {
          definition.warn(`still draining: ${JSON.stringify(counts)}; \`weir keys\` shows why jobs wait`);
          this.#reportAt = performance.now() + WARN_EVERY_MS;
        }
        return false;
      }
    } catch (error) {
      if (error instanceof UnavailableError) return false;
      throw error;
    }
    return this.#workers.every((worker, index) => worker.taker.token === tokens[index]);
  }

  async #shutDown(): Promise<void> {
    this.#stop();
    for (const { definition, jobs } of this.#workers) {
      const message = `${definition.title}: stopping: waiting up to ${this.#graceMs / 1000}s for ${jobs.active.size} jobs`;
      if (jobs.active.size > 0) definition.stream.log.info(message);
    }
    const began = performance.now();
    while (this.#holdsJobs() && performance.now() < began + this.#graceMs) await sleep(TICK_MS);
    for (const worker of this.#workers) worker.returnJobs();

    const deadline = performance.now() + FLUSH_MS;
    const isBusy = (): boolean => this.#holdsJobs() || this.#workers.some((worker) => worker.taker.isTaking);
    while (isBusy() && performance.now() < deadline) await sleep(TICK_MS);
    await Promise.all(this.#workers.map((worker) => worker.close()));
  }
}

/** The public queue class. */

import { encodeJob, encodeSchedule, type JobOptions, type NewJob, type ScheduleOptions } from "./entry.js";
import { type Handler, STREAM } from "./job.js";
import { type Logger, stderr } from "./log.js";
import { DEFAULT_GROUP, Definition, type WorkerOptions } from "./options.js";
import { Producer } from "./producer.js";
import { Runner, type RunOptions } from "./runner.js";
import { type Counts, Stream } from "./stream.js";
import { checkNames, type Duration, milliseconds } from "./units.js";
import type { Summary } from "./results.js";

export interface QueueOptions {
  /** While no node is available, a request is retried for this long. The default is 30 seconds. */
  timeout?: Duration;
  /** The default writes to stderr. */
  logger?: Logger;
}

/** The workers of all open queues. */
export const defined = new Set<Definition>();

const definitionsOf = (stream: Stream): Definition[] => [...defined].filter((each) => each.stream === stream);

/** A queue of jobs with JSON data of type `T`. It connects on first use, and an idle one lets the process exit. */
export class Queue<T = unknown> {
  readonly name: string;
  readonly [STREAM]: Stream;
  readonly #producer: Producer;

  constructor(url: string, name: string, options: QueueOptions = {}) {
    checkNames(options, ["timeout", "logger"]);
    this[STREAM] = new Stream(url, name, milliseconds("timeout", options.timeout ?? "30s", 1), options.logger ?? stderr);
    this.#producer = new Producer(this[STREAM]);
    this.name = this[STREAM].name;
  }

  /**
   * Adds a job exactly once, and resolves when it is durable. Jobs are added in the order of the calls.
   *
   * Returns the job's entry ID. A delayed job has none yet, so this returns the id that `cancel` takes.
   */
  async add(data: T, options: JobOptions = {}): Promise<string> {
    return this.#producer.add(encodeJob(this.name, data, options));
  }

  /** Adds jobs in order. If one job is invalid, none is added. */
  async addMany(jobs: Iterable<NewJob<T>>): Promise<string[]> {
    const additions = [...jobs].map(({ data, ...options }) => encodeJob(this.name, data, options));
    return this.#producer.addAll(additions);
  }

  /** Removes a delayed job that is not due yet, and returns whether it was found. */
  async cancel(id: string | number): Promise<boolean> {
    await this.#producer.flushed;
    return this[STREAM].cancel("job", id);
  }

  /** Creates or replaces a recurring job. An unchanged rule keeps its next time, so call this at every start. */
  async schedule(id: string, data: T, options: ScheduleOptions): Promise<void> {
    await this[STREAM].schedule(encodeSchedule(this.name, id, data, options));
  }

  /** Removes a recurring job, and returns whether it was found. */
  unschedule(id: string): Promise<boolean> {
    return this[STREAM].cancel("schedule", id);
  }

  /** Returns the number of jobs in each state. */
  counts(group: string = DEFAULT_GROUP): Promise<Counts> {
    return this[STREAM].counts(group, this[STREAM].timeoutMs);
  }

  /** Defines a group's handler. `run` or the `weir-queue` command starts it. */
  worker(handler: Handler<T>): void;
  worker(options: WorkerOptions, handler: Handler<T>): void;
  worker(...parts: [Handler<T>] | [WorkerOptions, Handler<T>]): void {
    const [options, handler] = parts.length === 1 ? [{}, parts[0]] : parts;
    const definition = new Definition(this[STREAM], handler as Handler<unknown>, options);
    if (definitionsOf(this[STREAM]).some((other) => other.group === definition.group)) {
      throw new RangeError(`${definition.title} already has a handler; give this one its own group`);
    }
    defined.add(definition);
  }

  /** Runs this queue's workers until SIGINT, SIGTERM or `stop`. */
  run(options: RunOptions = {}): Promise<Summary> {
    return run({ ...options, queues: [this] });
  }

  /** Starts a graceful shutdown of `run`, with all queues in it, and returns at once. A handler may call it. */
  stop(): void {
    for (const definition of definitionsOf(this[STREAM])) definition.stopRequested = true;
  }

  /** Calls `stop`, removes the queue's workers, waits for them and for all adds, and closes its connections. */
  async close(): Promise<void> {
    this.stop();
    for (const definition of definitionsOf(this[STREAM])) {
      defined.delete(definition);
      await definition.stopped;
    }
    await this.#producer.flushed;
    this[STREAM].connection.close();
  }
}

/** Runs the workers of several queues together, or of all queues if none is given. */
export async function run({ queues, ...options }: RunOptions & { queues?: Queue[] } = {}): Promise<Summary> {
  return new Runner(queues?.flatMap((queue) => definitionsOf(queue[STREAM])) ?? [...defined], options).start();
}

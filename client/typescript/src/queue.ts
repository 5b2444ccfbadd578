/** The public queue class. */

import { isChildProcess, serveParent } from "./child.js";
import { type DeadJobCallback, type DeadJobOptions, defineCallback } from "./dead-jobs.js";
import {
  type Addition,
  DEFAULT_GROUP,
  encodeJob,
  encodeSchedule,
  type JobOptions,
  type NewJob,
  type ScheduleOptions,
} from "./entry.js";
import { JobHandle } from "./handle.js";
import { checkedFunction, type Hook, Hooks, type Middleware } from "./hooks.js";
import { type BatchHandler, type RunningHandler, STREAM } from "./job.js";
import { type Logger, stderr } from "./log.js";
import { Management } from "./management.js";
import { type BatchOptions, defineBatches, Definition, type Origin, type WorkerOptions } from "./options.js";
import { Producer } from "./producer.js";
import * as records from "./records.js";
import type { Summary } from "./results.js";
import { Runner, type RunOptions } from "./runner.js";
import { shared } from "./shared.js";
import { type Counts, Stream } from "./stream.js";
import { encodeSubmission, type NewSubmission, type SubmitOptions } from "./submission.js";
import { anyTasks, type DefinedTasks, defineTasks, type TaskDefinitions, type Tasks } from "./tasks.js";
import { type Added, inSendSpan } from "./tracing.js";
import { checkNames, type Duration, label, milliseconds } from "./units.js";

export interface QueueOptions {
  /** While no node is available, a request is retried for this long. The default is 30 seconds. */
  timeout?: Duration;
  /** The default writes to stderr. */
  logger?: Logger;
}

const NO_OPTIONS = {};
const WARNINGS_MAX = 100;
const warned = new Set<string>();

const definitionsOf = (stream: Stream): Definition[] =>
  [...shared.definitions].filter(({ origin }) => origin.stream === stream);

/**
 * A queue of jobs with JSON data. It connects on first use, and an idle one lets the process exit.
 *
 * Producers add a `Sent`, and handlers get a `T`. If the data has a `Date`, use `Queue<Hook, Json<Hook>>`.
 */
export class Queue<Sent = unknown, T = Sent> extends Management<T> {
  readonly name: string;
  readonly [STREAM]: Stream;
  readonly #producer: Producer;
  readonly #origin: Origin;
  readonly #url: string;
  #generalCallback: ((group: string) => Definition) | undefined;
  /** The workers that run that callback for other groups than the default. */
  readonly #implied = new Set<Definition>();

  constructor(url: string, name: string, options: QueueOptions = {}) {
    super();
    checkNames(options, ["timeout", "logger"]);
    this[STREAM] = new Stream(
      url,
      name,
      milliseconds("timeout", options.timeout ?? "30s", 1),
      options.logger ?? stderr,
    );
    this.#producer = new Producer(this[STREAM]);
    this.#origin = { stream: this[STREAM], hooks: new Hooks(this[STREAM].log) };
    this.#url = url;
    this.name = this[STREAM].name;
  }

  /**
   * Adds a job exactly once, and resolves when it is durable. Jobs are added in the order of the calls.
   *
   * Returns the job's entry ID. A delayed job has none yet, so this returns the id that `cancel` takes.
   */
  async add(data: Sent, options: JobOptions = NO_OPTIONS): Promise<string> {
    if (typeof data === "string" && options !== NO_OPTIONS) {
      this.#warnOnce(
        "add() got a string and an object, and takes them as the job's data and options; " +
          "for BullMQ's add(name, data), write add(data, { name })",
      );
    }
    return this.#send(() => this.#producer.add(this.#encode(data, options)));
  }

  /** Adds jobs in order. If one job is invalid, none is added. */
  async addMany(jobs: Iterable<NewJob<Sent>>): Promise<string[]> {
    return this.#send(() =>
      this.#producer.addAll([...jobs].map(({ data, ...options }) => this.#encode(data, options))),
    );
  }

  /** Like `add`, but the job gets a record with its state, progress and result. `R` is the type of the result. */
  async submit<R = unknown>(data: Sent, options: SubmitOptions = {}): Promise<JobHandle<R>> {
    return this.#send(() => this.#producer.submit<R>(encodeSubmission(this.name, data, options, this[STREAM].log)));
  }

  /** Submits jobs in order. If one job is invalid, none is submitted. */
  async submitMany<R = unknown>(jobs: Iterable<NewSubmission<Sent>>): Promise<JobHandle<R>[]> {
    const { name, log } = this[STREAM];
    return this.#send(() =>
      this.#producer.submitAll<R>([...jobs].map(({ data, ...options }) => encodeSubmission(name, data, options, log))),
    );
  }

  /** Returns the handle of a submitted job, without checking that the job exists. */
  job<R = unknown>(id: string | number): JobHandle<R> {
    return new JobHandle(this[STREAM], label("id", id));
  }

  /** Returns the handle of the newest unfinished job that was submitted with this name, or null. */
  async find<R = unknown>(
    by: { unique: string | number } | { debounce: string | number },
  ): Promise<JobHandle<R> | null> {
    const names: Pick<SubmitOptions, "unique" | "debounce"> = by;
    checkNames(names, ["unique", "debounce"]);
    const name = names.unique ?? names.debounce;
    if (name == null || (names.unique != null && names.debounce != null)) {
      throw new TypeError('give either unique or debounce, as in find({ unique: "sync:acme" })');
    }
    const option = names.unique == null ? "debounce" : "unique";
    await this.#producer.flushed;
    const id = await records.find(this[STREAM], option, label(option, name));
    return id === undefined ? null : new JobHandle(this[STREAM], id);
  }

  /** Removes a delayed job from `add` that is not due yet, and returns whether it was found. */
  async cancel(id: string | number): Promise<boolean> {
    await this.#producer.flushed;
    return this[STREAM].cancel("job", id);
  }

  /** Creates or replaces a recurring job. An unchanged rule keeps its next time, so call this at every start. */
  async schedule(id: string, data: Sent, options: ScheduleOptions): Promise<void> {
    await this[STREAM].schedule(encodeSchedule(this.name, id, data, options, this[STREAM].log));
  }

  /** Removes a recurring job, and returns whether it was found. */
  unschedule(id: string): Promise<boolean> {
    return this[STREAM].cancel("schedule", id);
  }

  /** Returns the number of jobs in each state. */
  counts(group: string = DEFAULT_GROUP): Promise<Counts> {
    return this[STREAM].counts(group);
  }

  /** Defines a group's handler. `run` or the `weir-queue` command starts it. */
  worker(handler: RunningHandler<T>): void;
  worker(options: WorkerOptions, handler: RunningHandler<T>): void;
  worker(...parts: [RunningHandler<T>] | [WorkerOptions, RunningHandler<T>]): void {
    const [options, handler] = parts.length === 1 ? [{}, parts[0]] : parts;
    const route = { handler: checkedFunction("the last argument of worker()", handler as RunningHandler<unknown>) };
    this.#define(new Definition(this.#origin, route, options));
  }

  /** Defines a group's handler for several jobs at once. A retry is a batch of its own. */
  batchWorker(handler: BatchHandler<T>, options?: BatchOptions): void;
  batchWorker(options: BatchOptions, handler: BatchHandler<T>): void;
  batchWorker(first: BatchHandler<T> | BatchOptions, second?: BatchHandler<T> | BatchOptions): void {
    const [handler, options = {}] = typeof first === "function" ? [first, second] : [second, first];
    const checked = checkedFunction("the handler of batchWorker()", handler as BatchHandler<unknown>);
    this.#define(defineBatches(this.#origin, checked, options as BatchOptions));
  }

  /** Returns tasks for a producer that has only their types, as in `tasks<typeof workerTasks>()`. */
  tasks<Map>(): Tasks<Map>;
  /** Defines named tasks, which share one group and its order per key. Returns an object that adds their jobs. */
  tasks<Data, Schemas = unknown, Given = unknown>(
    definitions: TaskDefinitions<Data, Schemas> & Given,
  ): DefinedTasks<Data, Schemas, Given>;
  tasks<Data, Schemas = unknown, Given = unknown>(
    options: WorkerOptions,
    definitions: TaskDefinitions<Data, Schemas> & Given,
  ): DefinedTasks<Data, Schemas, Given>;
  tasks(...parts: [] | [object] | [WorkerOptions, object]): unknown {
    if (parts.length === 0) return anyTasks(this);
    const [options = {}, definitions] = parts.length === 1 ? [undefined, parts[0]] : parts;
    const [tasks, routes] = defineTasks(this, definitions, options);
    this.#define(new Definition(this.#origin, routes, options));
    return tasks;
  }

  /** Wraps each attempt of this queue's jobs. The first middleware is the outermost. */
  middleware(middleware: Middleware<T>): void {
    this.#origin.hooks.middleware.push(checkedFunction("middleware", middleware as Middleware));
  }

  /** Runs before the first job, in each process that runs this queue's handlers. An error ends the run. */
  onStart(hook: Hook): void {
    this.#origin.hooks.onStart.push(checkedFunction("a hook", hook));
  }

  /** Runs after the last job, in each process that runs this queue's handlers. The last hook runs first. */
  onStop(hook: Hook): void {
    this.#origin.hooks.onStop.push(checkedFunction("a hook", hook));
  }

  /**
   * Calls back at least once for each dead job of a group, whatever it died of. The job can still be replayed.
   *
   * Without `group`, that is "workers", and the groups of this object's workers unless one of them has that name.
   */
  onDeadJob(callback: DeadJobCallback<T>): void;
  onDeadJob(options: DeadJobOptions, callback: DeadJobCallback<T>): void;
  onDeadJob(...parts: [DeadJobCallback<T>] | [DeadJobOptions, DeadJobCallback<T>]): void {
    const [options, callback] = parts.length === 1 ? [{}, parts[0]] : parts;
    const define = (group = options.group): Definition =>
      defineCallback(this.#url, this.#origin, callback as DeadJobCallback, { ...options, group });
    this.#define(define());
    if (options.group == null) this.#generalCallback = define;
    this.#updateGroups();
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
      shared.definitions.delete(definition);
      await definition.stopped;
      if (definition.isCallback) definition.stream.connection.close();
    }
    await this.#producer.flushed;
    this.#generalCallback = undefined;
    this.#updateGroups();
    this[STREAM].connection.close();
  }

  #define(definition: Definition): void {
    if (definitionsOf(this[STREAM]).some((other) => other.title === definition.title && !this.#implied.has(other))) {
      throw new RangeError(
        `${definition.title} already has a handler; give this one its own group, or define both in one call of tasks()`,
      );
    }
    shared.definitions.add(definition);
    this.#updateGroups();
  }

  /** Makes submissions and the callback for dead jobs follow the workers' groups, in any order of definition. */
  #updateGroups(): void {
    for (const definition of this.#implied) shared.definitions.delete(definition);
    this.#implied.clear();
    const own = definitionsOf(this[STREAM]);
    const groups = new Map(own.filter((each) => !each.isCallback).map(({ group, names }) => [group, names]));
    this[STREAM].defaultGroup.declared = groups;
    if (!this.#generalCallback || groups.has(DEFAULT_GROUP)) return;
    for (const group of groups.keys()) {
      const callback = this.#generalCallback(group);
      if (own.some(({ title }) => title === callback.title)) continue;
      this.#implied.add(callback);
      shared.definitions.add(callback);
    }
  }

  #encode(data: unknown, options: JobOptions): Addition {
    return encodeJob(this.name, data, options, false, this[STREAM].log);
  }

  #send<Ids extends Added>(send: () => Promise<Ids>): Promise<Ids> {
    if (isChildProcess && !shared.isServing) {
      this.#warnOnce("each child process loads the program, and repeats this add; skip it if isChildProcess is true");
    }
    return inSendSpan(this.name, send);
  }

  #warnOnce(text: string): void {
    const message = `${this.name}: ${text}`;
    if (warned.has(message) || warned.size >= WARNINGS_MAX) return;
    warned.add(message);
    this[STREAM].log.warn(message);
  }
}

/** Runs the workers of several queues together, or of all queues if none is given. */
export async function run({ queues, ...options }: RunOptions & { queues?: Queue[] } = {}): Promise<Summary> {
  if (isChildProcess) return serveParent();
  return new Runner(
    queues?.flatMap((queue) => definitionsOf(queue[STREAM])) ?? [...shared.definitions],
    options,
  ).start();
}

/** The options of a worker, and the group policy that they stand for. */

import { hasName } from "./default-group.js";
import { DEFAULT_GROUP } from "./entry.js";
import type { Hooks } from "./hooks.js";
import type { BatchHandler, RunningHandler, RunningJob } from "./job.js";
import type { Stream } from "./stream.js";
import {
  checkNames,
  COUNT_MAX,
  type Duration,
  flag,
  integer,
  label,
  milliseconds,
  type Rate,
  rate,
  type Size,
  size,
} from "./units.js";

export const PROCESSES_MAX = 256;
const BATCH_JOBS_MAX = 1000;
const WORKER_OPTIONS = [
  ...(["concurrency", "timeout", "processes", "maxJobsPerChild", "maxMemoryPerChild", "takeAhead", "runs"] as const),
  ...(["group", "names", "dropNames", "attempts", "backoff", "lease"] as const),
  ...(["rate", "keyRate", "keyConcurrency", "onDead"] as const),
];

/** The options before `group` apply to one worker. The server enforces the others for the whole group. */
export interface WorkerOptions {
  /** The number of jobs that run at once. The default is 1. */
  concurrency?: number;
  /** Fails an attempt that takes longer. By default there is no limit. */
  timeout?: Duration;
  /** Runs handlers in this many child processes, one job in each. A timeout then signals and kills the handler. */
  processes?: number;
  /** Replaces a child process after this many jobs. */
  maxJobsPerChild?: number;
  /** Replaces a child process whose resident memory exceeds this after a job. */
  maxMemoryPerChild?: Size;
  /** Buffers short jobs, and starts the next before a result is confirmed. A crash can then repeat finished jobs. */
  takeAhead?: boolean;
  /** Like `takeAhead`, also within one key: a job starts before its predecessor's writes have committed. */
  runs?: boolean;
  /** Each group gets every job once. The default is "workers". */
  group?: string;
  /** The group gets only jobs with these names. A name may end in `*`. This requires `group`. */
  names?: readonly string[];
  /** Removes these patterns from the group, because `names` only adds to them. "*" stands for all other jobs. */
  dropNames?: readonly string[];
  /** A job is dead-lettered after this many. The default is 10. */
  attempts?: number;
  /** The waits between attempts. The last one repeats. The default rises from one second to five minutes. */
  backoff?: Duration | readonly Duration[];
  /** The jobs of a dead or frozen worker are retried after this time. The default is 30 seconds. */
  lease?: Duration;
  /** Limits the starts of jobs, as in "100/1s". "off" removes the limit. */
  rate?: Rate;
  /** Like `rate`, for each key. */
  keyRate?: Rate;
  /** The number of one key's jobs that run at once. The default of 1 keeps them in order. */
  keyConcurrency?: number;
  /** With "pause", a dead job blocks its key until it is replayed. */
  onDead?: "release" | "pause";
}

/** `concurrency` counts batches, and `timeout` limits one batch. With `runs`, a batch can have several jobs of a key. */
export interface BatchOptions extends Omit<
  WorkerOptions,
  "takeAhead" | "processes" | "maxJobsPerChild" | "maxMemoryPerChild"
> {
  /** The most jobs in a batch, up to 1,000. The default is 100. */
  size?: number;
  /** A smaller batch starts when its first job has waited this long. The default is 50 ms. */
  wait?: Duration;
}

export interface Batching {
  handler: BatchHandler<unknown>;
  size: number;
  waitMs: number;
}

/** The queue on which a worker was defined. */
export interface Origin {
  readonly stream: Stream;
  readonly hooks: Hooks;
}

/** A handler, with the limits of its task. */
export interface Route {
  handler: RunningHandler<unknown>;
  timeoutMs?: number;
  attempts?: number;
}

/** The handlers of one group, with checked options. */
export class Definition {
  readonly group: string;
  readonly title: string;
  readonly concurrency: number;
  readonly timeoutMs: number;
  readonly policy: Record<string, string[]> = {};
  readonly childJobsMax: number;
  readonly childBytesMax: number;
  readonly names: string[];
  /** With 0, the handlers run in the worker's process. */
  processes: number;
  readonly hasRuns: boolean;
  readonly #wantsAhead: boolean;
  batching: Batching | undefined;
  isDraining = false;
  /** Whether a job has had only one attempt of its own. See `takesAhead`. */
  hasSeenSingleAttempt = false;
  /** Runs before the group is set up. */
  checkOrigin: (() => Promise<void>) | undefined;
  /** Wakes each run of this worker, after a request to stop or a permanent error. */
  readonly wakers = new Set<() => void>();
  #stopRequested = false;
  /** Resolves when the latest run has shut down. */
  stopped: Promise<unknown> = Promise.resolve();

  constructor(
    readonly origin: Origin,
    readonly routes: Route | Map<string, Route>,
    options: WorkerOptions,
    readonly stream = origin.stream,
  ) {
    checkNames(options, WORKER_OPTIONS);
    this.group = label("group", options.group ?? DEFAULT_GROUP);
    this.title = `${stream.name}/${this.group}`;
    this.concurrency = integer("concurrency", options.concurrency ?? 1, 5000);
    this.timeoutMs = options.timeout == null ? Infinity : milliseconds("timeout", options.timeout, 1);
    for (const [name, ...words] of policyOf(options)) this.policy[name] = words.map(String);
    const { processes, maxJobsPerChild: jobs, maxMemoryPerChild: memory } = options;
    this.processes = processes == null ? 0 : integer("processes", processes, PROCESSES_MAX);
    this.childJobsMax = jobs == null ? Infinity : integer("maxJobsPerChild", jobs, COUNT_MAX);
    this.childBytesMax = memory == null ? Infinity : size("maxMemoryPerChild", memory);
    this.names = patternsOf("names", options.names);
    this.hasRuns = flag("runs", options.runs ?? false);
    this.#wantsAhead = flag("takeAhead", options.takeAhead ?? this.hasRuns);
    if (this.hasRuns && !this.#wantsAhead) throw new TypeError("runs implies takeAhead; leave out takeAhead: false");
    if (this.hasRuns && (options.keyConcurrency ?? 1) !== 1) {
      throw new TypeError("runs needs keyConcurrency: 1; use takeAhead for keys without an order");
    }
  }

  get stopRequested(): boolean {
    return this.#stopRequested;
  }

  set stopRequested(isRequested: boolean) {
    this.#stopRequested = isRequested;
    if (isRequested) this.wakeRuns();
  }

  wakeRuns(): void {
    for (const wake of this.wakers) wake();
    this.wakers.clear();
  }

  /** The server cannot keep a task's only attempt out of the buffer, where another job's crash would spend it. */
  get takesAhead(): boolean {
    const routes = "handler" in this.routes ? [] : [...this.routes.values()];
    return this.#wantsAhead && !this.batching && routes.every(({ attempts }) => attempts !== 1);
  }

  get slots(): number {
    return this.processes || this.concurrency;
  }

  /** Whether it reads the queue's dead letters instead of its jobs. */
  get isCallback(): boolean {
    return this.stream !== this.origin.stream;
  }

  /** Returns nothing for a job that is meant for another worker of the group. */
  routeOf(name = ""): Route | undefined {
    if (!hasName(this.names, name)) return undefined;
    return "handler" in this.routes ? this.routes : this.routes.get(name);
  }

  /** The names for which `routeOf` finds a route, unless there is no end to them. */
  get knownTasks(): readonly string[] | undefined {
    if (!("handler" in this.routes)) return [...this.routes.keys()].filter((name) => this.routeOf(name));
    return this.names.length > 0 && !this.names.some((name) => name.endsWith("*")) ? this.names : undefined;
  }

  handle(job: RunningJob): unknown {
    const route = this.routeOf(job.name);
    if (!route)
      throw new Error(`the child process lacks the task ${job.name}; restart a worker after changing its files`);
    return this.isCallback ? route.handler(job) : this.origin.hooks.around(job, route.handler);
  }

  /** Middleware and `--processes` can be added after the worker is defined. */
  checkBatching(): void {
    if (!this.batching) return;
    if (this.processes) {
      throw new TypeError(`${this.title}: batches cannot run in child processes; start several workers instead`);
    }
    if (this.origin.hooks.middleware.length > 0) {
      throw new TypeError(`${this.title}: middleware cannot wrap a batch; define this worker on its own Queue object`);
    }
  }

  warnOfIgnoredOptions(groupAttempts: number): void {
    if (this.#wantsAhead && !this.takesAhead && !this.batching) {
      this.warn("takeAhead and runs have no effect, because a task has only one attempt; give that task its own group");
    }
    if (this.processes && this.concurrency !== 1 && this.concurrency !== this.processes) {
      this.warn("concurrency has no effect with processes, because each child runs one job at a time");
    }
    if (!this.processes && Math.min(this.childJobsMax, this.childBytesMax) < Infinity) {
      this.warn("the limits per child have no effect without processes or --processes");
    }
    for (const [name, { attempts = 0 }] of "handler" in this.routes ? [] : this.routes) {
      if (attempts <= (groupAttempts || Infinity)) continue;
      this.warn(
        `the task ${name} gets only its group's ${groupAttempts} attempts; raise attempts in the options of tasks()`,
      );
    }
  }

  warn(message: string): void {
    this.stream.log.warn(`${this.title}: ${message}`);
  }
}

export function defineBatches(
  origin: Origin,
  handler: BatchHandler<unknown>,
  given: BatchOptions & WorkerOptions,
): Definition {
  checkNames(given, ["size", "wait", ...WORKER_OPTIONS]);
  const { size, wait, ...options } = given;
  if (options.attempts === 1) {
    throw new RangeError("a last attempt runs alone, so attempts: 1 would leave no batches; allow at least 2 attempts");
  }
  if (options.takeAhead && !options.runs) {
    throw new TypeError("takeAhead does not apply to batches; raise concurrency to take one batch while another runs");
  }
  const definition = new Definition(origin, { handler: (job) => handler([job]) }, options);
  definition.batching = {
    handler,
    size: integer("size", size ?? 100, BATCH_JOBS_MAX),
    waitMs: milliseconds("wait", wait ?? "50ms"),
  };
  definition.checkBatching();
  return definition;
}

function* policyOf(options: WorkerOptions): Generator<[string, ...(string | number)[]]> {
  const { lease, attempts, backoff, keyRate, keyConcurrency, onDead, names } = options;
  if (lease != null) yield ["ackwait", milliseconds("lease", lease, 1000)];
  if (attempts != null) yield ["maxdeliver", integer("attempts", attempts, COUNT_MAX)];
  if (backoff != null)
    yield [
      "backoff",
      [backoff]
        .flat()
        .map((step) => milliseconds("backoff", step))
        .join() || 0,
    ];
  if (options.rate != null) yield ["rate", ...rate("rate", options.rate)];
  if (keyRate != null) yield ["keyrate", ...rate("keyRate", keyRate)];
  if (keyConcurrency != null) yield ["perkey", integer("keyConcurrency", keyConcurrency, COUNT_MAX)];
  if (onDead != null) {
    if (onDead !== "release" && onDead !== "pause") throw new RangeError('onDead must be "release" or "pause"');
    yield ["ondead", onDead];
  }
  if (names != null) {
    if (options.group == null) {
      throw new TypeError("names makes a whole group skip all other jobs, so give this worker its own group");
    }
    const patterns = patternsOf("names", names);
    yield ["filter", patterns.length > 0 ? "name" : "", patterns.length, ...patterns];
  }
  const dropped = patternsOf("dropNames", options.dropNames);
  if (dropped.length > 0) {
    if (!names?.length) throw new TypeError("dropNames needs names: list those that the group keeps");
    yield ["dropnames", ...dropped];
  }
}

function patternsOf(option: string, names: readonly string[] | undefined): string[] {
  return [...new Set([names ?? []].flat().map((name) => label(option, name)))].sort();
}

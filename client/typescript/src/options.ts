/** The options of a worker, and the group policy that they stand for. */

import { isGeneratorFunction } from "node:util/types";
import type { Handler } from "./job.js";
import type { Stream } from "./stream.js";
import { checkNames, type Duration, integer, label, milliseconds, type Rate, rate } from "./units.js";

export const DEFAULT_GROUP = "workers";
const COUNT_MAX = 1_000_000;

/** `concurrency` and `timeout` apply to one process. The server enforces the others for the whole group. */
export interface WorkerOptions {
  /** The number of jobs that run at once. The default is 1. */
  concurrency?: number;
  /** Fails an attempt that takes longer. By default there is no limit. */
  timeout?: Duration;
  /** Each group gets every job once. The default is "workers". */
  group?: string;
  /** The group gets only jobs with these names. A name may end in `*`. This requires `group`. */
  names?: readonly string[];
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

/** A handler with checked options. */
export class Definition {
  readonly group: string;
  readonly title: string;
  readonly concurrency: number;
  readonly timeoutMs: number;
  readonly policy: Record<string, string[]> = {};
  stopRequested = false;
  /** Resolves when the latest run has shut down. */
  stopped: Promise<unknown> = Promise.resolve();

  constructor(readonly stream: Stream, readonly handler: Handler<unknown>, options: WorkerOptions) {
    if (typeof handler !== "function" || isGeneratorFunction(handler)) {
      throw new TypeError("the last argument of worker() must be a function or an async function, without yield");
    }
    const shared = ["names", "attempts", "backoff", "lease", "rate", "keyRate", "keyConcurrency", "onDead"] as const;
    checkNames(options, ["concurrency", "timeout", "group", ...shared]);
    this.group = label("group", options.group ?? DEFAULT_GROUP);
    this.title = `${stream.name}/${this.group}`;
    this.concurrency = integer("concurrency", options.concurrency ?? 1, 5000);
    this.timeoutMs = options.timeout == null ? Infinity : milliseconds("timeout", options.timeout, 1);
    for (const [name, ...words] of policyOf(options)) this.policy[name] = words.map(String);
  }

  warn(message: string): void {
    this.stream.log.warn(`${this.title}: ${message}`);
  }
}

function* policyOf(options: WorkerOptions): Generator<[string, ...(string | number)[]]> {
  const { lease, attempts, backoff, keyRate, keyConcurrency, onDead, names } = options;
  if (lease != null) yield ["ackwait", milliseconds("lease", lease, 1000)];
  if (attempts != null) yield ["maxdeliver", integer("attempts", attempts, COUNT_MAX)];
  if (backoff != null) yield ["backoff", [backoff].flat().map((step) => milliseconds("backoff", step)).join() || 0];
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
    const patterns = [...new Set([names].flat().map((name) => label("names", name)))].sort();
    yield ["filter", patterns.length > 0 ? "name" : "", patterns.length, ...patterns];
  }
}

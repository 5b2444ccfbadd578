/** What a handler receives and throws. */

import type { JobOptions } from "./entry.js";
import { recognizeAcrossCopies } from "./errors.js";
import type { JobHandle } from "./handle.js";
import type { Argument } from "./socket.js";
import type { JobStatus } from "./status.js";
import type { Stream } from "./stream.js";
import type { SubmitOptions } from "./submission.js";
import { type Duration, milliseconds } from "./units.js";

/** The job is done when the handler returns or resolves, and is retried when it throws or rejects. */
export type Handler<T> = (job: Job<T>) => unknown;
/** A handler that can use its job's record. With a record, its return value is the job's result. */
export type RunningHandler<T> = (job: RunningJob<T>) => unknown;
/**
 * Returns nothing if all jobs have succeeded, or one outcome per job, in their original order: an Error that fails it,
 * its result, or an element of `Promise.allSettled`.
 *
 * If it uses a job's `signal` and that is aborted, only a full list of outcomes finishes the other jobs. Otherwise
 * they return to the queue with no attempt spent.
 */
export type BatchHandler<T> = (jobs: RunningJob<T>[]) => BatchOutcomes | PromiseLike<BatchOutcomes>;
type BatchOutcomes = void | readonly unknown[];

/** One attempt at a job. */
export interface Job<T = unknown> {
  /** The ID of the stream entry. It is the same for all attempts. */
  readonly id: string;
  /** The decoded JSON. For an entry without a `data` field, this is `fields`. */
  readonly data: T;
  readonly name: string | undefined;
  readonly key: string | undefined;
  readonly fields: Readonly<Record<string, string>>;
  /** Counts from 1. */
  readonly attempt: number;
  /** Whether a failure dead-letters the job. A worker always sets it, but a job that a test builds by hand need not. */
  readonly isLastAttempt?: boolean;
  readonly lastError: string | undefined;
  /** Increases with every delivery in the group, so another database can use it to reject a late worker. */
  readonly fence: bigint;
  /** Aborted by `cancel`, a lost lease, the timeout or the end of a shutdown's grace. The result is then ignored. */
  readonly signal: AbortSignal;
  /** Runs a command exactly once, in the transaction that finishes this job. It is discarded if the job fails. */
  readonly write: (command: string, ...words: Argument[]) => void;
  /** Adds a job to a queue or a task exactly once, in the transaction that finishes this job. */
  readonly add: <U>(queue: Destination<U>, data: NoInfer<U>, options?: JobOptions) => void;
}

/** The job that a worker passes to every handler. `Job` lacks these members, so that tests can build one by hand. */
export interface RunningJob<T = unknown> extends Job<T> {
  /** The id of a job from `submit`, which `queue.job` takes. It is undefined for other jobs, and in other groups. */
  readonly recordId: string | undefined;
  /** The jobs of `after`, in that order. */
  readonly inputs: readonly JobStatus[];
  /** Shows a JSON value in the job's status, without waiting. It does nothing for a job without a record. */
  readonly progress: (value: unknown) => void;
  /** Like `add`, with a record. The job exists only after the commit, but `after` can take its handle at once. */
  readonly submit: <U>(queue: Destination<U>, data: NoInfer<U>, options?: SubmitOptions) => JobHandle;
}

export const STREAM = Symbol.for("weir-queue.stream");
export const PREPARE = Symbol.for("weir-queue.prepare");
export const GROUP = Symbol.for("weir-queue.group");

/** A queue or a task, as far as a job needs to know it. */
export interface Destination<T> {
  readonly [STREAM]: Stream;
  /** The group of a task, if its definition names one. */
  readonly [GROUP]?: string | undefined;
  /** A task checks the data, and adds its name to the options. */
  [PREPARE]?<O extends JobOptions>(data: unknown, options: O): [unknown, O];
  add(data: T): unknown;
}

/** Returns the arguments of the queue's `submit`. */
export function prepareSubmission(
  to: Destination<never>,
  data: unknown,
  given: SubmitOptions,
): [unknown, SubmitOptions] {
  const [prepared, options] = to[PREPARE]?.(data, given) ?? [data, given];
  return [prepared, to[GROUP] ? { ...options, group: options.group ?? to[GROUP] } : options];
}

/** Throw this in a handler to dead-letter the job without further attempts. */
export class Fatal extends Error {
  override name = "Fatal";
}

/** Throw this in a handler to run the job again after a delay. It spends no attempt, and the job keeps its key. */
export class RetryAfter extends Error {
  override name = "RetryAfter";
  readonly delayMs: number;

  constructor(delay: Duration, reason: string = delay) {
    super(reason);
    this.delayMs = milliseconds("the delay of RetryAfter", delay);
  }

  /** Takes an HTTP Retry-After header in seconds or as a date, and waits from one second to one day. */
  static fromHeader(value: string | null | undefined, fallback: Duration = "30s"): RetryAfter {
    const header = value?.trim() ?? "";
    const date = header.includes(":") ? parseDate(header) : NaN;
    const seconds = /^\d+$/.test(header) ? Number(header) : Math.ceil((date - Date.now()) / 1000);
    return new RetryAfter(Number.isNaN(seconds) ? fallback : `${Math.min(Math.max(seconds, 1), 86_400)}s`);
  }
}

recognizeAcrossCopies({ Fatal, RetryAfter });

/** HTTP dates are in UTC even if they name no zone, as in the asctime form. JavaScript would assume local time. */
function parseDate(text: string): number {
  const hasZone = /:\d\d.*([+-]\d\d|Z|UT|GMT|[ECMP][SD]T)/i.test(text);
  return Date.parse(hasZone ? text : `${text.replace(/(?<=\d)T/, " ")} GMT`);
}

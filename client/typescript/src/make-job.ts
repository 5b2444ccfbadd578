/** Builds jobs for tests that call a handler without a server. */

import { asMap } from "./connection.js";
import { encodeJob, type JobOptions } from "./entry.js";
import { decode, encodeWrite } from "./execution.js";
import { type Job, PREPARE, STREAM } from "./job.js";
import type { Json } from "./json-type.js";
import type { Command } from "./socket.js";
import { checkNames } from "./units.js";

export type MakeJobOptions = Pick<JobOptions, "name" | "key"> &
  Partial<Pick<Job, "id" | "attempt" | "isLastAttempt" | "lastError" | "fence" | "signal">>;

/** A job that records its commit. */
export interface RecordingJob<T> extends Job<T> {
  readonly writes: Command[];
  readonly added: { queue: string; data: unknown; options: JobOptions }[];
}

/** Returns a job as a worker would pass it to a handler, so its data has been through JSON. */
export function makeJob<T>(data: T, options: MakeJobOptions = {}): RecordingJob<Json<T>> {
  checkNames(options, ["id", "name", "key", "attempt", "isLastAttempt", "lastError", "fence", "signal"]);
  const { command } = encodeJob("makeJob", data, { name: options.name, key: options.key }, true);
  const fields = asMap<Job["fields"]>(command.slice(command.indexOf("*") + 1));
  const job: RecordingJob<Json<T>> = {
    id: options.id ?? "1-0",
    data: decode(fields) as Json<T>,
    name: fields.name,
    key: fields.key,
    fields,
    attempt: options.attempt ?? 1,
    isLastAttempt: options.isLastAttempt ?? false,
    lastError: options.lastError,
    fence: options.fence ?? 1n,
    signal: options.signal ?? new AbortController().signal,
    writes: [],
    added: [],
    // Both methods encode their arguments, so that they throw where a worker would.
    write(command, ...words) {
      encodeWrite(command, words);
      job.writes.push([command, ...words]);
    },
    add(destination, given, givenOptions = {}) {
      const [data, options] = destination[PREPARE]?.(given, givenOptions) ?? [given, givenOptions];
      const queue = destination[STREAM].name;
      encodeJob(queue, data, options, true);
      job.added.push({ queue, data: JSON.parse(JSON.stringify(data)), options });
    },
  };
  return job;
}

/** Encodes a job with a record as an XSUBMIT command. The Python library uses the same format. */

import { randomUUID } from "node:crypto";
import { isDate } from "node:util/types";
import type { DefaultGroup } from "./default-group.js";
import { encodeData } from "./encoding.js";
import { DEFAULT_GROUP, encodeFields, JOB_OPTIONS, type JobOptions, RECORD_OPTIONS, refuseRecurring } from "./entry.js";
import { stderr } from "./log.js";
import type { Argument, Command } from "./socket.js";
import { currentContext } from "./tracing.js";
import { checkNames, dueTime, type Duration, DURATION_MS_MAX, label, milliseconds } from "./units.js";

export const ALLOW_FAILURES = "allow-failures";
export const INPUTS_MAX = 10_000;
const MAX_DELAY_FACTOR = 10;
// A job with inputs goes ahead of the backlog, because their results stay in memory until it has run.
const FAN_IN_PRIORITY = 2;
const PREREQUISITES = [
  ["debounce", "delay"],
  ["maxDelay", "debounce"],
  ["allowFailures", "after"],
] as const;

/** A handle, as far as `after` needs to know it. */
interface JobReference {
  readonly id: string;
  readonly queue: string;
}

export interface SubmitOptions extends JobOptions {
  /** The record's id. Submitting it again changes nothing while the record is kept. The default is random. */
  id?: string | number;
  /** No attempt starts later than this after the submission. */
  expires?: Duration;
  /** While a job with this name is unfinished, the submission merges into that job. */
  unique?: string | number;
  /** Replaces the delayed job with this name, and restarts its `delay`. */
  debounce?: string | number;
  /** `debounce` postpones a job by at most this. The default is ten times `delay`, or 365 days for a date. */
  maxDelay?: Duration;
  /** The job waits until these jobs of the same queue have ended, and gets them as `job.inputs`. */
  after?: readonly (JobReference | string | number)[];
  /** Runs the job even if one of `after` has not ended as "done". */
  allowFailures?: boolean;
  /** The group whose handler decides the outcome. The default is the task's group, or the one that gets the job. */
  group?: string;
}

/** The arguments of `submit`, for `submitMany`. */
export interface NewSubmission<T> extends SubmitOptions {
  data: T;
}

export interface Submission {
  command: Command;
  id: string;
  inputs: string[];
  /** Replaces the default group in the command. It is missing if a group was given. */
  chooseGroup?: (groups: DefaultGroup) => void;
}

export function encodeSubmission(stream: string, data: unknown, options: SubmitOptions, log = stderr): Submission {
  refuseRecurring(options);
  checkNames(options, [...JOB_OPTIONS, ...RECORD_OPTIONS]);
  checkCombination(options);
  const { name, unique, after } = options;
  const id = options.id == null ? randomUUID().replaceAll("-", "") : label("id", options.id);
  const inputs = after == null ? [] : inputIds(stream, after);
  const fields = [...encodeFields(encodeData(stream, data, log), options), ...currentContext()];
  if (inputs.length > 0 && options.priority == null) fields.push("priority", FAN_IN_PRIORITY);
  // A dead letter can outlive its record, and its handler must then know that the inputs are missing.
  if (inputs.length > 0) fields.push("after", inputs.length);
  if (options.allowFailures) fields.push(ALLOW_FAILURES, 1);

  const command: Command = ["XSUBMIT", stream, label("group", options.group ?? DEFAULT_GROUP), id];
  command.push(...encodeTimes(options));
  if (unique != null) command.push("UNIQUE", label("unique", unique));
  if (after != null) command.push("AFTER", inputs.length, ...inputs);
  if (name != null) command.push("NOTE", "name", name);
  command.push("FIELDS", fields.length / 2, ...fields);
  const chooseGroup = (groups: DefaultGroup): void => void (command[2] = groups.of(name?.toString()));
  return { command, id, inputs, chooseGroup: options.group == null ? chooseGroup : undefined };
}

function checkCombination(options: SubmitOptions): void {
  const isGiven = (value: unknown): boolean => value != null && value !== false;
  if ([options.unique, options.debounce, options.after].filter(isGiven).length > 1) {
    throw new TypeError("give only one of unique, debounce and after");
  }
  for (const [option, needed] of PREREQUISITES) {
    if (isGiven(options[option]) && !isGiven(options[needed])) {
      throw new TypeError(`${option} needs ${needed}; give both or neither`);
    }
  }
  if (typeof (options.allowFailures ?? false) !== "boolean") throw new TypeError("allowFailures must be true or false");
}

function encodeTimes({ delay, debounce, maxDelay, expires }: SubmitOptions): Argument[] {
  const [words, delayMs]: [Argument[], number] = delay == null ? [[], 0] : dueTime(delay);
  if (expires != null) {
    const expiresMs = milliseconds("expires", expires, 1);
    if (expiresMs <= delayMs) {
      throw new RangeError("the job would expire before it is due; make expires longer than delay");
    }
    words.push("EXPIRE", expiresMs);
  }
  if (debounce != null) {
    if (delayMs > DURATION_MS_MAX) throw new RangeError("with debounce, delay can be at most 365 days from now");
    // The first submission's limit holds for all later ones, and a job must not run before the date that they name.
    const wantedMs = isDate(delay) ? Infinity : MAX_DELAY_FACTOR * delayMs;
    const defaultMs = Math.min(Math.max(wantedMs, 1), DURATION_MS_MAX);
    const delayMsMax = maxDelay == null ? defaultMs : milliseconds("maxDelay", maxDelay, 1);
    words.push("DEBOUNCE", label("debounce", debounce), delayMsMax);
  }
  return words;
}

function inputIds(stream: string, after: unknown): string[] {
  if (!Array.isArray(after)) throw new TypeError("after must be an array of handles or ids");
  if (after.length > INPUTS_MAX) throw new RangeError(`after takes at most ${INPUTS_MAX} jobs; combine them in stages`);
  return Array.from(after, (job: JobReference | string | number) => {
    if (typeof job !== "object" || !job) return label("an id in after", job);
    if (job.queue === undefined) throw new TypeError("after must hold handles or ids; await each call of submit");
    if (job.queue === stream) return job.id;
    throw new RangeError(`after takes only jobs of the same queue, but job ${job.id} belongs to ${job.queue}`);
  });
}

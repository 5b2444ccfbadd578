/** Encodes jobs as stream entries and timers. The Python library uses the same format. */

import { createHash, randomBytes, randomUUID } from "node:crypto";
import { encodeData } from "./encoding.js";
import { stderr } from "./log.js";
import type { Argument, Command } from "./socket.js";
import { currentContext } from "./tracing.js";
import { checkNames, COUNT_MAX, dueTime, type Duration, integer, label, milliseconds } from "./units.js";

export const BYTES_MAX = 8 << 20;
export const DEFAULT_GROUP = "workers";
export const TIMEOUT = "timeout-ms";
export const ATTEMPTS = "max-attempts";
const FIELD_OPTIONS = ["name", "key", "priority", "timeout", "attempts"] as const;
export const JOB_OPTIONS = [...FIELD_OPTIONS, "id", "delay"] as const;
export const RECORD_OPTIONS = ["expires", "unique", "debounce", "maxDelay", "after", "allowFailures", "group"] as const;
const DIGEST_DIGITS = 25;
const RECURRING_OPTIONS = ["every", "cron", "timezone", "overlap"] as const;

interface FieldOptions {
  /** The kind of job, by which a group can select jobs. */
  name?: string;
  /** Jobs with the same key run one at a time, in order. Keys take turns. */
  key?: string | number;
  /** From 1 (urgent) to 5. The default is 3. */
  priority?: number;
  /** Replaces the timeout of the job's task or worker. */
  timeout?: Duration;
  /** Replaces the attempts of the job's task. The group's `attempts` still apply. */
  attempts?: number;
}

export interface JobOptions extends FieldOptions {
  /** Adding the same id again does nothing, for an hour or until 150,000 other ids have been added. */
  id?: string | number;
  /** The job joins the queue after this duration, or at this time. */
  delay?: Duration | Date;
}

export interface ScheduleOptions extends FieldOptions {
  every?: Duration;
  /** Five fields, or a shorthand such as "@daily". */
  cron?: string;
  /** The IANA time zone of `cron`. The default is UTC. */
  timezone?: string;
  /** With "skip", no job is added while the schedule's previous job is unfinished. The default is "allow". */
  overlap?: "allow" | "skip";
}

/** The arguments of `add`, for `addMany`. */
export interface NewJob<T> extends JobOptions {
  data: T;
}

export interface Addition {
  command: Command;
  timerId?: string;
}

export function encodeJob(
  stream: string,
  data: unknown,
  options: JobOptions,
  inCommit = false,
  log = stderr,
): Addition {
  refuseRecurring(options);
  refuse(options, RECORD_OPTIONS, "jobs with a record; call submit instead of add");
  checkNames(options, JOB_OPTIONS);
  const fields = [...encodeFields(encodeData(stream, data, log), options), ...currentContext()];
  const given = options.id == null ? undefined : label("id", options.id);
  if (options.delay != null) {
    const id = given ?? randomUUID().replaceAll("-", "");
    const [due] = dueTime(options.delay);
    return { command: ["XSCHEDULE", "ADD", stream, `job:${id}`, ...due, ...fields], timerId: id };
  }
  // The server remembers 10,000 ids per producer name. 32 names stay just below its limit of 64 MiB per stream, and
  // generated ids have their own 16, so that they never displace the user's.
  const digest = given ? createHash("sha256").update(given).digest("hex") : randomDigest();
  const deduplication = ["IDMP", `${given ? "id" : "auto"}-${digest[0]}`, digest.slice(1, DIGEST_DIGITS)];
  if (inCommit) return { command: ["XADD", stream, ...(given ? deduplication : []), "*", ...fields] };
  return { command: ["XADD", stream, "NOMKSTREAM", ...deduplication, "*", ...fields] };
}

let randomDigits = "";

function randomDigest(): string {
  randomDigits = randomDigits.slice(DIGEST_DIGITS) || randomBytes(128 * DIGEST_DIGITS).toString("hex");
  return randomDigits.slice(0, DIGEST_DIGITS);
}

export function encodeSchedule(
  stream: string,
  id: string,
  data: unknown,
  options: ScheduleOptions,
  log = stderr,
): Command {
  refuse(options, ["id", "delay"], "single jobs; leave it out, or call add instead of schedule");
  checkNames(options, [...FIELD_OPTIONS, ...RECURRING_OPTIONS]);
  const { every, cron, timezone } = options;
  let rule: Argument[];
  if (cron != null && every == null) rule = ["CRON", label("cron", cron), "TZ", label("timezone", timezone ?? "UTC")];
  else if (every != null && cron == null && timezone == null) rule = ["EVERY", milliseconds("every", every, 1)];
  else throw new TypeError("give either every, or cron with an optional timezone");
  const overlap: string = options.overlap ?? "allow";
  if (overlap === "skip") rule.unshift("NOOVERLAP");
  else if (overlap !== "allow") throw new RangeError(`overlap must be "allow" or "skip"; got ${overlap}`);
  const fields = encodeFields(encodeData(stream, data, log), options);
  return ["XSCHEDULE", "ADD", stream, `schedule:${label("id", id)}`, "REPLACE", ...rule, ...fields];
}

export function refuseRecurring(options: object): void {
  refuse(options, RECURRING_OPTIONS, "recurring jobs; call schedule(id, ...) instead of adding a job");
}

function refuse(options: object, names: readonly string[], advice: string): void {
  const given = Object.keys(options ?? {}).find((name) => names.includes(name));
  if (given) throw new TypeError(`${given} is an option of ${advice}`);
}

export function encodeFields(encoded: string, { name, key, priority, timeout, attempts }: FieldOptions): Argument[] {
  if (Buffer.byteLength(encoded) > BYTES_MAX) {
    throw new RangeError("a job's data is limited to 8 MiB; store it elsewhere and add a reference to it");
  }
  const fields: Argument[] = ["data", encoded];
  if (name != null) fields.push("name", label("name", name));
  if (key != null) fields.push("key", label("key", key));
  if (priority != null) fields.push("priority", integer("priority", priority, 5));
  if (timeout != null) fields.push(TIMEOUT, milliseconds("timeout", timeout, 1));
  if (attempts != null) fields.push(ATTEMPTS, integer("attempts", attempts, COUNT_MAX));
  return fields;
}

/** The callback for dead jobs. It is a worker on the dead-letter stream, so it is as durable as a job. */

import { AsyncLocalStorage } from "node:async_hooks";
import { asMap } from "./connection.js";
import { DEFAULT_GROUP } from "./entry.js";
import { ServerError } from "./errors.js";
import { decode } from "./execution.js";
import { reasonOf } from "./exhaustion.js";
import { checkedFunction } from "./hooks.js";
import type { Job } from "./job.js";
import { Definition, type Origin, type WorkerOptions } from "./options.js";
import { Stream } from "./stream.js";
import { label } from "./units.js";

const ADDED_FIELD = /^dead-(error|stream|group|id|deliveries|reason)$/;

/** The ID of the dead letter whose callback is running. */
export const currentLetter = new AsyncLocalStorage<string>();
let runningCallbacks = 0;

export interface DeadJob<T = unknown> {
  /** The ID that the job had in its queue. */
  readonly id: string;
  readonly name: string | undefined;
  readonly key: string | undefined;
  /** As in `Job`. Data that is not JSON is left as text. */
  readonly data: T;
  readonly error: string | undefined;
  /** One of "nack", "fatal", "ack-timeout" and "consumer-removed". */
  readonly reason: string;
  readonly attempts: number;
  /** The id that `submit` returned, unless the job has no record any more. */
  readonly recordId?: string | undefined;
}

export type DeadJobCallback<T = unknown> = (job: DeadJob<T>) => unknown;

/** `group` is the group whose jobs have died. The other options apply to the callback. */
export type DeadJobOptions = Omit<WorkerOptions, "names" | "dropNames">;

export function defineCallback(
  url: string,
  origin: Origin,
  callback: DeadJobCallback,
  options: DeadJobOptions,
): Definition {
  checkedFunction("the last argument of onDeadJob()", callback);
  if ("names" in options)
    throw new TypeError("onDeadJob gets all dead jobs of its group; check their name in the callback");
  const { name, timeoutMs, log } = origin.stream;
  const group = label("group", options.group ?? DEFAULT_GROUP);
  const letters = new Stream(url, name.includes("}") ? `${name}:dead` : `{${name}}:dead`, timeoutMs, log);
  // Several queues can share a dead-letter stream.
  const handler = async ({ id, fields }: Job): Promise<void> => {
    if (fields["dead-stream"] !== name || fields["dead-group"] !== group) return;
    const job = deadJobOf(fields);
    await runCallback(id, callback, { ...job, recordId: await recordOf(origin.stream, group, job.id) });
  };
  const definition = new Definition(origin, { handler }, { ...options, group: `on-dead:${group}` }, letters);
  definition.policy.filter = ["dead-group", "1", group];
  definition.checkOrigin = () => checkGroup(origin.stream, group);
  return definition;
}

async function checkGroup(queue: Stream, group: string): Promise<void> {
  if (queue.defaultGroup.declared.size > 0) return;
  await queue.readGroups().catch(ignoreRefusal);
  const groups = [...queue.defaultGroup.existing.keys()];
  if (groups.length === 0 || groups.includes(group)) return;
  const others = groups.map((each) => `'${each}'`).join(", ");
  queue.log.warn(
    `${queue.name}: onDeadJob waits for the group '${group}', but the queue has only ${others}; set its group`,
  );
}

/** The group may be gone, or the server too old for records. */
async function recordOf(queue: Stream, group: string, entry: string): Promise<string | undefined> {
  const [status] = (await queue.call(["XINFO", "ENTRY", queue.name, group, entry]).catch(ignoreRefusal)) ?? [];
  return asMap<{ job?: string | null }>(status).job ?? undefined;
}

function ignoreRefusal(error: unknown): undefined {
  if (!(error instanceof ServerError)) throw error;
}

async function runCallback(letter: string, callback: DeadJobCallback, job: DeadJob): Promise<void> {
  runningCallbacks++;
  try {
    await currentLetter.run(letter, callback, job);
  } finally {
    // An enabled storage adds a hook to every promise of the process.
    if (--runningCallbacks === 0) currentLetter.disable();
  }
}

function deadJobOf(fields: Job["fields"]): DeadJob {
  const { "dead-id": id = "", name, key, "dead-error": error, "dead-reason": stored = "" } = fields;
  const reason = reasonOf(stored, error);
  return { id, name, key, data: dataOf(fields), error, reason, attempts: Number(fields["dead-deliveries"]) };
}

function dataOf(fields: Job["fields"]): unknown {
  try {
    return decode(Object.fromEntries(Object.entries(fields).filter(([name]) => !ADDED_FIELD.test(name))));
  } catch {
    return fields.data;
  }
}

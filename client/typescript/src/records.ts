/** The requests that read and cancel a queue's job records. */

import { inspect } from "node:util";
import { asMap } from "./connection.js";
import { ServerError } from "./errors.js";
import type { Command } from "./socket.js";
import type { JobRecord, RecordState } from "./status.js";
import type { Stream } from "./stream.js";
import type { Submission } from "./submission.js";

export const PAGE_IDS_MAX = 1000;
/** Each record can have 1 MiB of notes. */
const PAGE_IDS_WITH_NOTES_MAX = 50;
const PRIMARY_TRUST_MS = 1000;
const NO_RECORDS = "ERR job records need Weir 0.1.4 on all nodes, and `weir upgrade finalize`; until then, use add";
const NO_NAMES = "ERR finding a job by its name needs Weir 0.1.5 on all nodes, and `weir upgrade finalize`";

/** Returns null for each unknown id. */
export async function read(stream: Stream, ids: string[], part?: "NOTES" | "INPUTS"): Promise<(JobRecord | null)[]> {
  const size = part === "NOTES" ? PAGE_IDS_WITH_NOTES_MAX : PAGE_IDS_MAX;
  const records: (JobRecord | null)[] = [];
  for (let start = 0; start < ids.length; start += size) {
    const page = ids.slice(start, start + size);
    const xjob: Command = ["XJOB", stream.name, ...(part ? [part] : []), "IDS", page.length, ...page];
    for (const reply of await readOnPrimary(stream, xjob)) records.push(reply ? asMap<JobRecord>(reply) : null);
  }
  return records;
}

/** A standby serves reads from older data. It refuses even a write without effect, which moves the connection on. */
async function readOnPrimary(stream: Stream, xjob: Command): Promise<unknown[]> {
  const { turn, at } = stream.primaryCheck;
  let [replies] = (await call(stream, xjob)) as [unknown[]];
  const check = { turn: stream.connection.turn, at: performance.now() };
  if (!replies.includes(null) && check.turn === turn && check.at < at + PRIMARY_TRUST_MS) return replies;
  try {
    [, replies] = (await stream.call(["XDEL", stream.name, "0-0"], xjob)) as [number, unknown[]];
  } catch (error) {
    // The user may only read.
    if (!(error instanceof ServerError)) throw error;
  }
  stream.primaryCheck = check;
  return replies;
}

/** Returns the id of the newest unfinished job with that name. */
export async function find(stream: Stream, option: "unique" | "debounce", name: string): Promise<string | undefined> {
  try {
    const [record] = await readOnPrimary(stream, ["XJOB", stream.name, option.toUpperCase(), 1, name]);
    return record ? asMap<JobRecord>(record).id : undefined;
  } catch (error) {
    throw error instanceof ServerError && error.message.startsWith("ERR syntax error")
      ? new ServerError(NO_NAMES)
      : error;
  }
}

/** Tries once, and returns the records that exist. A user who may not read them gets none. */
export async function peek(stream: Stream, ids: string[], silenceMs?: number): Promise<JobRecord[]> {
  if (ids.length === 0) return [];
  const [replies] = await stream.connection.send([["XJOB", stream.name, "IDS", ids.length, ...ids]], silenceMs);
  return Array.isArray(replies) ? replies.filter(Boolean).map(asMap<JobRecord>) : [];
}

/** Returns the ids of the inputs that still have a record. */
export async function readInputIds(stream: Stream, id: string): Promise<string[]> {
  const [record] = await read(stream, [id], "INPUTS");
  return record?.inputs?.filter((each) => each !== null) ?? [];
}

export async function cancel(stream: Stream, id: string, withInputs: boolean): Promise<RecordState | null> {
  // The job goes first, because the end of its inputs would release it.
  const commands: Command[] = [["XCANCEL", stream.name, "IDS", 1, id]];
  const inputs = withInputs ? await readInputIds(stream, id) : [];
  if (inputs.length > 0) commands.push(["XCANCEL", stream.name, "IDS", inputs.length, ...inputs]);
  const [[state]] = (await call(stream, ...commands)) as [[RecordState | null]];
  return state;
}

/** Returns the error for a batch with an unknown input. The server would refuse only that job, and keep the others. */
export async function findUnknownInput(stream: Stream, batch: Submission[]): Promise<ServerError | undefined> {
  const dependents = batch.filter(({ inputs }) => inputs.length > 0);
  const ids = [...new Set(dependents.flatMap(({ id, inputs }) => [id, ...inputs]))];
  const records = await read(stream, ids);
  const known = new Set(ids.filter((_, index) => records[index]));
  for (const { id, inputs } of batch) {
    // A repeated submission needs no inputs.
    const unknown = !known.has(id) && inputs.find((input) => !known.has(input));
    if (unknown) return new ServerError(`NOJOB after names the unknown job ${inspect(unknown)}; submit that job first`);
    known.add(id);
  }
  return undefined;
}

/** Adds the remedy to an older server's refusal. */
export function explained(error: ServerError): ServerError {
  const isOld = /^ERR unknown command .(xsubmit|xjob|xcancel)/i.test(error.message);
  return isOld ? new ServerError(NO_RECORDS) : error;
}

/** Whether an explained error says that the cluster or the user cannot have records. */
export function lacksRecords(error: unknown): boolean {
  if (!(error instanceof ServerError)) return false;
  return error.message === NO_RECORDS || /needs format level 9|^NOPERM .*'(xsubmit|xjob)'/.test(error.message);
}

async function call(stream: Stream, ...commands: Command[]): Promise<unknown[]> {
  try {
    return await stream.call(...commands);
  } catch (error) {
    throw error instanceof ServerError ? explained(error) : error;
  }
}

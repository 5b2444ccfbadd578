/** One call of a handler, with the writes that it attaches. It runs in the worker's process or in a child. */

import { AsyncResource } from "node:async_hooks";
import { inspect, isDeepStrictEqual } from "node:util";
import { callAsHandler } from "./call-stack.js";
import { asMap } from "./connection.js";
import { BYTES_MAX, encodeJob, type JobOptions } from "./entry.js";
import { JobHandle } from "./handle.js";
import { loadInputs } from "./inputs.js";
import { type Destination, Fatal, type Job, PREPARE, prepareSubmission, type RunningJob, STREAM } from "./job.js";
import { encodeProgress, encodeResult, type Notes } from "./notes.js";
import type { Definition } from "./options.js";
import { DONE, type Result, resultOf } from "./result.js";
import { shared } from "./shared.js";
import { type Argument, type Command, sizeOf } from "./socket.js";
import { type JobStatus, throwOnRead } from "./status.js";
import type { Stream } from "./stream.js";
import { ALLOW_FAILURES, encodeSubmission, INPUTS_MAX, type SubmitOptions } from "./submission.js";
import { AttemptSpan, inCreateSpan } from "./tracing.js";
import { WatchedController } from "./watched-signal.js";

/** The largest fan-out fits with its fan-in. */
const WRITES_MAX = INPUTS_MAX + 1;
const NO_INPUTS = "the job's record is gone or belongs to another group, so it has no inputs; submit it again";
/** These would end the commit's transaction, or change its connection. */
const FORBIDDEN = /^(|MULTI|EXEC|DISCARD|WATCH|SELECT|RESET|QUIT|AUTH|HELLO|CLIENT|MONITOR|\w*SUBSCRIBE)$/i;

const CONTROLLER = Symbol("controller");
/** Node creates a signal on first use, which is slow. So is a getter per job. */
const SIGNAL: PropertyDescriptor = {
  enumerable: true,
  configurable: true,
  get(this: { [CONTROLLER]: WatchedController }) {
    return this[CONTROLLER].give();
  },
};

/** One job of XTAKE's reply. */
export interface Taken {
  id: string;
  receipt: string;
  attempt: number;
  lease: number;
  error: string | null;
  fields: string[];
  suspect?: 0 | 1;
  /** If it has failed together with other jobs, the most that may now run together. */
  together?: number;
  /** The id of its record. */
  job?: string;
  /** The number of its inputs. */
  after?: number;
  /** The ID of its predecessor in a run. */
  follows?: string;
}

export class Execution {
  readonly controller = new WatchedController();
  readonly fields: Record<string, string>;
  readonly writes: Command[] = [];
  #destinations: Set<Stream> | undefined;
  #groupChoices: (() => void)[] | undefined;
  /** Replaces the handler of its route. */
  handler: ((job: RunningJob) => unknown) | undefined;
  writtenBytes = 0;
  notes: Notes = {};
  onProgress?: () => void;
  readonly span = new AttemptSpan();
  isLast = false;
  result: Result | undefined;

  constructor(
    readonly definition: Definition,
    readonly taken: Taken,
  ) {
    this.fields = asMap(taken.fields);
  }

  async run(): Promise<Result> {
    const { stream } = this.definition;
    const { job: recordId, after } = this.taken;
    shared.handlers++;
    try {
      const inputs = recordId && after ? await this.#loadInputs(recordId, after) : [];
      if (!Array.isArray(inputs)) return inputs;
      const job = this.#job(inputs);
      const call = (): unknown => callAsHandler(() => (this.handler ? this.handler(job) : this.definition.handle(job)));
      // Without its own scope, a handler's `AsyncLocalStorage.enterWith` would reach all later jobs.
      const value = await new AsyncResource("weir-queue").runInAsyncScope(() => this.span.around(call));
      if (recordId) this.notes.result = encodeResult(stream.name, value, stream.log);
      // The commit reports such an error, and does not blame the job for an outage or a full server.
      for (const destination of this.#destinations ?? []) await destination.readGroups().catch(() => undefined);
      for (const chooseGroup of this.#groupChoices ?? []) chooseGroup();
      return DONE;
    } catch (error) {
      return resultOf(error);
    } finally {
      shared.handlers--;
    }
  }

  async #loadInputs(recordId: string, count: number): Promise<JobStatus[] | Result> {
    const inputs = await loadInputs(this.definition.stream, recordId, count, this.fields[ALLOW_FAILURES] === "1");
    this.controller.signal.throwIfAborted();
    return inputs;
  }

  #job(inputs: JobStatus[]): RunningJob {
    const { taken, controller, fields } = this;
    const job: Omit<RunningJob, "signal"> & { [CONTROLLER]?: WatchedController } = {
      id: taken.id,
      recordId: taken.job,
      inputs,
      data: this.definition.isCallback ? fields : decode(fields),
      name: fields.name,
      key: fields.key,
      fields,
      attempt: taken.attempt,
      isLastAttempt: this.isLast,
      lastError: taken.error ?? undefined,
      fence: BigInt(taken.receipt.slice(taken.receipt.indexOf(":") + 1)),
      write: (command, ...words) => this.#attach(encodeWrite(command, words)),
      add: (queue, data, options = {}) => this.#add(queue, data, options),
      submit: (queue, data, options = {}) => this.#submit(queue, data, options),
      progress: (value) => this.#progress(value),
    };
    job[CONTROLLER] = controller;
    if (fields.after && inputs.length === 0) throwOnRead(job, "inputs", new Fatal(NO_INPUTS));
    return Object.defineProperty(job, "signal", SIGNAL) as RunningJob;
  }

  #add(queue: Destination<unknown>, given: unknown, givenOptions: JobOptions): void {
    const { name, log } = this.#useDestination(queue, "add");
    const [data, options] = queue[PREPARE]?.(given, givenOptions) ?? [given, givenOptions];
    inCreateSpan(name, () => this.#attach(encodeJob(name, data, options, true, log).command));
  }

  #submit(queue: Destination<unknown>, given: unknown, givenOptions: SubmitOptions): JobHandle {
    const stream = this.#useDestination(queue, "submit");
    const [data, options] = prepareSubmission(queue, given, givenOptions);
    return inCreateSpan(stream.name, () => {
      const { command, id, chooseGroup } = encodeSubmission(stream.name, data, options, stream.log);
      this.#attach(command);
      if (chooseGroup) {
        if (stream.defaultGroup.isOutdated) (this.#destinations ??= new Set()).add(stream);
        (this.#groupChoices ??= []).push(() => chooseGroup(stream.defaultGroup));
      }
      return new JobHandle(stream, id);
    });
  }

  #progress(value: unknown): void {
    if (!this.taken.job || this.result) return;
    const { name, log } = this.definition.stream;
    this.notes.progress = encodeProgress(name, value, log);
    this.onProgress?.();
  }

  #useDestination(queue: Destination<unknown>, method: string): Stream {
    const destination = queue[STREAM];
    if (!isDeepStrictEqual(destination.connection.url, this.definition.stream.connection.url)) {
      throw new RangeError(`job.${method} needs a queue with the same URL; otherwise use queue.${method} with an id`);
    }
    if (!destination.isPrepared) (this.#destinations ??= new Set()).add(destination);
    return destination;
  }

  #attach(command: Command): void {
    if (this.result) throw new Error("the attempt is over, so nothing more can commit with it");
    if (this.writes.length >= WRITES_MAX || this.writtenBytes + sizeOf(command) > BYTES_MAX) {
      throw new RangeError(`a job can commit at most ${WRITES_MAX} writes and 8 MiB; split it into several jobs`);
    }
    this.writtenBytes += sizeOf(command);
    this.writes.push(command);
  }
}

export function decode(fields: Job["fields"]): unknown {
  if (fields.data === undefined) return fields;
  try {
    return JSON.parse(fields.data.startsWith("\uFEFF") ? fields.data.slice(1) : fields.data);
  } catch (error) {
    throw new Fatal(`the data field is not JSON: ${(error as Error).message}`);
  }
}

export function encodeWrite(command: string, words: Argument[]): Command {
  const [name = "", ...rest] = command.trim().split(/\s+/);
  if (FORBIDDEN.test(name)) throw new RangeError(`${inspect(command)} cannot be part of a job's commit`);
  return [name, ...rest, ...words.map(encodeArgument)];
}

function encodeArgument(word: Argument): Argument {
  if (word instanceof Uint8Array) return Buffer.from(word);
  if (typeof word === "string" || typeof word === "number" || typeof word === "bigint") return String(word);
  throw new TypeError(`an argument must be a string, bytes or a number; got ${inspect(word)}`);
}

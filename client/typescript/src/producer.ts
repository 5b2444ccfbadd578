/** Adds and submits jobs in the order of the calls. Concurrent calls share a transaction, and only one is in flight. */

import { type Addition, BYTES_MAX } from "./entry.js";
import { ServerError, UnavailableError } from "./errors.js";
import { JobHandle } from "./handle.js";
import { explained, findUnknownInput, lacksRecords } from "./records.js";
import { type Command, sizeOf } from "./socket.js";
import type { Stream } from "./stream.js";
import type { Submission } from "./submission.js";

const BATCH_JOBS_MAX = 1000;

interface Request extends Addition, Pick<Submission, "chooseGroup"> {
  /** The submissions of one call, from this one on, if their inputs must be checked first. */
  unchecked?: Submission[];
  resolve: (id: string) => void;
  reject: (error: unknown) => void;
}

export class Producer {
  #waiting: Request[] = [];
  #isFlushing = false;
  /** Resolves when all jobs so far are added or have failed. */
  flushed: Promise<unknown> = Promise.resolve();

  constructor(readonly stream: Stream) {}

  add({ command, timerId }: Addition): Promise<string> {
    return this.#enqueue(command, timerId);
  }

  addAll(additions: Addition[]): Promise<string[]> {
    const ids = additions.map((addition) => this.add(addition));
    return awaitAll(ids, "added");
  }

  async submit<R>({ command, id, chooseGroup }: Submission, unchecked?: Submission[]): Promise<JobHandle<R>> {
    const effectiveId = await this.#enqueue(command, undefined, unchecked, chooseGroup);
    // UTF-8 has no lone surrogates, so the server's copy of the id may differ in those.
    return new JobHandle(this.stream, effectiveId, effectiveId !== Buffer.from(id).toString());
  }

  submitAll<R>(batch: Submission[]): Promise<JobHandle<R>[]> {
    const needsCheck = batch.length > 1 && batch.some(({ inputs }) => inputs.length > 0);
    const handles = batch.map((each, index) => this.submit<R>(each, needsCheck && index === 0 ? batch : undefined));
    return awaitAll(handles, "submitted");
  }

  #enqueue(
    command: Command,
    timerId?: string,
    unchecked?: Submission[],
    chooseGroup?: Request["chooseGroup"],
  ): Promise<string> {
    const added = new Promise<string>((resolve, reject) => {
      this.#waiting.push({ command, timerId, unchecked, chooseGroup, resolve, reject });
    });
    if (!this.#isFlushing) void this.#flush();
    this.flushed = added.catch(() => undefined);
    return added;
  }

  async #flush(): Promise<void> {
    this.#isFlushing = true;
    while (this.#waiting[0]) {
      try {
        await this.stream.prepare();
        await (this.#waiting[0].unchecked ? this.#checkInputs(this.#waiting[0]) : this.#send(this.#nextBatch()));
      } catch (error) {
        this.#fail(error instanceof ServerError ? explained(error) : error);
      }
    }
    this.#isFlushing = false;
  }

  /** The later jobs fail too, so that none overtakes a job that its caller will add again. */
  #fail(error: unknown): void {
    const isSubmission = ({ command }: Request) => command[0] === "XSUBMIT";
    // Where no submission can succeed, `add` must keep working.
    const sparesAdds = lacksRecords(error) && this.#waiting.some(isSubmission);
    for (const request of this.#waiting.splice(0)) {
      if (sparesAdds && !isSubmission(request)) this.#waiting.push(request);
      else request.reject(error);
    }
  }

  async #checkInputs(first: Request): Promise<void> {
    const { unchecked = [] } = first;
    first.unchecked = undefined;
    const error = await findUnknownInput(this.stream, unchecked);
    if (error) for (const request of this.#waiting.splice(0, unchecked.length)) request.reject(error);
  }

  async #send(batch: Request[]): Promise<void> {
    const { defaultGroup } = this.stream;
    if (batch.some(({ chooseGroup }) => chooseGroup) && defaultGroup.isOutdated) await this.stream.readGroups();
    for (const { chooseGroup } of batch) chooseGroup?.(defaultGroup);
    const commands = batch.map(({ command }) => command);
    const replies = await this.stream.connection.callEach(commands, this.stream.timeoutMs);
    const unsent: Request[] = [];
    let refusal: ServerError | undefined;
    for (const [index, request] of batch.entries()) {
      const reply = replies[index] as string | [id: string] | Error | null;
      if (reply === null) {
        // The stream was deleted, along with its settings.
        this.stream.isPrepared = false;
        unsent.push(request);
      } else if (reply instanceof Error) {
        const error = explained(new ServerError(reply.message));
        request.reject(error);
        // An unknown input is one caller's mistake, so the other callers' jobs go on.
        if (error.code !== "NOJOB") refusal ??= error;
      } else {
        request.resolve(request.timerId ?? (Array.isArray(reply) ? reply[0] : reply));
      }
    }
    this.#waiting.splice(0, batch.length, ...unsent);
    if (refusal) throw refusal;
  }

  #nextBatch(): Request[] {
    const batch: Request[] = [];
    let size = 0;
    for (const request of this.#waiting) {
      if (request.unchecked) break;
      size += sizeOf(request.command);
      if (batch.push(request) === BATCH_JOBS_MAX || size > BYTES_MAX) break;
    }
    return batch;
  }
}

async function awaitAll<T>(jobs: Promise<T>[], verb: string): Promise<T[]> {
  try {
    return await Promise.all(jobs);
  } catch (error) {
    const count = (await Promise.allSettled(jobs)).findIndex(({ status }) => status === "rejected");
    if (count === 0) throw error;
    const Kind = error instanceof ServerError ? ServerError : UnavailableError;
    throw new Kind(`${(error as Error).message} (the first ${count} jobs were ${verb})`);
  }
}

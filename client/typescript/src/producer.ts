/** Adds jobs in the order of the calls. Concurrent calls share a transaction, and only one is in flight. */

import { type Addition, BYTES_MAX } from "./entry.js";
import { ServerError, UnavailableError } from "./errors.js";
import { sizeOf } from "./socket.js";
import type { Stream } from "./stream.js";

const BATCH_JOBS_MAX = 1000;

interface Request extends Addition {
  resolve: (id: string) => void;
  reject: (error: unknown) => void;
}

export class Producer {
  #waiting: Request[] = [];
  /** Resolves when all jobs so far are added or have failed. */
  flushed: Promise<unknown> = Promise.resolve();

  constructor(readonly stream: Stream) {}

  add({ command, timerId }: Addition): Promise<string> {
    const added = new Promise<string>((resolve, reject) => {
      if (this.#waiting.push({ command, timerId, resolve, reject }) === 1) void this.#flush();
    });
    this.flushed = added.catch(() => undefined);
    return added;
  }

  async addAll(additions: Addition[]): Promise<string[]> {
    const ids: string[] = [];
    try {
      await Promise.all(additions.map(async (addition) => ids.push(await this.add(addition))));
      return ids;
    } catch (error) {
      if (ids.length === 0) throw error;
      const Kind = error instanceof ServerError ? ServerError : UnavailableError;
      throw new Kind(`${(error as Error).message} (the first ${ids.length} jobs were added)`);
    }
  }

  async #flush(): Promise<void> {
    try {
      while (this.#waiting.length > 0) {
        await this.stream.prepare();
        const batch = this.#nextBatch();
        const replies = await this.stream.call(...batch.map(({ command }) => command));
        if (replies.includes(null)) {
          // The stream was deleted, along with its settings.
          this.stream.isPrepared = false;
          continue;
        }
        this.#waiting.splice(0, batch.length);
        batch.forEach((request, index) => request.resolve(request.timerId ?? String(replies[index])));
      }
    } catch (error) {
      // The later jobs fail too, so that none overtakes a job that its caller will add again.
      for (const request of this.#waiting.splice(0)) request.reject(error);
    }
  }

  #nextBatch(): Request[] {
    const batch: Request[] = [];
    let size = 0;
    for (const request of this.#waiting) {
      size += sizeOf(request.command);
      if (batch.push(request) === BATCH_JOBS_MAX || size > BYTES_MAX) break;
    }
    return batch;
  }
}

/** The queue's methods that inspect and change jobs. The rules are in manage.lua. */

import { inspect } from "node:util";
import { currentLetter } from "./dead-jobs.js";
import { DEFAULT_GROUP } from "./entry.js";
import { type Job, STREAM } from "./job.js";
import { decodeJob, type JobInfo, type JobState, type Schedule, STATES } from "./listing.js";
import { MANAGE, MANAGE_WITH_REPLAY } from "./scripts.js";
import type { Stream } from "./stream.js";
import { checkNames, integer, label } from "./units.js";

const PAGE_CHANGES_MAX = 100;
const LIMIT_MAX = 10_000;

export interface PauseOptions {
  /** The default is "workers". */
  group?: string;
  /** Only the jobs with this key. */
  key?: string | number;
}

export interface ListOptions {
  /** The default is "workers", but all groups for dead jobs. */
  group?: string;
  /** The default is 100. */
  limit?: number;
  /** The `cursor` of a listed job. */
  after?: string;
}

export interface ChangeOptions {
  /** The default is the group of a listed job, or else "workers". */
  group?: string;
  /** Allows the change even if another group, or an `onDeadJob` callback, loses the job. */
  force?: boolean;
}

const groupName = (group: string | undefined): string => label("group", group ?? DEFAULT_GROUP);

export abstract class Management<T> {
  abstract readonly [STREAM]: Stream;
  abstract cancel(id: string | number): Promise<boolean>;

  /** Stops all workers of a group from starting jobs, or only those of one key. Running jobs continue. */
  pause(options: PauseOptions = {}): Promise<void> {
    return this.#setPause("pause", options);
  }

  /** Ends the pause of a group, or of one key. */
  resume(options: PauseOptions = {}): Promise<void> {
    return this.#setPause("resume", options);
  }

  /** Returns whether the group is paused. With `key`, a pause of that key counts too. */
  async isPaused(options: PauseOptions = {}): Promise<boolean> {
    checkNames(options, ["group", "key"]);
    const key = options.key == null ? [] : [label("key", options.key)];
    return (await this[STREAM].read("is_paused", "", groupName(options.group), ...key))[0] === 1;
  }

  /** Lists the jobs in a state of `counts`, earliest first. */
  async jobs(state: JobState, options: ListOptions = {}): Promise<JobInfo<Job<T>["data"]>[]> {
    checkNames(options, ["group", "limit", "after"]);
    if (!STATES.includes(state))
      throw new RangeError(`state must be one of ${STATES.join(", ")}; got ${inspect(state)}`);
    let cursor = options.after ?? "";
    if (typeof cursor !== "string")
      throw new TypeError(`after must be the cursor of a listed job, not ${typeof cursor}`);
    const limit = integer("limit", options.limit ?? 100, LIMIT_MAX);
    const words = [state, groupName(options.group), Number(options.group == null)];
    const rows: unknown[] = [];
    do {
      const [page, next] = await this[STREAM].read("jobs", cursor, ...words, limit - rows.length);
      rows.push(...(page as unknown[]));
      cursor = next;
    } while (cursor && rows.length < limit);
    return rows.map((row) => decodeJob(state, row));
  }

  /** Gives a dead job all its attempts again, or ends a job's back-off. Returns false in any other state. */
  retry(id: string | JobInfo, options: ChangeOptions = {}): Promise<boolean> {
    return this.#changeJob("retry", id, options);
  }

  /**
   * Removes a waiting, retrying, delayed or dead job. Returns false if it is running, finished or unknown.
   *
   * If another group would lose the job too, this throws a `ServerError` unless `force` is set.
   */
  remove(id: string | number | JobInfo, options: ChangeOptions = {}): Promise<boolean> {
    return this.#changeJob("remove", id, options);
  }

  /** Retries each job that `jobs` lists now, and returns their number. It throws a `ServerError` if it had to leave any. */
  retryAll(state: "dead" | "retrying", options: ChangeOptions = {}): Promise<number> {
    return this.#changeAll("retry", ["dead", "retrying"], state, options);
  }

  /** Like `retryAll`, but removes the jobs. Schedules stay. */
  removeAll(state: Exclude<JobState, "running">, options: ChangeOptions = {}): Promise<number> {
    return this.#changeAll("remove", ["waiting", "retrying", "scheduled", "dead"], state, options);
  }

  /** Lists the recurring jobs by id, whichever program declared them. */
  schedules(): Promise<Schedule<Job<T>["data"]>[]> {
    return this[STREAM].schedules.all();
  }

  async #setPause(operation: string, options: PauseOptions): Promise<void> {
    checkNames(options, ["group", "key"]);
    const key = options.key == null ? [] : [label("key", options.key)];
    const stream = this[STREAM];
    while ((await stream.change(MANAGE, operation, "", groupName(options.group), ...key))[0] === "prepare") {
      stream.isPrepared = false;
      await stream.prepare();
    }
  }

  async #changeAll(operation: string, states: JobState[], state: JobState, options: ChangeOptions): Promise<number> {
    checkNames(options, ["group", "force"]);
    if (!states.includes(state)) {
      throw new RangeError(`${operation}All takes one of the states ${states.join(", ")}; got ${inspect(state)}`);
    }
    const script = operation === "retry" ? MANAGE_WITH_REPLAY : MANAGE;
    const words = [groupName(options.group), Number(options.group == null), Number(options.force === true)];
    if (state === "scheduled") return this.#removeScheduled(words);
    for (let cursor = "", count: unknown; ;) {
      [count, cursor] = await this[STREAM].change(script, "change_all", cursor, operation, state, ...words);
      if (!cursor) return count as number;
    }
  }

  /** A timer does not tell when it was added, so all jobs are listed before the first is removed. */
  async #removeScheduled(words: (string | number)[]): Promise<number> {
    const pages: [blocked: string[], delayed: string[]][] = [];
    let cursor = "";
    do {
      let page: unknown;
      [page, cursor] = await this[STREAM].read("scheduled_names", cursor);
      pages.push(page as [string[], string[]]);
    } while (cursor);
    // Removing an input would release its dependents, so the blocked jobs go first, and the newest first.
    const names = [...pages.flatMap(([blocked]) => blocked).reverse(), ...pages.flatMap(([, delayed]) => delayed)];
    for (let start = 0; start < names.length; start += PAGE_CHANGES_MAX) {
      const page = names.slice(start, start + PAGE_CHANGES_MAX);
      [, cursor] = await this[STREAM].change(MANAGE, "remove_named", cursor, ...words, ...page);
    }
    return (await this[STREAM].read("remove_named", cursor, ...words))[0] as number;
  }

  async #changeJob(operation: string, job: string | number | JobInfo, options: ChangeOptions): Promise<boolean> {
    checkNames(options, ["group", "force"]);
    const listed = job && typeof job === "object" ? job : { id: job, group: undefined, cursor: undefined };
    const script = operation === "retry" ? MANAGE_WITH_REPLAY : MANAGE;
    const force = options.force === true ? "1" : (currentLetter.getStore() ?? "0");
    const words = [label("id", listed.id), groupName(options.group ?? listed.group), force];
    for (let cursor = listed.cursor ?? "", result: unknown; ;) {
      [result, cursor] = await this[STREAM].change(script, operation, cursor, ...words);
      if (!cursor) return result === "cancel" ? this.cancel(listed.id) : result === 1;
    }
  }
}

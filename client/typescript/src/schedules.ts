/** Lists a queue's schedules, and warns about those that the program no longer declares. */

import { setTimeout as sleep } from "node:timers/promises";
import { decodeSchedule, type Schedule } from "./listing.js";
import type { Logger } from "./log.js";

const START_DELAY_MS_MAX = 1000;
const PAGE_PAUSE_MS = 10;
// Every worker checks at its start, so a deploy must not multiply a search through millions of timers.
const CHECKED_PAGES_MAX = 200;
const NAMES_MAX = 10;

/** The schedules that this process has declared, by URL and queue, because it may have several objects for one queue. */
const declared = new Map<string, Set<string>>();

interface Source {
  readonly name: string;
  readonly log: Logger;
  read(operation: string, cursor: string): Promise<[unknown, string]>;
}

export class Schedules {
  readonly #queue: string;
  readonly #source: Source;

  constructor(url: string, source: Source) {
    this.#queue = JSON.stringify([url, source.name]);
    this.#source = source;
  }

  declare(id: string): void {
    declared.set(this.#queue, (declared.get(this.#queue) ?? new Set<string>()).add(id));
  }

  withdraw(id: string): void {
    declared.get(this.#queue)?.delete(id);
  }

  async all<T>(isCheck = false): Promise<Schedule<T>[]> {
    // A schedule that fires during the search can appear twice.
    const found = new Map<string, Schedule<T>>();
    for await (const each of this.search<T>(isCheck)) found.set(each.id, each);
    return [...found.values()].sort((a, b) => (a.id < b.id ? -1 : 1));
  }

  /** A check does not keep the process alive. */
  async *search<T>(isCheck = false): AsyncGenerator<Schedule<T>> {
    for (let cursor = "", page = 1, rows: unknown; ; page++) {
      [rows, cursor] = await this.#source.read("schedules", cursor);
      yield* (rows as unknown[]).map(decodeSchedule<T>);
      if (!cursor) return;
      if (isCheck && page === CHECKED_PAGES_MAX) {
        const { name, log } = this.#source;
        return log.info(`${name}: too many delayed jobs to find all renamed schedules; schedules() lists them`);
      }
      if (isCheck) await sleep(PAGE_PAUSE_MS, undefined, { ref: false });
    }
  }

  /** Below format level 9, the search passes the delayed jobs, so a long one continues while the worker runs. */
  async check(): Promise<void> {
    if (!declared.has(this.#queue)) return;
    let timer: NodeJS.Timeout | undefined;
    await Promise.race([this.#warn(), new Promise((resolve) => (timer = setTimeout(resolve, START_DELAY_MS_MAX)))]);
    clearTimeout(timer);
  }

  async #warn(): Promise<void> {
    const { name, log } = this.#source;
    try {
      const others = (await this.all(true)).filter(({ id }) => !declared.get(this.#queue)?.has(id));
      if (others.length === 0) return;
      const names = others.slice(0, NAMES_MAX).map(({ id }) => `'${id}'`);
      const more = others.length > NAMES_MAX ? ` and ${others.length - NAMES_MAX} more` : "";
      log.warn(
        `${name}: schedules that this program did not declare still add jobs: ${names.join(", ")}${more}; ` +
          `if one was renamed or removed, call unschedule(${names[0]})`,
      );
    } catch (error) {
      log.warn(`${name}: could not check for renamed schedules: ${(error as Error).message}`);
    }
  }
}

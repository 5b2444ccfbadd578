/** Chooses the group that decides the outcome of a job that was submitted without one. */

import { DEFAULT_GROUP } from "./entry.js";
import type { Logger } from "./log.js";

const TRUST_MS = 1000;

/** The patterns of the names that each group gets. Without any, it gets all jobs. */
export type Filters = Map<string, readonly string[]>;

export class DefaultGroup {
  /** The groups of this program's workers, which may not have started yet. */
  declared: Filters = new Map();
  existing: Filters = new Map();
  #readAt = -Infinity;
  #hasWarned = false;

  constructor(
    readonly queue: string,
    readonly log: Logger,
  ) {}

  learn(existing: Filters): void {
    this.existing = existing;
    this.#readAt = performance.now();
  }

  get isOutdated(): boolean {
    return !this.#isUsual && performance.now() > this.#readAt + TRUST_MS;
  }

  of(name: string | undefined): string {
    if (this.#isUsual) return DEFAULT_GROUP;
    const matching = [...this.existing, ...this.declared].filter(([, patterns]) => hasName(patterns, name));
    const groups = [...new Set(matching.map(([group]) => group))].sort();
    // Another group may have been abandoned.
    const first = groups.find((group) => this.declared.has(group)) ?? groups[0];
    if (first === undefined || groups.includes(DEFAULT_GROUP)) return DEFAULT_GROUP;
    if (groups.length > 1 && !this.#hasWarned) {
      this.#hasWarned = true;
      this.log.warn(`${this.queue}: several groups get a job, and its record follows '${first}'; set group`);
    }
    return first;
  }

  get #isUsual(): boolean {
    return this.existing.get(DEFAULT_GROUP)?.length === 0 || this.declared.get(DEFAULT_GROUP)?.length === 0;
  }
}

export function hasName(patterns: readonly string[], name = ""): boolean {
  const matches = (pattern: string) =>
    pattern.endsWith("*") ? name.startsWith(pattern.slice(0, -1)) : name === pattern;
  return patterns.length === 0 || patterns.some(matches);
}

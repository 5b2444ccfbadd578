/** Decides how many jobs a worker takes, and when they start. */

import type { Attempt } from "./attempt.js";
import type { Command } from "./socket.js";
import type { Starter } from "./starting.js";

/** A job that has waited this long for a slot is returned. */
export const OVERDUE_MS = 30;

/** The options of the next XTAKE. */
export interface Demand {
  count: number;
  ahead?: number;
  run?: number;
  blockMsMax?: number;
}

/** For each take, the worker calls `demand`, `expect`, `admit` and `start`. A lost reply repeats only the request. */
export interface Intake {
  /** Returns nothing if the worker must wait. */
  demand(): Demand | undefined;
  /** `repeat` would end the take and return its jobs. */
  expect?(demand: Demand, repeat: Command): void;
  /** Follows a reply. If another thread has used its token, returns a promise for the end of that. */
  claim?(): Promise<void> | undefined;
  /** Returns false if something else has used the take's token. */
  admit(attempts: Attempt[], demand: Demand): boolean;
  start(attempts: Attempt[]): Promise<void>;
  /** Returns the jobs that wait for a slot. */
  stop?(): void;
}

/** Takes jobs only for free slots. */
export class SlotIntake implements Intake {
  constructor(readonly starter: Starter) {}

  /** Cancelled handlers use no slot. Nor do unconfirmed results, until there are as many of them as slots. */
  demand(): Demand | undefined {
    const { jobs, freeSlots } = this.starter;
    const count = Math.min(freeSlots, 2 * jobs.definition.slots - jobs.unconfirmed);
    return count > 0 ? { count } : undefined;
  }

  admit(attempts: Attempt[]): boolean {
    for (const attempt of attempts) this.starter.admit(attempt);
    return true;
  }

  start(attempts: Attempt[]): Promise<void> {
    return this.starter.start(attempts);
  }
}

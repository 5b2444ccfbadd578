/** The place where a worker's handlers run. */

import type { Attempt } from "./attempt.js";
import type { Result } from "./result.js";
import type { Watchdog } from "./watchdog.js";

export interface Executor {
  /** The number of handlers that it can run at once at this moment. */
  readonly slots: number;
  start?(): void;
  /** Resolves when the handler has ended, even if the attempt was cancelled earlier. */
  run(attempt: Attempt): Promise<Result>;
  close?(): Promise<void>;
}

export class InProcess implements Executor {
  readonly slots = Infinity;

  constructor(readonly watchdog: Watchdog) {}

  run(attempt: Attempt): Promise<Result> {
    attempt.startTimeout();
    if (attempt.timeoutMs === Infinity) return attempt.run();
    return this.watchdog.watch(attempt.timeoutMs, attempt.definition.stream.log, () => attempt.run());
  }
}

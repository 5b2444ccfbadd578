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
    const { timeoutMs, definition } = attempt;
    const run = (): Promise<Result> => attempt.run();
    if (timeoutMs < Infinity) return this.watchdog.watch(timeoutMs, definition.stream.log, run);
    // Programs of 0.1.3 rely on a handler of `worker()` finishing, however long it blocks.
    return "handler" in definition.routes && !definition.isCallback ? this.watchdog.spare(run) : run();
  }
}

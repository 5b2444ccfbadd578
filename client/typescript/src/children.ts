/** Runs a worker's handlers in child processes. One loop per child passes it jobs, and replaces it when it ends. */

import { setTimeout as sleep } from "node:timers/promises";
import type { Attempt } from "./attempt.js";
import { Child } from "./child-process.js";
import { QueueError } from "./errors.js";
import type { Executor } from "./executor.js";
import type { Holdings } from "./holdings.js";
import { STOP_MS } from "./hooks.js";
import { assignmentOf } from "./messages.js";
import { DONE, failure, type Result, RETURNED } from "./result.js";
import { sizeOf } from "./socket.js";

const START_MINUTES = 5;
/** A cancelled handler has this long to react to its signal. */
const CANCEL_MS = 1000;
/** The longest time from a cancellation to the end of the child, with a margin. */
export const CHILD_END_MS = 3 * CANCEL_MS + STOP_MS;
const RESTART_PAUSE_MS = 1000;
/** If this many children in a row end before their first job, the program cannot run in a child. */
const EARLY_ENDS_MAX = 3;

interface Order {
  attempt: Attempt;
  resolve: (result: Result) => void;
}

export class Children implements Executor {
  readonly #assignment: string;
  readonly #inbox: Order[] = [];
  readonly #starting = new Set<Child>();
  /** The children that accept another job after their current one. */
  readonly #ready = new Set<Child>();
  /** The function that wakes each idle child's loop. */
  readonly #idle = new Map<Child, () => void>();
  #loops: Promise<void>[] = [];
  /** Whether no child is left, and none will start. */
  #hasEnded = false;

  constructor(
    readonly jobs: Holdings,
    readonly fail: (error: Error) => void,
  ) {
    this.#assignment = assignmentOf(jobs.definition);
  }

  get slots(): number {
    return this.#ready.size;
  }

  start(): void {
    this.#loops = Array.from({ length: this.jobs.definition.processes }, () => this.#keepChild().catch(this.fail));
    void Promise.all(this.#loops).then(() => {
      this.#hasEnded = true;
      for (const { resolve } of this.#inbox.splice(0)) resolve(RETURNED);
    });
  }

  run(attempt: Attempt): Promise<Result> {
    return new Promise((resolve) => this.#enqueue({ attempt, resolve }));
  }

  async close(): Promise<void> {
    // A child that is in the middle of its start hooks gets the time to finish them, and to run its stop hooks.
    for (const child of this.#starting) child.killAfter(STOP_MS);
    for (const wake of this.#idle.values()) wake();
    await Promise.all(this.#loops);
  }

  #enqueue(order: Order): void {
    if (this.#hasEnded) return order.resolve(RETURNED);
    this.#inbox.push(order);
    for (const wake of this.#idle.values()) wake();
  }

  get #isNeeded(): boolean {
    return !this.jobs.isClosed && (!this.jobs.definition.stopRequested || this.#inbox.length > 0);
  }

  async #keepChild(): Promise<void> {
    let earlyEnds = 0;
    while (this.#isNeeded) {
      const child = new Child(this.#assignment);
      if (!(await this.#awaitStart(child))) return;
      await this.#use(child);
      this.#ready.delete(child);
      child.send({ weir: "stop" });
      child.killAfter(STOP_MS + CANCEL_MS);
      await child.ended;
      earlyEnds = child.hasStartedJob ? 0 : earlyEnds + 1;
      if (earlyEnds >= EARLY_ENDS_MAX && this.#isNeeded) throw this.#startError(child);
    }
  }

  async #awaitStart(child: Child): Promise<boolean> {
    this.#starting.add(child);
    child.killAfter(START_MINUTES * 60_000);
    const isReady = (await child.receive()) !== undefined;
    child.killAfter(Infinity);
    this.#starting.delete(child);
    if (isReady || this.jobs.definition.stopRequested) return isReady;
    throw this.#startError(child);
  }

  #startError(child: Child): QueueError {
    return new QueueError(
      `${this.jobs.definition.title}: a child process failed to start; check onStart, and that the program defines ` +
        `this worker and reaches run() within ${START_MINUTES} minutes when isChildProcess is true: it ${child.ending}`,
    );
  }

  /** Returns when the child must be replaced. */
  async #use(child: Child): Promise<void> {
    this.#ready.add(child);
    this.jobs.notify();
    void child.ended.then(() => this.#idle.get(child)?.());
    let count = 0;
    while (this.#ready.has(child) && !this.jobs.isClosed) {
      if (child.ending) {
        this.#ready.delete(child);
        this.jobs.definition.warn(`an idle child process ${child.ending}`);
        return sleep(count === 0 ? RESTART_PAUSE_MS : 0);
      }
      const order = this.#inbox.shift();
      if (!order) await new Promise<void>((wake) => this.#idle.set(child, wake));
      else if (order.attempt.result) order.resolve(RETURNED);
      else await this.#exchange(child, order, ++count);
      this.#idle.delete(child);
    }
  }

  /** `count` is the number of the child's jobs, with this one. */
  async #exchange(child: Child, order: Order, count: number): Promise<void> {
    const { attempt, resolve } = order;
    const { definition, taken, isLast, controller } = attempt;
    controller.signal.onabort = () => this.#cancel(child, attempt);
    attempt.startTimeout();
    child.send({ weir: "run", taken, isLast, trace: attempt.span.export() });
    const hasStarted = (await child.receive()) !== undefined;
    child.hasStartedJob ||= hasStarted;
    let report = await child.receive();
    while (report?.weir === "progress") {
      attempt.notes.progress = report.progress;
      report = await child.receive();
    }
    controller.signal.onabort = null;
    if (controller.signal.aborted) {
      // The handler may have left work running, which must not overlap the next attempt.
      child.send({ weir: "stop" });
      // After a timeout, the kill is still due. Otherwise the stop hooks get their usual time.
      if (performance.now() < attempt.timeoutAt) child.killAfter(STOP_MS + CANCEL_MS);
      await child.ended;
    }
    if (report?.weir !== "ended") {
      this.#ready.delete(child);
      if (hasStarted) return resolve(failure(`Crashed: the child process ${child.ending}`));
      // The child has died of something that its start or an earlier job left behind.
      definition.warn(`an idle child process ${child.ending}`);
      attempt.timeoutAt = Infinity;
      return this.#enqueue(order);
    }
    if (count >= definition.childJobsMax || report.residentBytes > definition.childBytesMax) this.#ready.delete(child);
    definition.stopRequested ||= report.stopRequested;
    attempt.notes = report.notes;
    attempt.writes.push(...report.writes);
    attempt.writtenBytes = report.writes.reduce((sum, command) => sum + sizeOf(command), 0);
    resolve(report.result.action === "DONE" ? DONE : report.result);
  }

  #cancel(child: Child, attempt: Attempt): void {
    this.#ready.delete(child);
    child.send({ weir: "cancel", reason: attempt.result?.error ?? "" });
    child.killAfter(CANCEL_MS);
  }
}

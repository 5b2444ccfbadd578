/** A job that a worker holds, with its limits and the progress of its result. */

import { Execution, type Taken } from "./execution.js";
import { markExhausted } from "./exhaustion.js";
import type { Definition } from "./options.js";
import type { Ticket } from "./rescue.js";
import { DONE, type Result } from "./result.js";
import type { Place } from "./roster.js";

const COMMIT_PAUSE_MS_MIN = 100;
const COMMIT_PAUSE_MS_MAX = 2000;
/** With many parked commits, the pauses grow, so that repeating them takes little time. */
const COMMIT_PAUSE_MS_PER_PARKED = 50;
/** Larger notes would delay the take whose pipeline they share. */
const JOINING_NOTE_CHARS_MAX = 4096;

export class Attempt extends Execution {
  readonly places: (Place<Attempt> | undefined)[] = [undefined, undefined, undefined, undefined];
  leaseMs: number;
  timeoutMs = Infinity;
  timeoutAt = Infinity;
  /** Whether the task has no further attempt, although the server may allow one. */
  isLastOfTask = false;
  /** The task's limit, if the server can enforce it. */
  ownAttempts: number | undefined;
  /** Until then, the result of a cancelled attempt waits for its handler to return. */
  settleAt = 0;
  /** Whether a request with the result is in flight. */
  isSettling = false;
  mayWaitForRoom = true;
  /** The progress that was last sent while the job ran. */
  reportedProgress: string | undefined;
  /** Set when the server has refused a settlement with all notes. */
  omitsProgress = false;
  /** Set after any refusal, so that the result holds up no others. */
  settlesAlone = false;
  /** Its neighbours in a run. The link ends when the server has the predecessor's result. */
  predecessor: Attempt | undefined;
  follower: Attempt | undefined;
  /** Whether an earlier job of its run has not succeeded, so that it must run again. */
  isCut = false;
  /** A later job of its run whose handler must end before the result frees their key. */
  awaited: Attempt | undefined;
  /** The attempts that share its call of a batch handler, including itself. */
  batch: Attempt[] | undefined;
  /** The size of that batch, if its handler has failed as a whole. */
  failsWith = 1;
  ticket: Ticket | undefined;
  arrivedAt = 0;
  startedAt = 0;
  /** Its share of the worker's `unsettledBytes`. */
  unsettledBytes = 0;
  #commitAt = 0;
  #commitPauseMs = COMMIT_PAUSE_MS_MIN;

  /** `renewedAt` is when the last request that started or renewed the lease was sent. */
  constructor(
    definition: Definition,
    taken: Taken,
    public renewedAt: number,
  ) {
    super(definition, taken);
    this.leaseMs = taken.lease;
  }

  /** Whether it must be kept apart from other suspects. */
  get runsApart(): boolean {
    return this.taken.suspect === 1 && !this.definition.processes;
  }

  get together(): number | undefined {
    return this.taken.together;
  }

  /** Whether a crash beside it could be the end of its job. */
  get isFragile(): boolean {
    return this.isLast || this.taken.suspect === 1;
  }

  /** The approximate bytes of its entry, writes and result. */
  get size(): number {
    let size = this.writtenBytes + (this.notes.result?.length ?? 0);
    for (const word of this.taken.fields) size += word.length;
    return size;
  }

  get isPlainSuccess(): boolean {
    return this.result === DONE && this.writes.length === 0 && !this.notes.result && !this.notes.progress;
  }

  get hasCommit(): boolean {
    return this.result === DONE && this.writes.length > 0;
  }

  /** Whether its commit submits several jobs. Only other jobs of the queue may be able to make room for those. */
  get fansOut(): boolean {
    return this.hasCommit && this.writes.filter(([name]) => name === "XSUBMIT").length > 1;
  }

  /** The options of XSETTLE that store the notes. */
  get noteArguments(): string[] {
    const { progress, result } = this.notes;
    const words = progress && !this.omitsProgress ? ["NOTE", "progress", progress] : [];
    return result && this.result === DONE ? [...words, "NOTE", "result", result] : words;
  }

  get mayShareRequest(): boolean {
    return this.result === DONE && !this.hasCommit && !this.settlesAlone;
  }

  get mayJoinTake(): boolean {
    const { progress = "", result = "" } = this.notes;
    return this.mayShareRequest && !this.isSettling && progress.length + result.length <= JOINING_NOTE_CHARS_MAX;
  }

  get isCommitPostponed(): boolean {
    return this.#commitAt > 0 && this.mayWaitForRoom && performance.now() < this.#commitAt;
  }

  get title(): string {
    return `job ${this.taken.job ?? this.taken.id} (attempt ${this.taken.attempt})`;
  }

  postponeCommit(parked = 0): void {
    this.#commitAt = performance.now() + (this.#commitPauseMs * (1 + Math.random())) / 2;
    this.#commitPauseMs = Math.min(2 * this.#commitPauseMs, COMMIT_PAUSE_MS_MAX + parked * COMMIT_PAUSE_MS_PER_PARKED);
  }

  startTimeout(): void {
    if (this.timeoutMs < Infinity) this.timeoutAt = performance.now() + this.timeoutMs;
  }

  setResult(result: Result): void {
    const { attempt } = this.taken;
    if (this.isLastOfTask && result.action === "FAIL") {
      const error = markExhausted(result.error ?? "", attempt, attempt);
      result = { action: this.ownAttempts ? "FAIL" : "FATAL", error };
    }
    this.result = this.ownAttempts && result.action === "FAIL" ? { ...result, attempts: this.ownAttempts } : result;
  }
}

/** Links the followers of one reply to their predecessors. */
export function linkRuns(attempts: Attempt[]): void {
  if (!attempts.some(({ taken }) => taken.follows)) return;
  const byId = new Map(attempts.map((attempt) => [attempt.taken.id, attempt]));
  for (const attempt of attempts) {
    attempt.predecessor = byId.get(attempt.taken.follows ?? "");
    if (attempt.predecessor) attempt.predecessor.follower = attempt;
  }
}

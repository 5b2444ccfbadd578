/** Takes jobs ahead into a buffer, starts them as slots become free, and returns those that wait too long. */

import { setImmediate } from "node:timers";
import type { Attempt } from "./attempt.js";
import { BYTES_MAX } from "./entry.js";
import type { Holdings } from "./holdings.js";
import { type Demand, type Intake, OVERDUE_MS, SlotIntake } from "./intake.js";
import { Pace } from "./pace.js";
import type { Rescuer, Ticket } from "./rescue.js";
import type { Command } from "./socket.js";
import { DONE, UNSTARTED } from "./result.js";
import { settleAlone } from "./settlements.js";
import { shared } from "./shared.js";
import type { Starter } from "./starting.js";

const PRIORITY_DEFAULT = 3;
const UNSETTLED_MAX = 1000;
/** Handlers that never wait must leave the event loop a turn this often, for results and takes. */
const SLICE_MS = 2;
/** Only a take for a free slot gets suspects, so the buffer drains this often while the group has retries. */
const SUSPECT_POLL_MS = 500;

/** The buffered jobs of one reply that wait only for a slot. */
interface Line {
  ready: Attempt[];
  next: number;
}

function priorityOf({ taken: { fields } }: Attempt): number {
  const value = fields.find((_, at) => at % 2 === 1 && fields[at - 1] === "priority") ?? "";
  return /^[1-5]$/.test(value) ? Number(value) : PRIORITY_DEFAULT;
}

export class AheadIntake implements Intake {
  readonly #jobs: Holdings;
  readonly #pace: Pace;
  readonly #number: number;
  /** By the number of their delivery. */
  readonly #lines = new Map<number, Line>();
  /** The finished suspects and last attempts, which keep a slot from the buffer until they are settled. */
  readonly #fragile = new Set<Attempt>();
  #take: { count: number; ticket?: Ticket; isOurs?: boolean } | undefined;
  /** The jobs for free slots that have yet to start. The buffer waits for them. */
  #first: Attempt[] = [];
  /** The jobs that overtake the buffer. Only the start of a reply does, so lower priorities keep their share. */
  #urgent: Attempt[] = [];
  #lastPriority = 0;
  #wasFull = false;
  #wasEmpty = false;
  #awaitsTake = false;
  #pollAt = 0;
  #expectsSuspectsUntil = 0;
  #sliceEndsAt: number | undefined;

  constructor(
    readonly starter: Starter,
    readonly rescuer: Rescuer,
  ) {
    const { definition, group } = (this.#jobs = starter.jobs);
    this.#pace = new Pace(definition.hasRuns ? 4 : 3);
    this.#number = rescuer.addWorker(definition.stream.connection.url, group, () => this.#check());
    starter.onEnd = (attempt, isOwnResult) => this.#end(attempt, isOwnResult);
    this.#jobs.onRoom = () => this.#dispatch();
  }

  demand(): Demand | undefined {
    const [jobs, pace] = [this.#jobs, this.#pace];
    jobs.settlesBehind = this.rescuer.isReady && jobs.serverTakesAhead && !jobs.definition.hasSeenSingleAttempt;
    if (!jobs.settlesBehind) return new SlotIntake(this.starter).demand();
    if (jobs.awaitingRoom.size > 0 || shared.suspects.isNext(jobs)) this.stop();
    pace.update(jobs.commitMs);
    let count = Math.min(this.starter.freeSlots, this.#room) - this.#urgent.filter((each) => !each.result).length;
    for (const { ready, next } of this.#lines.values()) count -= ready.length - next;
    const ahead = Math.max(0, pace.target - Math.max(0, jobs.buffered.size - pace.perCommit));
    const mayRefill = this.#wasFull && ahead > pace.target / 4 && this.#room > 0 && !this.#isPollDue;
    if (count <= 0 && !mayRefill) return undefined;
    return { count: Math.max(count, 0), ahead, run: jobs.definition.hasRuns && ahead > 0 ? pace.runLength : 0 };
  }

  expect({ count, ahead }: Demand, repeat: Command): void {
    const ticket = ahead ? this.rescuer.addTake(this.#number, repeat) : undefined;
    this.#take = { count, ticket };
  }

  claim(): Promise<void> | undefined {
    const take = this.#take;
    if (!take?.ticket || take.isOurs !== undefined) return undefined;
    take.isOurs = take.ticket.claim();
    return take.isOurs ? undefined : this.rescuer.recallTake(take.ticket);
  }

  admit(attempts: Attempt[], { count, ahead = 0 }: Demand): boolean {
    const isOurs = this.#take?.isOurs ?? this.#take?.ticket?.claim() ?? true;
    this.#take?.ticket?.close();
    this.#take = undefined;
    this.#wasFull = attempts.length >= count + ahead;
    // An idle worker needs no beats, and its next jobs may be of another kind.
    if (attempts.length === 0 && this.#wasEmpty && this.#jobs.held.size === 0) this.#pace.reset();
    this.#wasEmpty = attempts.length === 0;
    if (count > 0) this.#pollAt = performance.now() + SUSPECT_POLL_MS;
    if (attempts.some(({ taken }) => taken.suspect)) this.#expectsSuspectsUntil = performance.now() + SUSPECT_POLL_MS;
    if (isOurs) {
      if (attempts.length > 0) this.#hold(attempts, count);
    } else {
      for (const attempt of attempts) this.starter.refuse(attempt);
      this.stop();
    }
    return isOurs;
  }

  async start(attempts: Attempt[]): Promise<void> {
    if (attempts.some((attempt) => attempt.isFragile)) await this.#jobs.returnsConfirmed();
    await this.starter.start(this.#first);
    if (this.#wasFull) this.#awaitNextTake();
    this.#first = [];
    this.#dispatch();
  }

  stop(): void {
    this.#returnBuffer();
    this.#pace.reset();
    this.#wasFull = false;
  }

  /** The suspects of a crashed run become due one after another, and must not wait for a poll each. */
  get #isPollDue(): boolean {
    const now = performance.now();
    return now < this.#expectsSuspectsUntil || (this.#jobs.policy.waiting !== 0 && now >= this.#pollAt);
  }

  /** The next take is sent after one turn. If the buffer starts after that, the server works while the handlers do. */
  #awaitNextTake(): void {
    const resume = (): void => {
      this.#awaitsTake = false;
      this.#dispatch();
    };
    this.#awaitsTake = true;
    setImmediate(() => setImmediate(resume));
  }

  /** A pause of the process, as for garbage collection, says nothing about the handlers, so the pace stays. */
  #returnOverdue(now: number): void {
    const oldest = this.#jobs.running.first;
    if (this.#pace.isOutdated(oldest ? now - oldest.startedAt : 0)) this.stop();
    else this.#returnBuffer();
  }

  #returnBuffer(): void {
    for (const attempt of this.#jobs.buffered) this.#jobs.finish(attempt, UNSTARTED);
    this.#lines.clear();
    this.#urgent = [];
  }

  /** The number of jobs that may start before more results are confirmed. */
  get #room(): number {
    const { unconfirmed, buffered, unsettledBytes, definition } = this.#jobs;
    if (unsettledBytes >= BYTES_MAX) return 0;
    return Math.max(UNSETTLED_MAX, 2 * definition.slots) - (unconfirmed - buffered.size);
  }

  #hold(attempts: Attempt[], count: number): void {
    const now = performance.now();
    this.#first = attempts.slice(0, count).filter(({ taken }) => !taken.follows);
    const receipts = attempts.map(({ taken }) => taken.receipt);
    const tickets = this.rescuer.addDelivery(this.#number, receipts, this.#first.length);
    const ready: Attempt[] = [];
    let mayBuffer = true;
    let bytes = 0;
    for (const [index, attempt] of attempts.entries()) {
      const isBuffered = index >= this.#first.length;
      attempt.ticket = tickets[index];
      attempt.arrivedAt = now;
      bytes += attempt.size;
      this.starter.admit(attempt, isBuffered);
      if (isBuffered && !attempt.predecessor) ready.push(attempt);
      // The server does not know which attempt is a task's last.
      if (isBuffered ? attempt.isLast || bytes > BYTES_MAX || this.#pace.target === 0 : attempt.taken.suspect) {
        mayBuffer = false;
      }
    }
    const ordinary = ready.findIndex((attempt) => priorityOf(attempt) >= this.#lastPriority);
    this.#urgent.push(...ready.splice(0, ordinary < 0 ? ready.length : ordinary));
    this.#lastPriority = priorityOf(attempts.at(-1)!);
    this.#lines.set(tickets[0]!.delivery, { ready, next: 0 });
    this.#pace.recordTake(bytes / attempts.length);
    if (!mayBuffer) this.stop();
  }

  #end(attempt: Attempt, isOwnResult: boolean): void {
    const { ticket, result, follower } = attempt;
    const now = performance.now();
    if (!attempt.taken.suspect) this.#pace.recordJob(attempt.arrivedAt, attempt.startedAt, now);
    if (isOwnResult && ticket && result) {
      const commands = attempt.isPlainSuccess ? undefined : settleAlone(this.#jobs, attempt, result).commands;
      this.rescuer.addResult(this.#number, ticket, commands);
      if (attempt.isFragile && !attempt.hasCommit) this.#fragile.add(attempt);
      if (follower && result === DONE) this.#lines.get(ticket.delivery)?.ready.push(follower);
    }
    this.#dispatch(now);
  }

  #dispatch(now = performance.now()): void {
    const jobs = this.#jobs;
    if (this.#fragile.size > 0) for (const each of this.#fragile) if (!jobs.held.has(each)) this.#fragile.delete(each);
    while (this.#mayStart) {
      if (now >= (this.#sliceEndsAt ?? Infinity)) return;
      const attempt = this.#next();
      if (!attempt) return;
      const isWanted = !jobs.definition.stopRequested && jobs.awaitingRoom.size === 0;
      if (isWanted && now > attempt.arrivedAt + OVERDUE_MS) return this.#returnOverdue(now);
      if (!isWanted || !attempt.ticket?.claim()) return this.stop();
      this.#sliceEndsAt ??= this.#beginSlice(now);
      jobs.activate(attempt);
      void this.starter.run(attempt, now);
      if (this.#mayStart) now = performance.now();
    }
  }

  get #mayStart(): boolean {
    if (this.#jobs.buffered.size === 0 || this.#first.length > 0) return false;
    if (this.#awaitsTake && this.#urgent.length === 0) return false;
    return this.starter.freeSlots > (this.#take?.count ?? 0) + this.#fragile.size && this.#room > 0;
  }

  #beginSlice(now: number): number {
    setImmediate(() => {
      this.#sliceEndsAt = undefined;
      this.#dispatch();
    });
    return now + SLICE_MS;
  }

  #next(): Attempt | undefined {
    for (let attempt; (attempt = this.#urgent.shift());) if (!attempt.result) return attempt;
    for (const line of this.#lines.values()) {
      while (line.next < line.ready.length) {
        const attempt = line.ready[line.next++]!;
        if (!attempt.result) return attempt;
      }
    }
    return undefined;
  }

  /** Returns whether the worker has anything that a blocked event loop must not hold up. */
  #check(): boolean {
    const { buffered, held, running, isClosed } = this.#jobs;
    const now = performance.now();
    const oldest = buffered.first;
    if (oldest && now > oldest.arrivedAt + OVERDUE_MS) this.#returnOverdue(now);
    const firstInUse = oldest?.ticket?.delivery ?? Infinity;
    for (const delivery of this.#lines.keys()) if (delivery < firstInUse) this.#lines.delete(delivery);
    if (isClosed) return false;
    return Boolean(oldest ?? this.#take?.ticket) || [...held].some((attempt) => !running.has(attempt));
  }
}
